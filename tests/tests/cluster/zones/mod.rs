//! Zones, weights and raised limits, with real processes.

mod capacity;
mod commands;
mod outage;
mod reports;

use serde_json::Value;
use tests::{
    cluster::{Cluster, PATIENT},
    process::{Process, eventually},
    rings::{ask, ring, wait_until_ready},
};

/// Starts a process with the ports and the data directory of a node, which joins through n1 unless it is a member.
fn start(cluster: &Cluster, node: u16, options: &[&str]) -> Process {
    let mut args = cluster.joiner_args(node, u16::from(node == 0));
    args.extend(["--data".into(), cluster.data(node).display().to_string()]);
    args.extend(PATIENT.iter().chain(options).map(ToString::to_string));
    Process::start(&format!("n{}", node + 1), &args)
}

/// Adds a member, and waits until it has its slots.
fn join(cluster: &mut Cluster, options: &[&str]) {
    let node = cluster.nodes.len() as u16;
    let mut process = start(cluster, node, options);
    wait_until_ready(&mut process);
    cluster.nodes.push(process);
    ask(cluster, node, &["ring", "--wait", "--timeout", "60"]);
}

/// Grows a cluster by joins. Each letter is the zone of a node.
fn grow(zones: &str, options: &[&str]) -> Cluster {
    let with_zone = |at: usize| [&["--zone", &zones[at..=at]], options].concat();
    let mut cluster = Cluster::start_with_data(1, &[&PATIENT[..], &with_zone(0)].concat());
    for at in 1..zones.len() {
        join(&mut cluster, &with_zone(at));
    }
    cluster
}

/// Forms a cluster whose members start together. Each letter is the zone of a node.
fn form(zones: &str, options: &[&str]) -> Cluster {
    let size = zones.len() as u16;
    let mut cluster = Cluster::start_with_data(1, &[]);
    cluster.nodes.clear();
    std::fs::remove_dir_all(cluster.data(0)).unwrap();

    for node in 0..size {
        let zone = &zones[usize::from(node)..][..1];
        cluster.start_with(&[&PATIENT[..], &["--zone", zone], options].concat());
        let process = cluster.process_of(0..size, node);
        cluster.nodes.push(process);
    }
    for node in 0..size {
        ask(&cluster, node, &["ring", "--wait", "--timeout", "60"]);
    }
    cluster
}

/// Kills members, and waits until n1 reports them as down.
fn kill(cluster: &mut Cluster, nodes: &[usize]) {
    for node in nodes {
        cluster.nodes[*node].kill();
    }
    eventually("the members are down", || {
        let liveness = column(cluster, 0, "seems");
        nodes.iter().all(|node| liveness[*node] == "down").then_some(())
    });
}

/// Returns a field of each member, from a node's final ring.
fn column(cluster: &Cluster, node: u16, field: &str) -> Vec<Value> {
    let ring = eventually("a final ring", || ring(node, cluster).filter(|it| it["joint"] == false));
    ring["members"].as_array().unwrap().iter().map(|member| member[field].clone()).collect()
}
