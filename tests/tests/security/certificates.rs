//! TLS: who gets in, and the error for each mistake.

use std::{fs, io::Write as _, os::unix::fs::PermissionsExt as _, process::Command};

use kv::wire::{self, Greeting, Purpose};
use rcgen::{CertificateParams, Issuer, KeyPair, date_time_ymd};
use rustix::process::Signal;
use tests::{
    cluster::{Cluster, read_all, stream},
    process::{Process, eventually, orrery, refused},
};

use crate::{Client, Files, args, assert_has, encode, text};

/// Writes `expired.crt` and `expired.key`, signed by the CA.
fn issue_expired(files: &Files) {
    let key = KeyPair::from_pem(&files.read("certs/ca.key")).unwrap();
    let issuer = Issuer::from_ca_cert_pem(&files.read("certs/ca.crt"), key).unwrap();
    let mut params = CertificateParams::new(["127.0.0.1".to_string()]).unwrap();
    params.not_before = date_time_ymd(2020, 1, 1);
    params.not_after = date_time_ymd(2021, 1, 1);
    let key = KeyPair::generate().unwrap();
    files.write("expired.crt", &params.signed_by(&key, &issuer).unwrap().pem());
    files.write("expired.key", &key.serialize_pem());
}

fn put(node: &Cluster, flags: &[String]) -> (Option<i32>, String) {
    let address = node.address(0).to_string();
    let (code, _, errors) =
        orrery(&[&["put", "k", "v", "--connect", &address], &args(flags, &[])[..]].concat());
    (code, errors)
}

#[test]
fn unusable_certificate_stops_the_start_and_names_its_file() {
    let files = Files::new();
    issue_expired(&files);
    files.certs("other", &[]);
    files.certs("certs", &["db.example"]);
    files.write("mixed.crt", &files.read("certs/localhost.crt"));
    files.write("mixed.key", &files.read("certs/app.key"));
    files.write("cut.crt", &files.read("certs/localhost.crt")[..200]);
    files.write("chain.crt", &(files.read("certs/localhost.crt") + &files.read("expired.crt")));
    files.write("chain.key", &files.read("certs/localhost.key"));
    let unenforced =
        ["serve", "--client-tls", "off", "--tls-client-ca", &files.path("certs/ca.crt")];
    assert_has(
        &refused(&[&unenforced, &args(&files.node_tls(), &[])[..]].concat()),
        &["--tls-client-ca"],
    );
    let cases = [
        ("certs/ca.crt", "chain", ["chain.crt", "its issuer CN="]),
        ("certs/ca.crt", "expired", ["expired.crt", "expired on"]),
        (
            "certs/ca.crt",
            "certs/db.example",
            ["db.example.crt", "does not have the name 127.0.0.1"],
        ),
        ("other/ca.crt", "certs/localhost", ["not signed by a CA in", "other/ca.crt"]),
        ("certs/ca.crt", "mixed", ["mixed.key", "does not match the certificate"]),
        ("certs/ca.crt", "certs/app", ["app.crt", "wrong key usage"]),
        ("certs/ca.crt", "cut", ["cut.crt", "truncated"]),
        ("certs/ca.key", "certs/localhost", ["ca.key", "no certificate"]),
        ("missing.crt", "certs/localhost", ["missing.crt", "No such file"]),
    ];
    for (ca, name, parts) in cases {
        assert_has(&refused(&[&["serve"], &args(&files.tls(ca, name), &[])[..]].concat()), &parts);
    }
}

#[test]
fn pem_files_as_an_editor_saves_them_read_like_clean_ones() {
    let files = Files::new();
    files.certs("other", &[]);
    for name in ["certs/ca.crt", "other/ca.crt", "certs/localhost.crt", "certs/localhost.key"] {
        files.write(name, &format!("\u{feff}{}\r\n", files.read(name).replace('\n', "\r\n")));
    }
    let bundle =
        files.write("bundle.crt", &(files.read("other/ca.crt") + &files.read("certs/ca.crt")));
    let node = Cluster::start(1, &args(&files.tls("bundle.crt", "certs/localhost"), &[]));
    assert_eq!(put(&node, &["--tls-ca".into(), bundle]), (Some(0), String::new()));
}

