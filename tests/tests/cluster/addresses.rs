//! Advertised client and peer addresses, which may differ from the listen addresses.

use std::net::{SocketAddr, ToSocketAddrs as _};

use redis::Commands as _;
use serde_json::Value;
use tests::{
    cluster::{Cluster, connect, consecutive_ports, local},
    process::{Process, eventually, orrery},
    rings::{ask, assert_filled, fill, ring, wait_for_members, wait_until_ready},
};

/// Returns the advertised client address of each member of a ring.
fn client_addresses(ring: &Value) -> Vec<Option<String>> {
    let members = ring["members"].as_array().expect("members");
    members.iter().map(|member| member["client"].as_str().map(String::from)).collect()
}

/// Waits until a node's ring has exactly these client addresses.
fn wait_for_client_addresses(node: u16, cluster: &Cluster, expected: &[String]) {
    let mut found = Vec::new();
    eventually(&format!("clients at {expected:?}"), || {
        found = client_addresses(&ring(node, cluster)?);
        let all: Option<Vec<String>> = found.iter().cloned().collect();
        (all? == expected).then_some(())
    });
}

#[test]
fn ring_lists_client_addresses_of_initial_and_joined_members() {
    let cluster = Cluster::start(3, &[]);
    fill(&cluster, 0, 500);
    let at = |node| cluster.address(node).to_string();
    let first: Vec<String> = (0..3).map(at).collect();
    for node in 0..3 {
        wait_for_client_addresses(node, &cluster, &first);
    }
    // A single ring change published all addresses, and moved no data.
    let now = ring(0, &cluster).unwrap();
    assert_eq!((&now["epoch"], &now["joint"]), (&2.into(), &false.into()), "{now}");
    let mut joiner = cluster.joiner(3, 1);
    assert_eq!(wait_until_ready(&mut joiner), "n4");
    wait_for_members(&cluster, 0, &["n1", "n2", "n3", "n4"]);
    let all: Vec<String> = (0..4).map(at).collect();
    wait_for_client_addresses(0, &cluster, &all);
    let table = ask(&cluster, 2, &["ring"]);
    assert!(all.iter().all(|client| table.contains(client)), "{table}");
    let info = ask(&cluster, 0, &["status"]);
    assert!(info.contains(&format!("client={}", all[3])), "{info}");
    for node in 0..4 {
        assert_filled(&mut cluster.connect(node), 500);
    }
}

#[test]
fn wildcard_listen_address_requires_an_advertised_address() {
    let port = consecutive_ports(2);
    let client = format!("0.0.0.0:{port}");
    let peer = format!("0.0.0.0:{}", port + 10_000);
    for (args, expected) in [
        (["--client", &client, "--peer", "127.0.0.1:1"], "add --advertise-client HOST:PORT"),
        (["--client", "[::]:7001", "--peer", "127.0.0.1:1"], "add --advertise-client HOST:PORT"),
        (["--client", "127.0.0.1:0", "--peer", &peer], "add --advertise-peer HOST:PORT"),
        (
            ["--advertise-client", "0.0.0.0:1", "--peer", "127.0.0.1:1"],
            "cannot advertise a wildcard address",
        ),
        (
            ["--advertise-peer", "[::]:1", "--peer", "127.0.0.1:1"],
            "cannot advertise a wildcard address",
        ),
        (["--advertise-client", "here", "--peer", "127.0.0.1:1"], "expected a host and a port"),
    ] {
        let (code, _, stderr) = orrery(&[&["serve"][..], &args].concat());
        assert_eq!(code, Some(2), "{args:?}: {stderr}");
        assert!(stderr.contains(expected), "{args:?}: {stderr}");
    }
    let advertised = [local(port), local(port + 10_000)].map(|address| address.to_string());
    let args =
        ["serve", "--client", &client, "--peer", &peer, "--advertise-client", &advertised[0]];
    let args = [&args[..], &["--advertise-peer", &advertised[1], "--trusted-network"]].concat();
    let args: Vec<String> = args.into_iter().map(String::from).collect();
    let mut first = Process::start("first", &args);
    assert_eq!(wait_until_ready(&mut first), "n1");
    // The node also listens on the machine's other addresses.
    let () = connect(SocketAddr::from(([127, 0, 0, 2], port))).set("a", 1).unwrap();
    // Port 0 cannot be advertised. By default a node advertises its hostname as given, with the port that it bound.
    let own = local(port + 10_001).to_string();
    let args = ["serve", "--client", "127.0.0.1:0", "--advertise-client", "localhost:0"];
    let refused = orrery(&[&args[..], &["--peer", &own, "--join", &advertised[1]]].concat());
    assert_eq!(refused.0, Some(2), "{refused:?}");
    let args = ["serve", "--client", "localhost:0", "--peer", &own, "--join", &advertised[1]];
    let mut second = Process::start("second", &args.map(String::from));
    let ready = second.line("ready ").expect("the node becomes ready");
    let second_port = ready.split_once(" peer=").unwrap().0.rsplit_once(':').unwrap().1.to_string();
    eventually("both nodes advertise a client address", || {
        let (_, text, _) = orrery(&["ring", "--json", "--connect", &advertised[0]]);
        let ring: Value = serde_json::from_str(&text).ok()?;
        let expected = [Some(advertised[0].clone()), Some(format!("localhost:{second_port}"))];
        (client_addresses(&ring) == expected).then_some(())
    });
}

