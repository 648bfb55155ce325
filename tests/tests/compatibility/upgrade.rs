//! A rolling upgrade from the previous release, and a rollback, while clients write.

use std::{collections::BTreeMap, path::Path};

use redis::{Commands as _, RedisResult};
use rustix::process::Signal;
use tests::{
    cluster::Cluster,
    process::{binary, eventually},
    rings::{ask, fill, wait_for_members, wait_until_ready},
    rolling::{Progress, with_writers},
};

use crate::release::{self, COMMIT};

const MEMBERS: [&str; 3] = ["n1", "n2", "n3"];
/// Records that the release writes before the upgrade.
const RECORDS: usize = 10_000;
const WRITERS: usize = 4;
/// Writes that must be acknowledged while a node is down, and again once it is back.
const WRITES_PER_STEP: u64 = 500;

/// The value that each key must have. `None`: it is deleted.
type Expected = BTreeMap<String, Option<u64>>;

/// Writes and deletes at ALL through each node, which needs a working link between every two members.
fn write_through_each_node(cluster: &Cluster, step: usize, expected: &mut Expected) {
    for node in 0..cluster.size() {
        let number = step * MEMBERS.len() + usize::from(node);
        let (written, deleted) = (format!("all{number}"), format!("k{number}"));
        let write = || -> RedisResult<()> {
            let mut connection = cluster.connect(node);
            redis::cmd("CONSISTENCY").arg("WRITE").arg("all").exec(&mut connection)?;
            connection.set_ex::<_, _, ()>(&written, number, 86_400)?;
            connection.del(&deleted)
        };
        eventually("writes at ALL", || write().ok());
        expected.extend([(written, Some(number as u64)), (deleted, None)]);
    }
}

/// Restarts a node on its data directory with another build.
fn replace(cluster: &mut Cluster, node: u16, program: &Path, progress: &Progress) {
    let index = usize::from(node);
    cluster.nodes[index].signal(Signal::TERM);
    assert!(cluster.nodes[index].wait().success());
    progress.wait_for(WRITES_PER_STEP);
    cluster.use_program(program);
    cluster.nodes[index] = cluster.process(node);
    assert_eq!(wait_until_ready(&mut cluster.nodes[index]), MEMBERS[index]);
    ask(cluster, node, &["ring", "--wait"]);
    progress.wait_for(WRITES_PER_STEP);
}

/// Returns the keys for which a node serves a wrong value at a read level.
fn wrong_keys<'a>(
    cluster: &Cluster,
    node: u16,
    level: &str,
    expected: &'a Expected,
) -> RedisResult<Vec<&'a String>> {
    let mut connection = cluster.connect(node);
    redis::cmd("CONSISTENCY").arg("READ").arg(level).exec(&mut connection)?;
    let mut wrong = Vec::new();
    for keys in expected.keys().collect::<Vec<_>>().chunks(200) {
        let found: Vec<Option<u64>> = connection.mget(keys)?;
        assert_eq!(found.len(), keys.len());
        let pairs = keys.iter().copied().zip(found);
        wrong.extend(pairs.filter(|(key, found)| expected[*key] != *found).map(|(key, _)| key));
    }
    Ok(wrong)
}

#[test]
#[ignore = "builds the previous release; run by `cargo verify --long`"]
fn rolling_upgrade_and_rollback_lose_no_acknowledged_write() {
    let Some(old) = release::binary("rolling upgrade") else { return };
    let (old, new) = (old.as_path(), binary());
    let mut cluster = Cluster::start_program(old, 3, &["--evict-after", "0"]);
    fill(&cluster, 0, RECORDS);
    let mut expected: Expected = (0..RECORDS).map(|n| (format!("k{n}"), Some(n as u64))).collect();
    let nodes: Vec<String> = (0..3).map(|node| cluster.address(node).to_string()).collect();
    // No key is written twice, so a later write cannot hide a lost one.
    let written = with_writers(&nodes, WRITERS, u64::MAX, |progress| {
        for (step, (node, program)) in [(0, new), (1, new), (2, new), (1, old)].iter().enumerate() {
            replace(&mut cluster, *node, program, progress);
            write_through_each_node(&cluster, step, &mut expected);
            println!("{} runs {}", MEMBERS[usize::from(*node)], program.display());
        }
    });
    expected.extend(written.last.into_iter().map(|(key, value)| (key, Some(value))));
    // Each member is a replica of every key, and answers a read at ONE from its own store. This comes first, because QUORUM
    // reads would repair what replication missed.
    for node in 0..3 {
        wait_for_members(&cluster, node, &MEMBERS);
        let wrong = || wrong_keys(&cluster, node, "one", &expected).ok();
        eventually("every write on every replica", || wrong().filter(Vec::is_empty));
    }
    for node in 0..3 {
        let wrong = eventually("replies", || wrong_keys(&cluster, node, "quorum", &expected).ok());
        assert_eq!(wrong, [""; 0], "keys lost at {}", MEMBERS[usize::from(node)]);
    }
    println!(
        "upgrade from {COMMIT}: {} writes acknowledged, {} keys verified on each node, none lost; errors: {:?}",
        written.acknowledged,
        expected.len(),
        written.refused
    );
}
