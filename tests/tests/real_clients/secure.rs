//! Clients with TLS and a user. Each client has a user with only the rules that the manual lists for it.

use std::{
    error::Error,
    fs,
    io::{Read as _, Write as _},
    net::SocketAddr,
    path::{Path, PathBuf},
    process::{Command, Stdio},
    sync::LazyLock,
};

use redis::{ConnectionLike, TlsCertificates, cluster::ClusterClient};
use serde::Serialize;
use tests::{
    cluster::Cluster,
    process::{TEST_TIMEOUT, eventually, orrery},
};

use super::{
    installed::{self, INSTALLED, Running},
    page,
};

/// The number of keys of an attempt. They have no hash tag, so their slots are spread over the nodes.
const KEYS: usize = 32;
const PASSWORD: &str = "app-secret";

/// How a client is run.
#[derive(Clone, Copy)]
enum Driver {
    Cli,
    /// The `login` script of this runtime.
    Script(&'static str),
    /// In this process.
    Rust,
}

/// Each client, and the rules that it needs in cluster mode beyond those for its own commands.
const CLIENTS: [(&str, Driver, &str); 5] = [
    ("redis-cli", Driver::Cli, ""),
    ("redis-py", Driver::Script("python"), "+cluster|slots +command"),
    ("ioredis", Driver::Script("node"), "+cluster|slots +cluster|info"),
    ("node-redis", Driver::Script("node"), "+cluster|slots"),
    ("redis-rs", Driver::Rust, "+cluster|slots +ping"),
];

/// The work for one client.
#[derive(Serialize)]
struct Plan {
    /// The name of the client, and of its user.
    client: &'static str,
    resp: u8,
    is_cluster: bool,
    attempts: Vec<Attempt>,
}

/// A new connection that sets each key to its own name, and reads all of them back. Its outcome is `ok`, or an error.
#[derive(Serialize)]
struct Attempt {
    /// The file of the only CA that the client trusts.
    ca: String,
    password: &'static str,
    keys: Vec<String>,
    /// The outcome must contain one of these. Some clients reword the server's errors.
    #[serde(skip)]
    expected: &'static [&'static str],
}

impl Plan {
    /// Plans one valid attempt, and three that each differ from it in one way.
    fn new(client: &'static str, resp: u8, is_cluster: bool, files: &Path) -> Self {
        let attempt = |ca, password, prefix, expected| Attempt {
            ca: path(files, &format!("{ca}/ca.crt")),
            password,
            keys: (0..KEYS).map(|key| format!("{prefix}:{client}:{resp}:{key}")).collect(),
            expected,
        };
        let untrusted: &[&str] = match (client, is_cluster) {
            // It drops the cause.
            ("ioredis", true) => &["Connection is closed"],
            _ => &["certificate"],
        };
        let attempts = vec![
            attempt("certs", PASSWORD, "app", &[]),
            attempt("certs", PASSWORD, "other", &["no permissions to access one of the keys"]),
            attempt(
                "certs",
                "wrong",
                "app",
                &["invalid username-password", "AuthenticationFailed"],
            ),
            attempt("other-certs", PASSWORD, "app", untrusted),
        ];
        Self { client, resp, is_cluster, attempts }
    }

    /// Returns the outcome of each attempt.
    fn run(&self, driver: Driver, address: SocketAddr) -> Vec<String> {
        let attempts = self.attempts.iter();
        match driver {
            Driver::Cli => attempts.map(|attempt| self.redis_cli(attempt, address)).collect(),
            Driver::Script(runtime) => {
                LazyLock::force(&SCRIPTS);
                let plan = serde_json::to_string(self).expect("JSON");
                let output = output_of(INSTALLED.run(runtime, "secure/login", &[&plan], address));
                serde_json::from_str(&output).unwrap_or_else(|_| panic!("{plan} printed {output}"))
            }
            Driver::Rust => attempts
                .map(|attempt| self.redis_rs(attempt, address))
                .map(|result| result.map_or_else(|error| error.to_string(), |()| "ok".into()))
                .collect(),
        }
    }

    fn redis_cli(&self, attempt: &Attempt, address: SocketAddr) -> String {
        let mut command = Command::new("redis-cli");
        command.args(["-h", &address.ip().to_string(), "-p", &address.port().to_string()]);
        command.args(["--tls", "--cacert", &attempt.ca, "--user", self.client]);
        command.args((self.resp == 3).then_some("-3")).args(self.is_cluster.then_some("-c"));
        command.env("REDISCLI_AUTH", attempt.password);
        command.stdin(Stdio::piped()).stdout(Stdio::piped()).stderr(Stdio::piped());
        let mut running = Running(command.spawn().expect("redis-cli starts"));
        let lines = |line: fn(&String) -> String| attempt.keys.iter().map(line).collect::<String>();
        let input =
            lines(|key| format!("SET {key} {key}\n")) + &lines(|key| format!("GET {key}\n"));
        // It may exit without reading, if it cannot connect.
        let _ = running.0.stdin.take().expect("an input").write_all(input.as_bytes());
        let output = output_of(running);
        let expected = "OK\n".repeat(KEYS) + &lines(|key| format!("{key}\n"));
        if output == expected { "ok".into() } else { output }
    }