#[test]
fn client_learns_what_is_wrong_with_its_tls() {
    let files = Files::new();
    files.certs("other", &["--client", "app"]);
    let ca = files.path("certs/ca.crt");
    let node = Cluster::start(1, &args(&files.node_tls(), &["--tls-client-ca", &ca]));
    let cases = [
        (Vec::new(), ["requires TLS", "rediss://"]),
        (files.tls("other/ca.crt", "certs/app"), ["not signed by a CA in", "other/ca.crt"]),
        (vec!["--tls-ca".into(), ca.clone()], ["requires a client certificate", "--tls-cert"]),
        (files.tls("certs/ca.crt", "other/app"), ["other/app.crt", "does not trust the CA"]),
    ];
    for (flags, parts) in cases {
        let (code, errors) = put(&node, &flags);
        assert_has(&errors, &parts);
        assert_eq!(code, Some(1), "{errors}");
        assert!(!errors.contains("may or may not"), "{errors}");
    }
    assert_eq!(put(&node, &files.tls("certs/ca.crt", "certs/app")).0, Some(0));
    let plain = Cluster::start(1, &[]);
    assert_has(&put(&plain, &["--tls-ca".into(), ca]).1, &["has no TLS on this port"]);
    plain.nodes[0].logs("closed a TLS connection");
}

#[test]
fn process_without_a_node_certificate_cannot_join_or_learn_the_ring() {
    let files = Files::new();
    files.certs("other", &[]);
    files.write("both.crt", &(files.read("certs/ca.crt") + &files.read("other/ca.crt")));
    let cluster = Cluster::start(2, &args(&files.node_tls(), &[]));
    let cases = [
        (Vec::new(), "the peer requires TLS"),
        (files.tls("other/ca.crt", "other/localhost"), "not signed by a CA in"),
        // This one trusts the cluster, which does not trust it.
        (files.tls("both.crt", "other/localhost"), "other/localhost.crt: it does not trust the CA"),
    ];
    for (flags, cause) in cases {
        let mut joiner = Process::start("joiner", &[cluster.joiner_args(2, 0), flags].concat());
        assert_eq!(joiner.wait().code(), Some(1));
        assert_has(&joiner.log(), &[cause]);
    }
    // Every link, join and probe begins with a greeting. Its only reply is a TLS alert.
    let mut peer = stream(cluster.peer_address(0));
    let mut greeting = Vec::new();
    let ring = kv::core::ring::Ring::form(&["other:1".into()], 1, 16).unwrap();
    wire::encode(
        &Greeting::new(wire::PROBE_PROTOCOL, Purpose::Form(ring.cluster())),
        &mut greeting,
    );
    peer.write_all(&greeting).unwrap();
    assert_eq!(read_all(&peer), [0x15, 3, 3, 0, 2, 2, 70]);
    let mut no_certificate = Client::tls(cluster.peer_address(0), &files.path("certs/ca.crt"));
    assert!(no_certificate.send(&greeting).and_then(|()| no_certificate.receive()).is_err());
    cluster.nodes[0].logs("sent no certificate");
    // The same CA has signed this client's certificate.
    let address = cluster.peer_address(0).to_string();
    refused(
        &[
            &["status", "--connect", &address],
            &args(&files.tls("certs/ca.crt", "certs/app"), &[])[..],
        ]
        .concat(),
    );
    cluster.nodes[0].logs("wrong key usage");
    let mut client = Client::tls(cluster.address(0), &files.path("certs/ca.crt"));
    assert_has(&client.ask("INFO node"), &["members:2"]);
    let mut joiner =
        Process::start("joiner", &[cluster.joiner_args(2, 0), files.node_tls()].concat());
    assert_has(&joiner.line("ready ").unwrap(), &["node=n3"]);
}

#[test]
fn invalid_certificate_in_a_reload_leaves_the_old_one_in_force() {
    let files = Files::new();
    let node = Cluster::start(1, &args(&files.node_tls(), &[]));
    issue_expired(&files);
    files.write("certs/localhost.crt", &files.read("expired.crt"));
    node.nodes[0].signal(Signal::HUP);
    node.nodes[0].logs("failed to reload");
    let mut client = Client::tls(node.address(0), &files.path("certs/ca.crt"));
    assert_has(&client.ask("INFO security"), &["reload_error:", "localhost.crt", "expired on"]);
}

