//! A loaded cluster of release 97f7b88 is upgraded node by node, and then gets zones and larger limits.

use rustix::process::Signal;
use tests::{
    cluster::Cluster,
    process::{binary, eventually, orrery, refused},
    rings::{ask, fill, ring, wait_until_ready},
    rolling::with_writers,
};

use super::{
    Expected, RECORDS, WRITERS, WRITES_PER_STEP, counters::Counters, journal_format, wrong_keys,
};
use crate::release::V0_1_1;

const NODES: [u16; 6] = [0, 1, 2, 3, 4, 5];
const COMMANDS: [&[&str]; 2] =
    [&["rebalance", "--configured"], &["limits", "--max-key=100", "--max-value=8KiB"]];

/// Restarts a node with the current build and a zone.
fn upgrade(cluster: &mut Cluster, node: u16) {
    let index = usize::from(node);
    cluster.nodes[index].signal(Signal::TERM);
    assert!(cluster.nodes[index].wait().success());
    cluster.use_program(binary());
    cluster.start_with(&["--evict-after", "0", "--zone", ["a", "b", "c"][index / 2]]);
    cluster.nodes[index] = cluster.process(node);
    wait_until_ready(&mut cluster.nodes[index]);
    ask(cluster, node, &["ring", "--wait"]);
}

#[test]
#[ignore = "builds a release; run by `cargo verify --long`"]
fn rolling_upgrade_from_97f7b88_with_zones_and_larger_limits_loses_nothing() {
    let Some(old) = V0_1_1.binary("rolling upgrade") else { return };
    let mut cluster = Cluster::start_program(&old, 6, &["--evict-after", "0"]);
    fill(&cluster, 0, RECORDS);
    let mut expected = Expected::from_iter((0..RECORDS).map(|n| (format!("k{n}"), Some(n as u64))));
    let addresses = NODES.map(|node| cluster.address(node).to_string());
    let counters = Counters::start(&cluster);
    let at_n1 = |command: &[&'static str]| [command, &["--connect", &addresses[0]]].concat();
    let written = with_writers(&addresses, WRITERS, u64::MAX, |progress| {
        for node in NODES {
            if node == 5 {
                for command in COMMANDS {
                    eventually("a refusal", || {
                        refused(&at_n1(command)).contains("release: n6;").then_some(())
                    });
                }
            }
            upgrade(&mut cluster, node);
            progress.wait_for(WRITES_PER_STEP);
        }
        assert_eq!(journal_format(&cluster.data(0)), 5, "a node can still be rolled back");
        for command in COMMANDS {
            eventually(command[0], || (orrery(&at_n1(command)).0 == Some(0)).then_some(()));
            progress.wait_for(WRITES_PER_STEP);
            counters.wait_for(&NODES);
        }
    });
    counters.stop_and_check(&cluster);
    assert_eq!(ring(5, &cluster).unwrap()["survives_zone_loss"], true);
    cluster.session(3).wait_for(&format!("SET {} {}", "k".repeat(100), "v".repeat(8_192)), "OK");
    expected.extend(written.last.into_iter().map(|(key, value)| (key, Some(value))));
    // Two zones must have everything.
    for node in cluster.nodes[4..].iter_mut() {
        node.kill();
    }
    let wrong = eventually("replies", || wrong_keys(&cluster, 0, "quorum", &expected).ok());
    assert_eq!(wrong, [""; 0]);
    println!(
        "upgrade with zones: {} writes acknowledged, {} keys verified, none lost",
        written.acknowledged,
        expected.len()
    );
    cluster.use_program(&old);
    cluster.start_with(&[]);
    for (mut process, reason) in
        [(cluster.process(5), "version 6"), (cluster.joiner(6, 0), "protocol")]
    {
        assert_eq!(process.wait().code(), Some(1), "{}", process.log());
        assert!(process.log().contains(reason), "{}", process.log());
    }
}