    fn redis_rs(&self, attempt: &Attempt, address: SocketAddr) -> Result<(), Box<dyn Error>> {
        let Self { client: user, resp, .. } = self;
        let url = format!("rediss://{user}:{}@{address}?protocol=resp{resp}", attempt.password);
        let certs = TlsCertificates { client_tls: None, root_cert: Some(fs::read(&attempt.ca)?) };
        let mut connection: Box<dyn ConnectionLike> = if self.is_cluster {
            let builder = ClusterClient::builder([url]).certs(certs);
            let builder = builder.connection_timeout(TEST_TIMEOUT).response_timeout(TEST_TIMEOUT);
            Box::new(builder.build()?.get_connection()?)
        } else {
            let client = redis::Client::build_with_tls(url, certs)?;
            let connection = client.get_connection_with_timeout(TEST_TIMEOUT)?;
            connection.set_read_timeout(Some(TEST_TIMEOUT))?;
            Box::new(connection)
        };
        for key in &attempt.keys {
            redis::cmd("SET").arg(key).arg(key).exec(&mut *connection)?;
        }
        for key in &attempt.keys {
            assert_eq!(&redis::cmd("GET").arg(key).query::<String>(&mut *connection)?, key);
        }
        Ok(())
    }
}

impl Attempt {
    fn allows(&self, outcome: &str) -> bool {
        match self.expected {
            [] => outcome == "ok",
            errors => errors.iter().any(|error| outcome.contains(error)),
        }
    }
}

impl Driver {
    /// Returns whether the client is installed. A missing one is reported as skipped.
    fn is_installed(self) -> bool {
        match self {
            Self::Cli => {
                let help = Command::new("redis-cli").arg("--help").output();
                let text = help.map(|help| [help.stdout, help.stderr].concat()).unwrap_or_default();
                let has_tls = String::from_utf8_lossy(&text).contains("--cacert");
                if !has_tls {
                    installed::skip("redis-cli with TLS is not installed");
                }
                has_tls
            }
            Self::Script(runtime) => INSTALLED.runtimes().contains(&runtime),
            Self::Rust => true,
        }
    }
}

/// A copy of the `secure` directory below the installed clients, where Node.js finds their packages.
static SCRIPTS: LazyLock<PathBuf> = LazyLock::new(|| {
    let directory = installed::directory().join("secure");
    installed::copy_files("tests/real_clients/secure", &directory);
    directory
});

fn path(directory: &Path, name: &str) -> String {
    directory.join(name).display().to_string()
}

/// Waits until a client exits, and returns what it wrote to its pipes. That must fit in their buffers.
fn output_of(mut running: Running) -> String {
    eventually("the client exits", || running.0.try_wait().expect("a status"));
    let mut output = String::new();
    running.0.stdout.take().expect("an output").read_to_string(&mut output).expect("text");
    if let Some(mut errors) = running.0.stderr.take() {
        errors.read_to_string(&mut output).expect("text");
    }
    output
}

/// Starts three nodes with TLS and a user for each client. Also creates an unrelated CA in `other-certs`.
fn start_cluster(files: &Path, is_cluster: bool) -> Cluster {
    for directory in ["certs", "other-certs"] {
        let (code, _, errors) = orrery(&["certs", "--dir", &path(files, directory)]);
        assert_eq!(code, Some(0), "{errors}");
    }
    let users = CLIENTS.map(|(client, _, cluster_rules)| {
        let extra = if is_cluster { cluster_rules } else { "" };
        format!("user {client} on >{PASSWORD} ~app:* +get +set {extra}\n")
    });
    fs::write(files.join("users.acl"), format!("user default off\n{}", users.concat()))
        .expect("a file");
    let flags = [
        ("--acl-file", path(files, "users.acl")),
        ("--tls-ca", path(files, "certs/ca.crt")),
        ("--tls-cert", path(files, "certs/localhost.crt")),
        ("--tls-key", path(files, "certs/localhost.key")),
    ];
    let args = flags.iter().flat_map(|(flag, file)| [*flag, file.as_str()]);
    Cluster::start(3, &args.chain(is_cluster.then_some("--cluster-clients")).collect::<Vec<_>>())
}

fn check_clients(is_cluster: bool) {
    let clients: Vec<_> = CLIENTS.iter().filter(|(_, driver, _)| driver.is_installed()).collect();
    let files = tempfile::tempdir().expect("a temporary directory");
    let cluster = start_cluster(files.path(), is_cluster);
    let mut failures = Vec::new();
    for &(client, driver, _) in clients {
        for resp in [2, 3] {
            let plan = Plan::new(client, resp, is_cluster, files.path());
            let outcomes = plan.run(driver, cluster.address(0));
            assert_eq!(outcomes.len(), plan.attempts.len(), "{client}: {outcomes:?}");
            let pairs = plan.attempts.iter().zip(outcomes);
            let unexpected = pairs.filter(|(attempt, outcome)| !attempt.allows(outcome));
            failures.extend(unexpected.map(|(Attempt { expected, .. }, outcome)| {
                format!("{client}, RESP{resp}: expected errors {expected:?}, got: {outcome}")
            }));
        }
    }
    assert!(failures.is_empty(), "{}", failures.join("\n"));
}

#[test]
#[ignore = "installs clients; run by `cargo verify --all`"]
fn standalone_clients_work_with_tls_and_a_limited_user() {
    check_clients(false);
}

#[test]
#[ignore = "installs clients; run by `cargo verify --long`"]
fn cluster_clients_work_with_tls_and_a_limited_user() {
    check_clients(true);
}

#[test]
fn manual_lists_the_rules_that_cluster_clients_are_tested_with() {
    let rows = CLIENTS.map(|(client, _, rules)| match rules {
        "" => format!("| {client} | none |"),
        _ => format!("| {client} | `{}` |", rules.replace('|', "\\|")),
    });
    page::compare("rules", "| client | extra rules in cluster mode |", &rows);
}
