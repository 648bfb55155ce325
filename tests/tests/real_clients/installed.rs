//! Installation of third-party clients under `target/`.

use std::{
    fs,
    io::Write as _,
    net::SocketAddr,
    path::{Path, PathBuf},
    process::{Child, Command, Stdio},
    sync::LazyLock,
};

/// A client library and the protocol version that it is to use.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Client {
    /// The runtime: `python`, `node` or `rust`.
    pub runtime: &'static str,
    /// The package name in its registry.
    pub name: &'static str,
    /// The RESP version.
    pub resp: u8,
}

/// All clients, with the RESP versions that each supports.
const ALL: [(&str, &str, &[u8]); 11] = [
    ("python", "coredis", &[3]),
    ("python", "redis", &[3, 2]),
    ("python", "valkey", &[3, 2]),
    ("python", "valkey-glide", &[3, 2]),
    ("node", "@valkey/valkey-glide", &[3, 2]),
    ("node", "ioredis", &[3, 2]),
    ("node", "iovalkey", &[2]),
    ("node", "redis", &[3, 2]),
    ("rust", "fred", &[3, 2]),
    ("rust", "redis", &[3, 2]),
    ("rust", "rustis", &[3]),
];

/// Installs the packages of `requirements.txt` in the virtual environment `python`.
pub const PIP_INSTALL: &str =
    "python3 -m venv python && python/bin/pip install --quiet -r requirements.txt";
/// Installs the packages of `package.json`.
pub const NPM_INSTALL: &str = "npm install --no-audit --no-fund --ignore-scripts --silent";

/// For each runtime: the files that specify its clients, and the command that installs them.
const INSTALLERS: [(&str, &[&str], &str); 3] = [
    ("python", &["requirements.txt"], PIP_INSTALL),
    ("node", &["package.json"], NPM_INSTALL),
    (
        "rust",
        &["rust.toml", "clients.rs"],
        "mkdir -p rust && cp rust.toml rust/Cargo.toml && \
         cargo build --quiet --manifest-path rust/Cargo.toml --target-dir rust/target",
    ),
];

/// Returns whether to test the Rust clients, whose build takes longer than all tests of this program.
pub fn includes_rust() -> bool {
    std::env::var_os("WITHOUT_RUST_CLIENTS").is_none()
}

/// The clients that could be installed.
pub struct Installed {
    directory: PathBuf,
    runtimes: Vec<&'static str>,
}

/// Installs the clients once for all tests.
pub static INSTALLED: LazyLock<Installed> = LazyLock::new(Installed::new);

impl Installed {
    fn new() -> Self {
        let directory = directory();
        copy_files("clients", &directory);
        let wanted =
            INSTALLERS.into_iter().filter(|(runtime, ..)| *runtime != "rust" || includes_rust());
        let available = wanted.filter(|(runtime, files, command)| {
            let installed = install(&directory, runtime, files, command);
            if let Err(error) = &installed {
                skip(&format!("no clients of {runtime} can be installed here: {error}"));
            }
            installed.is_ok()
        });
        let runtimes = available.map(|(runtime, ..)| runtime).collect();
        Self { directory, runtimes }
    }

    /// Returns whether all clients are installed.
    pub fn is_complete(&self) -> bool {
        self.runtimes.len() == INSTALLERS.len()
    }

    /// Returns each installed client once per RESP version that it supports, newest first.
    pub fn clients(&self) -> impl Iterator<Item = Client> {
        let available = ALL.into_iter().filter(|(runtime, ..)| self.runtimes.contains(runtime));
        available.flat_map(|(runtime, name, resps)| {
            resps.iter().map(move |resp| Client { runtime, name, resp: *resp })
        })
    }

    /// Returns the runtimes whose clients are installed.
    pub fn runtimes(&self) -> &[&'static str] {
        &self.runtimes
    }

    /// Starts a client that runs the workload `mode` against an address.
    pub fn start(&self, client: Client, mode: &str, address: SocketAddr) -> Running {
        let resp = client.resp.to_string();
        self.run(client.runtime, "clients", &[client.name, &resp, mode], address)
    }

    /// Starts a runtime's version of a test program.
    pub fn run(&self, runtime: &str, program: &str, args: &[&str], address: SocketAddr) -> Running {
        let mut command = match runtime {
            "python" => Command::new(self.directory.join("python/bin/python")),
            "node" => Command::new("node"),
            _ => Command::new(self.directory.join("rust/target/debug").join(program)),
        };
        match runtime {
            "python" => _ = command.arg(format!("{program}.py")),
            "node" => _ = command.arg(format!("{program}.js")),
            _ => {}
        }
        command.args(args);
        command
            .args([address.ip().to_string(), address.port().to_string()])
            .current_dir(&self.directory);
        command.stdin(Stdio::piped()).stdout(Stdio::piped());
        Running(command.spawn().expect("the client starts"))
    }
}

/// A running client process. Dropping it kills the process.
pub struct Running(pub Child);

impl Drop for Running {
    fn drop(&mut self) {
        let _ = self.0.kill();
        let _ = self.0.wait();
    }
}

/// Reports a skipped test. Writes to stderr directly, because the test runner captures the output of passing tests.
pub fn skip(reason: &str) {
    writeln!(std::io::stderr(), "SKIPPED: {reason}").expect("an output");
}

/// Returns the directory in which the clients are installed.
pub fn directory() -> PathBuf {
    Path::new(env!("CARGO_TARGET_TMPDIR")).join("clients")
}

/// Copies the files of one of this package's directories.
pub fn copy_files(from: &str, to: &Path) {
    fs::create_dir_all(to).expect("a directory");
    for file in fs::read_dir(Path::new(env!("CARGO_MANIFEST_DIR")).join(from)).expect("sources") {
        let file = file.expect("a file").path();
        fs::copy(&file, to.join(file.file_name().expect("a name"))).expect("a copy");
    }
}

/// Installs the packages that these files specify, unless the files are unchanged since the last install of `name`.
pub fn install(directory: &Path, name: &str, files: &[&str], command: &str) -> Result<(), String> {
    let stamp = directory.join(format!("{name}.installed"));
    let read = |file: &&str| fs::read(directory.join(file)).expect("a list of packages");
    let wanted: Vec<u8> = files.iter().flat_map(read).collect();
    if fs::read(&stamp).is_ok_and(|stamped| stamped == wanted) {
        return Ok(());
    }
    let output = Command::new("sh").args(["-c", command]).current_dir(directory).output();
    let output = output.expect("a shell");
    if !output.status.success() {
        let error = String::from_utf8_lossy(&output.stderr);
        return Err(error.trim().lines().last().unwrap_or("no error message").to_string());
    }
    fs::write(stamp, wanted).expect("a stamp file");
    Ok(())
}
