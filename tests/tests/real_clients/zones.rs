//! A zone-aware client: valkey-glide with availability zone affinity.

use std::io::read_to_string;

use serde_json::{Value, json};
use tests::{
    cluster::{Cluster, PATIENT},
    process::{eventually, orrery},
};

use crate::installed::{INSTALLED, copy_files, directory};

const KEYS: usize = 120;

/// Returns the number of GETs that a node has received from clients.
fn gets(cluster: &Cluster, node: u16) -> usize {
    let info = cluster.session(node).ask("INFO commandstats");
    let calls = info.split_once("cmdstat_get:calls=").and_then(|(_, rest)| rest.split(',').next());
    calls.map_or(0, |calls| calls.parse().unwrap())
}

#[test]
#[ignore = "installs clients; run by `cargo verify --long`"]
fn glide_reads_in_its_own_zone_and_still_sees_every_key() {
    if !INSTALLED.runtimes().contains(&"python") {
        return;
    }
    copy_files("tests/real_clients/zones", &directory());

    let cluster = Cluster::start(6, &[&PATIENT[..], &["--cluster-clients"]].concat());
    let address = cluster.address(0).to_string();
    let zones =
        ["rebalance", "--zone=n1,n2=a", "--zone=n3,n4=b", "--zone=n5,n6=c", "--connect", &address];
    eventually("zones", || (orrery(&zones).0 == Some(0)).then_some(()));

    let mut session = cluster.session(0);
    session.expect(&[("CONSISTENCY WRITE all", "OK")]);
    for key in 0..KEYS {
        session.wait_for(&format!("SET key{key} value"), "OK");
    }

    for (zone, nodes) in [("a", [0, 1]), ("c", [4, 5])] {
        let mut client =
            INSTALLED.run("python", "affinity", &[zone, &KEYS.to_string()], cluster.address(2));
        let output = read_to_string(client.0.stdout.take().unwrap()).unwrap();
        let counts: Option<Value> = output.lines().find_map(|line| serde_json::from_str(line).ok());

        assert_eq!(
            counts,
            Some(json!({ "read": KEYS, "scanned": KEYS, "dbsize": KEYS })),
            "{output}"
        );
        assert_eq!(
            nodes.map(|node| gets(&cluster, node)).iter().sum::<usize>(),
            KEYS,
            "zone {zone}"
        );
    }
}
