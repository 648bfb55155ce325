//! A node is closed to strangers unless a flag opens it.

use tests::{
    cluster::{Cluster, consecutive_ports, local},
    process::{Process, orrery},
    rings::wait_until_ready,
};

use super::{Client, Files, args, assert_has};

/// Runs `orrery config check`, which binds no port. Returns its exit code and its errors.
fn check(flags: &[&str]) -> (Option<i32>, String) {
    let advertised = ["--advertise-client=node.invalid:1", "--advertise-peer=node.invalid:2"];
    let (code, _, errors) = orrery(&[&["config", "check"], &advertised[..], flags].concat());
    (code, errors)
}

#[test]
fn address_beyond_loopback_needs_a_password_or_a_trusted_network() {
    let files = Files::new();
    let password = files.path("admin.password");

    for flag in ["--client=0.0.0.0:1", "--peer=0.0.0.0:2", "--http=[::]:3"] {
        let (code, errors) = check(&[flag]);
        assert_eq!(code, Some(2), "{flag}");
        assert_has(&errors, &["beyond loopback", "--password-file", "--trusted-network"]);

        assert_eq!(check(&[flag, "--trusted-network"]).0, Some(0), "{flag}");
        assert_eq!(check(&[flag, "--password-file", &password]).0, Some(0), "{flag}");
    }
}

#[test]
fn user_without_a_password_opens_the_client_port_but_not_the_peer_port() {
    let files = Files::new();
    let secret = files.path("admin.password");

    for users in ["user app on nopass ~* +@all", "user default on nopass %R~* +@read"] {
        let acl = files.write("users.acl", users);
        let flags = ["--acl-file", &acl, "--client=0.0.0.0:1", "--peer-secret-file", &secret];
        assert_has(&check(&flags).1, &["a user needs no password"]);
        assert_has(&check(&["--acl-file", &acl, "--join=127.0.0.1:3"]).1, &["must authenticate"]);
    }
}

#[test]
fn node_with_an_acl_file_needs_credentials_for_its_peers() {
    let files = Files::new();
    let acl = files.acl();
    let joiner = args(&acl, &["--join=127.0.0.1:3"]);
    let (code, errors) = check(&joiner);
    assert_eq!(code, Some(2));
    assert_has(&errors, &["--peer-secret-file"]);

    let secret = ["--peer-secret-file", &files.path("admin.password")];
    assert_eq!(check(&[&joiner[..], &secret].concat()).0, Some(0));
}

#[test]
fn acl_file_without_a_default_user_turns_it_off() {
    let files = Files::new();
    let acl = files.write("users.acl", "user app on >app-secret ~* +@all\n");
    let cluster = Cluster::start(1, &["--acl-file", &acl]);

    assert_has(&Client::plain(cluster.address(0)).ask("GET salary"), &["NOAUTH"]);
    assert_eq!(Client::plain(cluster.address(0)).logged_in("app").ask("GET salary"), "nil");
}

/// Starts a process that asks to join a cluster.
fn joiner(cluster: &Cluster, flags: &[&str]) -> Process {
    let port = consecutive_ports(2);
    let addresses = [
        "serve".into(),
        format!("--client={}", local(port)),
        format!("--peer={}", local(port + 1)),
        format!("--join={}", cluster.peer_address(0)),
    ];
    let args: Vec<String> = args(&addresses, flags).into_iter().map(String::from).collect();
    Process::start("joiner", &args)
}

#[test]
fn node_with_a_password_admits_only_peers_that_prove_it() {
    let files = Files::new();
    let password = ["--password-file", &files.path("admin.password")];
    let guess = ["--password-file", &files.write("guess", "a guess")];
    let cluster = Cluster::start(2, &password);

    for (flags, cause) in [(&[][..], "admits only peers"), (&guess, "another secret")] {
        let mut stranger = joiner(&cluster, flags);
        assert_eq!(stranger.wait().code(), Some(1));
        stranger.logs(cause);
    }
    assert_eq!(wait_until_ready(&mut joiner(&cluster, &password)), "n3");
}

#[test]
fn node_with_a_password_joins_an_open_cluster_only_on_a_trusted_network() {
    let files = Files::new();
    let password = files.path("admin.password");
    let cluster = Cluster::start(1, &[]);

    let mut closed = joiner(&cluster, &["--password-file", &password]);
    assert_eq!(closed.wait().code(), Some(1));
    closed.logs("proves no secret");

    let mut trusting = joiner(&cluster, &["--password-file", &password, "--trusted-network"]);
    assert_eq!(wait_until_ready(&mut trusting), "n2");
}
