//! Members that restart with their data at new addresses.

use std::process::Command;

use serde_json::Value;
use tests::{
    cluster::{Cluster, connect},
    process::{Process, eventually, orrery},
    rings::{assert_filled, fill, wait_until_ready},
};

use crate::{free_addresses, strings};

const RECORDS: usize = 2_000;

fn serve(data: &std::path::Path, [client, peer]: &[String; 2], extra: &[&str]) -> Process {
    let args = ["serve", "--client", client, "--peer", peer, "--data", data.to_str().unwrap()];
    Process::start(peer, &strings(&[&args, extra].concat()))
}

/// Waits until the node at `client` has a ring of n1, n2, … at these peer addresses.
fn await_ring(client: &str, peers: &[String]) {
    eventually("the new addresses", || {
        let ring: Value =
            serde_json::from_str(&orrery(&["ring", "--json", "--connect", client]).1).ok()?;
        let members = ring["members"].as_array()?;
        let is_at = |((member, peer), id): ((&Value, &String), u32)| {
            member["id"] == format!("n{id}") && member["address"] == *peer
        };
        (members.len() == peers.len() && members.iter().zip(peers).zip(1..).all(is_at))
            .then_some(())
    });
}

#[test]
fn cluster_restarts_on_three_new_addresses_with_all_its_data() {
    let mut cluster = Cluster::start_with_data(3, &[]);
    fill(&cluster, 0, RECORDS);
    let addresses = [(); 3].map(|()| free_addresses());
    let peers = addresses.clone().map(|[_, peer]| peer);
    cluster.nodes.iter_mut().for_each(Process::kill);
    // The second start needs no list, because the rings have the new addresses.
    for seeds in [&["--initial-cluster", &peers.join(",")][..], &[]] {
        let start = |node: u16| serve(&cluster.data(node), &addresses[usize::from(node)], seeds);
        let mut nodes = [0, 1, 2].map(start);
        assert_eq!(nodes.each_mut().map(wait_until_ready), ["n1", "n2", "n3"]);
        for [client, _] in &addresses {
            await_ring(client, &peers);
            assert_filled(&mut connect(client.parse().unwrap()), RECORDS);
        }
    }
}

#[test]
fn members_may_swap_addresses_and_a_later_joiner_finds_them() {
    let mut cluster = Cluster::start_with_data(3, &[]);
    fill(&cluster, 0, RECORDS);
    let at = [0, 1, 2, 3]
        .map(|n| [cluster.address(n), cluster.peer_address(n)].map(|it| it.to_string()));
    cluster.nodes[1..].iter_mut().for_each(Process::kill);
    cluster.nodes[1] = serve(&cluster.data(1), &at[2], &[]);
    cluster.nodes[2] = serve(&cluster.data(2), &at[1], &[]);
    let peers = [0, 2, 1, 3].map(|n| at[n][1].clone());
    await_ring(&at[0][0], &peers[..3]);
    let mut joiner = cluster.joiner(3, 1);
    assert_eq!(wait_until_ready(&mut joiner), "n4");
    await_ring(&at[3][0], &peers);
    assert_filled(&mut cluster.connect(3), RECORDS);
}

#[test]
fn copy_of_a_running_member_at_a_new_address_is_fenced() {
    let cluster = Cluster::start_with_data(3, &[]);
    let copy = tempfile::tempdir().unwrap();
    let copied =
        Command::new("cp").arg("-R").arg(cluster.data(1).join(".")).arg(copy.path()).status();
    assert!(copied.unwrap().success());
    let mut duplicate = serve(copy.path(), &free_addresses(), &[]);
    assert_eq!(duplicate.wait().code(), Some(1));
    duplicate.logs("another process has run as n2");
    assert_eq!(duplicate.printed("ready "), None);
    let peers = [0, 1, 2].map(|node| cluster.peer_address(node).to_string());
    await_ring(&cluster.address(1).to_string(), &peers);
}