#[test]
fn replies_beyond_the_tls_buffer_reach_a_client_that_reads_late() {
    let files = Files::new();
    let node = Cluster::start(1, &args(&files.node_tls(), &[]));
    let mut client = Client::tls(node.address(0), &files.path("certs/ca.crt"));
    let payload = "x".repeat(60_000);
    for _ in 0..200 {
        client.send(&encode(&format!("ECHO {payload}"))).unwrap();
    }
    assert!((0..200).all(|_| text(client.receive().unwrap()) == payload));
}

#[test]
fn certs_keeps_keys_private_and_replaces_nothing_unasked() {
    let files = Files::new();
    for name in ["ca", "localhost", "app"] {
        let mode =
            fs::metadata(files.path(&format!("certs/{name}.key"))).unwrap().permissions().mode();
        assert_eq!(mode & 0o777, 0o600, "{name}");
    }
    let read = || ["certs/ca.key", "certs/localhost.key"].map(|name| files.read(name));
    let before = read();
    let dir = files.path("certs");
    assert_has(&refused(&["certs", "--dir", &dir]), &["localhost.crt exists", "--renew"]);
    assert_has(&refused(&["certs", "--dir", &dir, "--renew", "ca"]), &["those of the CA"]);
    assert_eq!(orrery(&["certs", "--dir", &dir, "../up"]).0, Some(2));
    assert_has(
        &refused(&["certs", "--dir", &dir, "--renew", "localhost"]),
        &["also names 127.0.0.1"],
    );
    assert_has(
        &refused(&["certs", "--dir", &files.path("typo"), "--renew"]),
        &["nothing to renew"],
    );
    assert_eq!(read(), before);
    files.certs("certs", &["--renew"]);
    assert_eq!(read()[0], before[0]);
    assert_ne!(read()[1], before[1]);
}

#[test]
fn poll_loads_replaced_files_once_they_match() {
    let files = Files::new();
    files.certs("new", &[]);
    let node = Cluster::start(1, &args(&files.node_tls(), &[]));
    let replace = |name| files.write(&format!("certs/{name}"), &files.read(&format!("new/{name}")));
    let info = |ca| Client::tls(node.address(0), &files.path(ca)).try_ask("INFO security");
    replace("localhost.key");
    node.nodes[0].logs("failed to reload");
    assert_has(&info("certs/ca.crt").unwrap(), &["does not match"]);
    replace("localhost.crt");
    replace("ca.crt");
    assert!(
        !eventually("the new certificate", || info("new/ca.crt").ok()).contains("reload_error")
    );
}

#[test]
fn expiry_covers_the_cas() {
    let files = Files::new();
    issue_expired(&files);
    let bundle =
        files.write("bundle.crt", &(files.read("certs/ca.crt") + &files.read("expired.crt")));
    let client_ca = [files.node_tls(), vec!["--tls-client-ca".into(), bundle]].concat();
    for flags in [files.tls("bundle.crt", "certs/localhost"), client_ca] {
        let node = Cluster::start(1, &args(&flags, &["--client-tls", "optional"]));
        let info = Client::plain(node.address(0)).ask("INFO security");
        assert_has(&info, &["ca_expires_at:1609459200", "bundle.crt"]);
    }
}

#[test]
fn plain_http_to_a_tls_port_gets_an_http_error() {
    let files = Files::new();
    let node = Cluster::start(1, &args(&files.node_tls(), &["--http", "127.0.0.1:0"]));
    for address in [node.nodes[0].http_address(), node.address(0), node.peer_address(0)] {
        let mut client = stream(address);
        client.write_all(b"GET /healthz HTTP/1.1\r\nHost: test\r\n\r\n").unwrap();
        assert_has(&String::from_utf8_lossy(&read_all(&client)), &["HTTP/1.0 400", "https://"]);
    }
}

