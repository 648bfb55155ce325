//! The limits of connections that have not logged in, and the warning about a node without protection.

use std::{io::Write as _, net::TcpStream};

use tests::{
    cluster::{Cluster, consecutive_ports, read_all, write_until_stuck},
    process::{Process, orrery},
};

use crate::{Client, Files, args, assert_has, encode, text};

#[test]
fn connection_without_a_login_holds_little_and_is_closed() {
    let files = Files::new();
    let node = Cluster::start(1, &args(&files.acl(), &[]));
    let idle = node.stream(0);
    let mut long = node.stream(0);
    long.write_all(&encode(&format!("AUTH {}", "x".repeat(20_000)))[..15_000]).unwrap();
    assert_has(&String::from_utf8_lossy(&read_all(&long)), &["-NOAUTH", "at most 4096 bytes"]);
    let flooding = node.stream(0);
    write_until_stuck(&flooding, &b"PING\r\n".repeat(4_000_000));
    let mut admin = Client::plain(node.address(0)).logged_in("admin");
    let held = admin.ask("INFO clients");
    let held = held.lines().find_map(|line| line.strip_prefix("client_memory:")).unwrap();
    assert!(held.parse::<usize>().unwrap() < 64 * 1024, "{held}");
    assert_eq!(read_all(&idle), b"");
    // The time limit does not apply after a login.
    assert_eq!(admin.ask("PING"), "PONG");
}

#[test]
fn large_command_may_follow_the_login_in_one_write() {
    let files = Files::new();
    let node = Cluster::start(1, &args(&files.acl(), &[]));
    let mut client = Client::plain(node.address(0));
    let payload = "x".repeat(50_000);
    client
        .send(&[encode("AUTH app app-secret"), encode(&format!("ECHO {payload}"))].concat())
        .unwrap();
    assert_eq!([(); 2].map(|()| text(client.receive().unwrap())), ["OK".into(), payload]);
}

#[test]
fn connections_without_a_handshake_do_not_lock_out_an_operator() {
    let files = Files::new();
    let flags = [files.acl(), files.node_tls()].concat();
    let node = Cluster::start(1, &args(&flags, &["--max-clients", "4"]));
    let _idle: Vec<TcpStream> = (0..100).map(|_| node.stream(0)).collect();
    let mut admin = Client::tls(node.address(0), &files.path("certs/ca.crt")).logged_in("admin");
    assert_has(&admin.ask("INFO"), &["maxclients:4"]);
}

#[test]
fn node_beyond_loopback_warns_unless_it_is_protected() {
    let files = Files::new();
    let ca = files.path("certs/ca.crt");
    let login =
        ["--tls-ca", &ca, "--user", "admin", "--password-file", &files.path("admin.password")];
    for (flags, login) in [
        (vec!["--trusted-network".into()], &[][..]),
        ([files.acl(), files.node_tls()].concat(), &login),
    ] {
        let port = consecutive_ports(1);
        let line = format!(
            "serve --client 0.0.0.0:{port} --advertise-client 127.0.0.1:{port} --peer 0.0.0.0:{0} --advertise-peer 127.0.0.1:{0}",
            port + 10_000
        );
        let all: Vec<String> = line.split(' ').map(String::from).chain(flags.clone()).collect();
        let mut node = Process::start("n1", &all);
        node.line("ready ").unwrap();
        let (code, _, warnings) =
            orrery(&[&["status", "--connect", &format!("127.0.0.1:{port}")], login].concat());
        assert_eq!(code, Some(0), "{warnings}");
        if login.is_empty() {
            node.logs("without protection");
            assert_has(&warnings, &["warning: clients need no password", "plaintext", "can join"]);
        } else {
            assert_eq!((warnings.as_str(), node.log().contains("without protection")), ("", false));
        }
    }
}
