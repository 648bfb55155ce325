//! The command line and the Rust client, against a cluster with TLS and users.

use std::process::Command;

use kv::client::{Client, ClientConfig, ClientError, ConnectOptions};
use rustix::process::Signal;
use tests::{
    cluster::{Cluster, consecutive_ports},
    process::{Process, binary, orrery, refused},
};

use crate::{Files, args, assert_has};

fn start(files: &Files, size: u16) -> Cluster {
    Cluster::start(size, &args(&[files.acl(), files.node_tls()].concat(), &[]))
}

#[test]
fn every_command_takes_a_url_a_ca_and_a_password() {
    let files = Files::new();
    let cluster = start(&files, 4);
    let restored = start(&files, 1);
    let ca = files.path("certs/ca.crt");
    let password = files.path("admin.password");
    let backup = files.path("backup");
    let run = |cluster: &Cluster, command: &[&str]| {
        let url = format!("rediss://admin@{}", cluster.address(0));
        let login = ["--connect", &url, "--tls-ca", &ca, "--password-file", &password];
        let (code, output, errors) = orrery(&[command, &login].concat());
        assert_eq!(code, Some(0), "{command:?}: {errors}");
        output
    };
    let commands: [&[&str]; 7] = [
        &["put", "kept", "value", "--level", "all"],
        &["put", "deleted", "value"],
        &["del", "deleted"],
        &["status"],
        &["backup", &backup],
        &["leave", "n4"],
        &["ring", "--wait"],
    ];
    for command in commands.iter() {
        drop(run(&cluster, command));
    }
    run(&restored, &["restore", &backup]);
    assert_eq!(run(&restored, &["get", "kept"]), "value\n");
}

#[test]
fn denied_command_fails_at_once_and_hides_the_password() {
    let files = Files::new();
    let node = start(&files, 1);
    let ca = files.path("certs/ca.crt");
    let backup = files.path("backup");
    let commands: [&[&str]; 5] = [
        &["put", "k", "v"],
        &["status", "--watch"],
        &["ring", "--wait"],
        &["backup", &backup],
        &["cancel"],
    ];
    for command in commands {
        for (login, code) in [
            ("", "NOAUTH"),
            ("admin:wrong-secret@", "WRONGPASS"),
            ("reader:reader-secret@", "NOPERM"),
        ] {
            let url = format!("rediss://{login}{}", node.address(0));
            let errors = refused(&[command, &["--connect", &url, "--tls-ca", &ca]].concat());
            assert_has(&errors, &[code]);
            assert!(!errors.contains("secret"), "{errors}");
            assert!(!errors.contains("may or may not"), "{errors}");
        }
    }
    assert_has(
        &refused(&[
            "status",
            "--connect",
            &format!("redis://admin@{}", node.address(0)),
            "--user",
            "app",
        ]),
        &["different users"],
    );
    let (code, _, errors) =
        orrery(&["status", "--connect", "rediss://admin:admin-secret@host:port"]);
    assert_eq!(code, Some(2), "{errors}");
    assert!(errors.contains("invalid URL"), "{errors}");
    assert!(!errors.contains("secret"), "{errors}");
}

#[tokio::test]
async fn rust_client_logs_in_over_tls_at_every_node() {
    let files = Files::new();
    let cluster = start(&files, 3);
    let options = ConnectOptions::default().ca_file(files.path("certs/ca.crt"));
    let connect = async |login: &str, options: &ConnectOptions| {
        let seeds = [format!("rediss://{login}{}", cluster.address(0))];
        Client::connect_with(&seeds, ClientConfig::default(), options).await
    };
    for client in [
        connect("app:app-secret@", &options).await,
        connect("", &options.clone().user("app").password("app-secret")).await,
    ] {
        let client = client.unwrap();
        for key in (0..30).map(|number| format!("app:{number}")) {
            client.put(&key, "value").await.unwrap();
            assert_eq!(client.get(&key).await.unwrap().unwrap(), b"value");
        }
        assert!(
            matches!(client.get("other").await, Err(ClientError::Refused(why)) if why.starts_with("NOPERM"))
        );
        // A derived `Debug` would print the password as a list of bytes.
        let as_bytes = format!("{:?}", b"app-secret");
        assert!(!format!("{client:?}").contains(as_bytes.trim_matches(['[', ']'])));
    }
    let cases = [
        ("", &options, "NOAUTH"),
        ("app:wrong@", &options, "WRONGPASS"),
        ("", &ConnectOptions::default(), "not signed"),
    ];
    for (login, options, cause) in cases {
        let Err(ClientError::Refused(why)) = connect(login, options).await else {
            panic!("{cause}")
        };
        assert_has(&why, &[cause]);
    }
}

#[test]
fn secure_development_cluster_prints_commands_that_work() {
    let port = consecutive_ports(3).to_string();
    let files = Files::new();
    let data = files.path("dev data");
    let mut dev = Process::start(
        "dev",
        &["dev", "--secure", "--data", &data, "--port", &port].map(String::from),
    );
    let run = |line: &str| {
        let output = Command::new("sh").args(["-c", line]).output().unwrap();
        String::from_utf8_lossy(&[output.stdout, output.stderr].concat()).into_owned()
    };
    let ring =
        dev.line("Or: orrery ").unwrap().replacen("Or: orrery", &binary().display().to_string(), 1);
    assert_has(&run(&ring), &["n1", "n3"]);
    let (without_login, _) = ring.split_once(" --password-file").unwrap();
    assert_has(&run(&without_login.replace("admin@", "")), &["NOAUTH"]);
    if run("redis-cli --help").contains("--tls") {
        let redis_cli = dev.line("Try: ").unwrap().replacen("Try: ", "", 1);
        assert_eq!(run(&(redis_cli + " ACL WHOAMI")), "admin\n");
    } else {
        tests::skip(
            "the redis-cli command of `orrery dev --secure`: redis-cli with TLS is not installed",
        );
    }
    dev.signal(Signal::INT);
    assert!(dev.wait().success());
    assert_has(&refused(&["dev", "--data", &data, "--port", &port]), &["add --secure"]);
}