#[test]
fn wildcard_certificate_covers_one_label() {
    let files = Files::new();
    files.certs("certs", &["*.db.example,*.other.example"]);
    let dir = files.path("certs");
    let tls = files.tls("certs/ca.crt", "certs/_.db.example");
    for (peer, is_valid) in [("a.db.example:1", true), ("a.b.db.example:1", false)] {
        let (code, _, errors) =
            orrery(&[&["config", "check"], &args(&tls, &["--advertise-peer", peer])[..]].concat());
        assert_eq!(code == Some(0), is_valid, "{errors}");
    }
    assert_has(
        &refused(&["certs", "--dir", &dir, "--renew", "*.db.example"]),
        &["also names *.other"],
    );
    for host in ["*", "*.example", "a.*.example", "a*.db.example", "*.10.0.0.1", "db.example."] {
        assert_eq!(orrery(&["certs", "--dir", &dir, host]).0, Some(2), "{host}");
    }
}

#[test]
fn foreign_ca_gives_a_valid_certificate_or_the_cause() {
    if !Command::new("openssl").arg("version").output().is_ok_and(|output| output.status.success())
    {
        return tests::skip("foreign CAs need openssl");
    }
    let files = Files::new();
    let openssl = |line: &str| {
        let output =
            Command::new("openssl").args(line.split(' ')).current_dir(&files.0).output().unwrap();
        assert!(output.status.success(), "{line}: {output:?}");
    };
    let create = |name: &str, flags: &str| {
        let key = "-newkey ec -pkeyopt ec_paramgen_curve:P-256 -nodes";
        openssl(&format!("req -x509 {key} -keyout {name}.key -out {name}.crt -subj {flags}"));
    };
    let dir = files.path("");
    let tls = files.tls("ca.crt", "localhost");
    let issue = ["certs", "--renew", "--dir", &dir];
    let check = [&["config", "check"], &args(&tls, &[])[..]].concat();
    create("root", "/CN=root");
    for (flags, root) in [
        ("/DC=com/DC=example/OU=a/OU=b/CN=ca", "ca"),
        ("/O=a+OU=b/CN=ca", "ca"),
        ("/CN=ca -CA root.crt -CAkey root.key", "root"),
    ] {
        create("ca", flags);
        assert_has(&orrery(&issue).2, &["expires within"]);
        openssl(&format!("verify -CAfile {root}.crt -untrusted localhost.crt localhost.crt"));
        assert_eq!(orrery(&check).0, Some(0), "{flags}");
    }
    let before = files.read("localhost.key");
    for (extension, cause) in [
        ("basicConstraints=CA:FALSE", "not a CA"),
        ("keyUsage=digitalSignature", "keyCertSign"),
        ("extendedKeyUsage=serverAuth", "clientAuth"),
        ("nameConstraints=permitted;DNS:db.example", "name constraints"),
    ] {
        create("ca", &format!("/CN=ca -addext {extension}"));
        assert_has(&refused(&issue), &[cause]);
    }
    assert_eq!(files.read("localhost.key"), before);
    create("ca", "/CN=ca");
    create(
        "localhost",
        "/CN=node -sha512 -CA ca.crt -CAkey ca.key -addext basicConstraints=CA:FALSE",
    );
    assert_has(&orrery(&check).2, &["unsupported signature algorithm"]);
    create("localhost", "/CN=node -CA ca.crt -CAkey ca.key -addext basicConstraints=CA:FALSE");
    for key in ["ed25519", "ec -pkeyopt ec_paramgen_curve:P-256"] {
        openssl(&format!("req -x509 -newkey {key} -nodes -keyout ca.key -out ca.crt -subj /CN=ca"));
        assert_has(&orrery(&check).2, &["has another key"]);
    }
}

#[test]
fn expired_ca_is_logged() {
    let files = Files::new();
    let mut params = CertificateParams::default();
    params.not_after = date_time_ymd(2001, 1, 1);
    let expired = params.self_signed(&KeyPair::generate().unwrap()).unwrap();
    files.write("certs/ca.crt", &(files.read("certs/ca.crt") + &expired.pem()));
    let node = Cluster::start(1, &args(&files.node_tls(), &["--client-tls", "optional"]));
    node.nodes[0].logs("a CA has expired");
}