#[test]
fn restart_under_an_address_alias_replaces_the_old_member() {
    let mut cluster = Cluster::start(3, &["--evict-after", "0"]);
    fill(&cluster, 0, 1_000);
    let peer = cluster.peer_address(2);
    let other = format!("localhost:{}", peer.port());
    assert!(
        other.to_socket_addrs().unwrap().any(|address| address == peer),
        "localhost is an alias"
    );
    cluster.nodes[2].kill();
    let client = cluster.address(2).to_string();
    let seed = cluster.peer_address(0).to_string();
    let args = ["serve", "--client", &client, "--peer", &other, "--join", &seed];
    let mut restarted = Process::start("again", &args.map(String::from));
    assert_eq!(wait_until_ready(&mut restarted), "n4");
    wait_for_members(&cluster, 0, &["n1", "n2", "n4"]);
    assert_filled(&mut cluster.connect(2), 1_000);
    // A joiner cannot replace the member that it joins through.
    let own = format!("localhost:{}", cluster.peer_address(1).port());
    let free = consecutive_ports(1);
    let client = local(free).to_string();
    let peer = local(free + 10_000).to_string();
    let seed = cluster.peer_address(1).to_string();
    let args = ["serve", "--client", &client, "--peer", &peer, "--advertise-peer", &own];
    let (code, _, stderr) = orrery(&[&args[..], &["--join", &seed]].concat());
    assert_eq!(code, Some(1), "{stderr}");
    assert!(stderr.contains("is the address of the contacted member itself"), "{stderr}");
    wait_for_members(&cluster, 0, &["n1", "n2", "n4"]);
}

#[test]
fn joiner_advertising_a_live_members_address_does_not_replace_it() {
    let cluster = Cluster::start(2, &[]);
    fill(&cluster, 0, 100);
    wait_for_client_addresses(0, &cluster, &[0, 1].map(|node| cluster.address(node).to_string()));
    let epoch = ring(0, &cluster).unwrap()["epoch"].clone();
    let free = consecutive_ports(1);
    let client = local(free).to_string();
    let peer = local(free + 10_000).to_string();
    let seed = cluster.peer_address(0).to_string();
    let member_address = cluster.peer_address(1);
    for member_address in
        [member_address.to_string(), format!("localhost:{}", member_address.port())]
    {
        let args =
            ["serve", "--client", &client, "--peer", &peer, "--advertise-peer", &member_address];
        let args = [&args[..], &["--join", &seed]].concat();
        let mut process =
            Process::start("another", &args.into_iter().map(String::from).collect::<Vec<_>>());
        process.logs("n2 is still running at that address");
        process.logs("--advertise-peer");
        let now = ring(0, &cluster).unwrap();
        assert_eq!((&now["epoch"], &now["joint"]), (&epoch, &false.into()), "{now}");
        assert!(!process.has_ended(), "the joiner must retry: the member may be stopping");
        process.kill();
    }
    assert_filled(&mut cluster.connect(0), 100);
}

#[test]
fn duplicate_initial_member_and_shared_port_are_rejected() {
    let port = consecutive_ports(1);
    let client = local(port).to_string();
    let peer = local(port + 10_000).to_string();
    let list = format!("{peer},localhost:{}", port + 10_000);
    let args = ["serve", "--client", &client, "--peer", &peer, "--initial-cluster", &list];
    let (code, _, stderr) = orrery(&args);
    assert_eq!(code, Some(1), "{stderr}");
    assert!(stderr.contains("which resolve to the same address"), "{stderr}");
    let (code, _, stderr) = orrery(&["serve", "--client", &client, "--peer", &client]);
    assert_eq!(code, Some(1), "{stderr}");
    assert!(stderr.contains("must use different ports"), "{stderr}");
}
