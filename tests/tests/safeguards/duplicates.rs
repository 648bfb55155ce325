//! Duplicate fencing: a member's data directory is copied, and both copies run.

use std::{path::Path, process::Command};

use rustix::process::Signal;
use tests::{cluster::Cluster, process::Process};

use crate::{await_info, await_reply};

fn copy(from: &Path, to: &Path) {
    assert!(Command::new("cp").arg("-a").args([from, to]).status().unwrap().success());
}

/// Starts n3 from a directory, listening on the ports of node index `index`.
fn start_n3(cluster: &Cluster, data: &Path, index: u16) -> Process {
    let args = format!(
        "serve --client {} --peer {} --advertise-peer {} --data",
        cluster.address(index),
        cluster.peer_address(index),
        cluster.peer_address(2),
    );
    let args: Vec<String> =
        args.split(' ').map(String::from).chain([data.display().to_string()]).collect();
    Process::start("copy of n3", &args)
}

fn await_links_to_n3(cluster: &Cluster, state: &str) {
    for node in 0..2 {
        await_info(&mut cluster.connect(node), "peer_n3", state);
    }
}

fn assert_fenced(mut process: Process) {
    assert_eq!(process.wait().code(), Some(1));
    assert!(process.log().contains("another process has run as n3"), "{}", process.log());
    assert_eq!(process.printed("ready "), None, "the copy served clients");
}

/// Stops n3, copies its directory, and starts it again.
fn copy_while_stopped(cluster: &mut Cluster, to: &Path) {
    cluster.nodes[2].kill();
    await_links_to_n3(cluster, "link=down");
    copy(&cluster.data(2), to);
    cluster.nodes[2] = cluster.process(2);
    await_links_to_n3(cluster, "health=ok");
}

#[test]
fn copy_of_a_stopped_member_is_fenced_beside_the_original() {
    let mut cluster = Cluster::start_with_data(3, &[]);
    let copied = cluster.data(2).with_extension("copy");
    copy_while_stopped(&mut cluster, &copied);
    assert_fenced(start_n3(&cluster, &copied, 3));
    assert!(cluster.nodes[..2].iter().any(|node| node.log().contains("fenced a duplicate member")));
    await_reply(&mut cluster.connect(2), &["SET", "key", "value"], "OK");
}

#[test]
fn outdated_copy_is_fenced_at_the_address_of_the_stopped_original() {
    let mut cluster = Cluster::start_with_data(3, &[]);
    let copied = cluster.data(2).with_extension("copy");
    copy_while_stopped(&mut cluster, &copied);
    cluster.nodes[2].kill();
    assert_fenced(start_n3(&cluster, &copied, 2));
    cluster.nodes[2] = cluster.process(2);
    await_links_to_n3(&cluster, "health=ok");
}

#[test]
fn snapshot_of_a_running_member_is_fenced_at_another_address() {
    let cluster = Cluster::start_with_data(3, &[]);
    await_links_to_n3(&cluster, "health=ok");
    let copied = cluster.data(2).with_extension("copy");
    cluster.nodes[2].signal(Signal::STOP);
    copy(&cluster.data(2), &copied);
    cluster.nodes[2].signal(Signal::CONT);
    assert_fenced(start_n3(&cluster, &copied, 3));
    await_links_to_n3(&cluster, "health=ok");
    // Members publish client addresses twice a second.
    std::thread::sleep(std::time::Duration::from_secs(2));
    await_links_to_n3(&cluster, &format!("client={}", cluster.address(2)));
}

#[test]
fn moved_directory_stays_the_same_member() {
    let mut cluster = Cluster::start_with_data(3, &[]);
    await_links_to_n3(&cluster, "health=ok");
    cluster.nodes[2].kill();
    let moved = cluster.data(2).with_extension("moved");
    copy(&cluster.data(2), &moved);
    let mut process = start_n3(&cluster, &moved, 2);
    assert!(process.line("ready ").unwrap().ends_with("node=n3"));
    await_links_to_n3(&cluster, "health=ok,oom=0,protocol=24");
}
