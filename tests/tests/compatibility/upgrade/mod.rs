//! A rolling upgrade from the previous release, and a rollback, while clients write.

mod changelog;
mod counters;
mod simulated;

use std::{collections::BTreeMap, path::Path};

use kv::journal::{directory::Directory, scan::scan};
use redis::{Commands as _, RedisResult};
use rustix::process::Signal;
use tests::{
    cluster::Cluster,
    process::{Process, binary, eventually},
    rings::{ask, fill, wait_for_members, wait_until_ready},
    rolling::{Progress, Written, with_writers},
    session::Session,
};

use self::counters::Counters;
use crate::release::previous_binary;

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
        let written = format!("all{number}");
        let deleted = format!("k{number}");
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

/// Restarts a node on its data directory with another build. `wait_for_load` gets the nodes that are up.
fn replace(cluster: &mut Cluster, node: u16, program: &Path, wait_for_load: impl Fn(&[u16])) {
    let index = usize::from(node);
    cluster.nodes[index].signal(Signal::TERM);
    assert!(cluster.nodes[index].wait().success());
    wait_for_load(&[(node + 1) % 3, (node + 2) % 3]);
    cluster.use_program(program);
    cluster.nodes[index] = cluster.process(node);
    assert_eq!(wait_until_ready(&mut cluster.nodes[index]), MEMBERS[index]);
    ask(cluster, node, &["ring", "--wait"]);
    wait_for_load(&[0, 1, 2]);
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

/// Returns the highest format among the segments of a member's journal.
pub fn journal_format(data: &Path) -> u32 {
    let journal = Directory::open_to_read(&data.join("member-0001")).unwrap();
    let segments = scan(&journal).unwrap().segments;
    segments.values().filter_map(|segment| segment.version).max().unwrap()
}

/// Asserts that a node runs conditional commands, which bring the counter to `count`.
pub fn assert_enabled(session: &mut Session, count: u16) {
    session.wait_for("INFO cluster", "…\nconditional_writes:enabled\r…");
    // These commands are safe to repeat after a timeout.
    session.wait_for(&format!("SET counter {count} IFEQ {} GET", count - 1), &count.to_string());
    session.wait_for("INCRBY counter 0", &count.to_string());
    session.wait_for(r#"EVAL "return redis.call('GET', KEYS[1])" 1 counter"#, &count.to_string());
}

/// Runs the release to completion, and returns its exit code and its log.
fn run_release(old: &Path, args: &[&str]) -> (Option<i32>, String) {
    let args: Vec<String> = args.iter().map(ToString::to_string).collect();
    let mut process = Process::start_program("release", old, &args);
    (process.wait().code(), process.log())
}

/// Takes a backup with the current build, and has the release restore it into a node of its own.
fn restore_with_release(cluster: &Cluster, old: &Path) -> (Option<i32>, String) {
    let directory = tempfile::tempdir().unwrap();
    let backup = directory.path().join("backup").display().to_string();
    ask(cluster, 0, &["backup", &backup]);
    let target = Cluster::start_program(old, 1, &[]);
    run_release(old, &["restore", &backup, "--connect", &target.address(0).to_string()])
}

/// Starts a cluster of the release, and fills it.
fn start(old: &Path) -> (Cluster, Expected) {
    let cluster = Cluster::start_program(old, 3, &["--evict-after", "0"]);
    fill(&cluster, 0, RECORDS);
    (cluster, (0..RECORDS).map(|n| (format!("k{n}"), Some(n as u64))).collect())
}

fn under_load(cluster: &mut Cluster, act: impl FnOnce(&mut Cluster, &Progress)) -> Written {
    let nodes: Vec<String> = (0..3).map(|node| cluster.address(node).to_string()).collect();
    // No key is written twice, so a later write cannot hide a lost one.
    with_writers(&nodes, WRITERS, u64::MAX, |progress| act(cluster, progress))
}

/// Upgrades each node, and then rolls n2 back.
fn roll(
    cluster: &mut Cluster,
    old: &Path,
    expected: &mut Expected,
    wait_for_load: impl Fn(&[u16]),
) {
    let new = binary();
    for (step, (node, program)) in [(0, new), (1, new), (2, new), (1, old)].iter().enumerate() {
        replace(cluster, *node, program, &wait_for_load);
        write_through_each_node(cluster, step, expected);
        println!("{} runs {}", MEMBERS[usize::from(*node)], program.display());
    }
}

fn assert_nothing_lost(cluster: &Cluster, mut expected: Expected, written: Written) {
    expected.extend(written.last.into_iter().map(|(key, value)| (key, Some(value))));
    // Each member is a replica of every key, and answers a read at ONE from its own store. This comes first, because QUORUM
    // reads would repair what replication missed.
    for node in 0..3 {
        wait_for_members(cluster, node, &MEMBERS);
        let wrong = || wrong_keys(cluster, node, "one", &expected).ok();
        eventually("every write on every replica", || wrong().filter(Vec::is_empty));
    }
    for node in 0..3 {
        let wrong = eventually("replies", || wrong_keys(cluster, node, "quorum", &expected).ok());
        assert_eq!(wrong, [""; 0], "keys lost at {}", MEMBERS[usize::from(node)]);
    }
    println!(
        "{} writes acknowledged, {} keys verified on each node, none lost; errors: {:?}",
        written.acknowledged,
        expected.len(),
        written.refused
    );
}

/// Upgrades and rolls back a cluster with conditional writes, while clients also increment counters.
fn roll_with_counters(cluster: &mut Cluster, old: &Path, mut expected: Expected) {
    let counters = Counters::start(cluster);
    counters.wait_for(&[0, 1, 2]);
    let written = under_load(cluster, |cluster, progress| {
        roll(cluster, old, &mut expected, |nodes| {
            progress.wait_for(WRITES_PER_STEP);
            counters.wait_for(nodes);
        });
    });

    counters.stop_and_check(cluster);
    assert_nothing_lost(cluster, expected, written);
    let (code, log) = restore_with_release(cluster, old);
    assert_eq!(code, Some(0), "{log}");
}

#[test]
#[ignore = "builds a release; run by `cargo verify --long`"]
fn rolling_upgrade_and_rollback_keep_writes_zones_weights_and_limits() {
    let Some(old) = previous_binary() else { return };
    let (mut cluster, expected) = start(&old);
    for command in [
        "rebalance --zone n1=a --zone n2=b --zone n3=c --weight n2=3",
        "limits --max-key 100 --max-value 8192",
    ] {
        let command = format!("{command} --connect {}", cluster.address(0));
        let run = || run_release(&old, &Vec::from_iter(command.split(' ')));
        eventually(&command, || matches!(run(), (Some(0), _)).then_some(()));
    }
    assert_eq!(journal_format(&cluster.data(0)), 6);

    roll_with_counters(&mut cluster, &old, expected);

    // n2 runs the release again, and the others the current build.
    let large_write = format!("SET {} {}", "k".repeat(100), "v".repeat(8_192));
    for (node, zone, weight) in [(0, "a", 1), (1, "b", 3), (2, "c", 1)] {
        let mut session = cluster.session(node);
        session.expect(&[("INFO node", &format!("…\nzone:{zone}\r\nweight:{weight}\r…"))]);
        session.wait_for("CONSISTENCY WRITE ALL", "OK");
        session.wait_for(&large_write, "OK");
    }
}
