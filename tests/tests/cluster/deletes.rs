//! Tombstone GC: deleted keys are not resurrected, and their tombstones are eventually purged.

use redis::Commands as _;
use serde_json::Value;
use tests::{
    cluster::Cluster,
    process::{eventually, orrery},
    rings::{fill, has_all},
};

/// Returns the value of an INFO field.
fn said(cluster: &Cluster, node: u16, name: &str) -> String {
    let info: String = redis::cmd("INFO").query(&mut cluster.connect(node)).unwrap();
    let line = info.lines().find_map(|line| line.strip_prefix(name)?.strip_prefix(':'));
    line.unwrap_or_else(|| panic!("no {name} in {info}")).to_string()
}

/// Runs `orrery --json` against the first node. Returns the exit code and the parsed output.
fn run(cluster: &Cluster, args: &[&str]) -> (Option<i32>, Value) {
    let address = cluster.address(0).to_string();
    let all = [args, &["--json", "--connect", &address]].concat();
    let (code, text, why) = orrery(&all);
    (code, serde_json::from_str(&text).unwrap_or_else(|_| panic!("{text}{why}")))
}

fn delete_all(cluster: &Cluster, count: usize) {
    let keys: Vec<String> = (0..count).map(|n| format!("k{n}")).collect();
    for keys in keys.chunks(500) {
        cluster.connect(1).del::<_, ()>(keys).unwrap();
    }
}

#[test]
fn deletes_are_forgotten_by_all_nodes_and_a_backup_of_before_says_so() {
    const COUNT: usize = 1_000;
    let cluster = Cluster::start_with_data(3, &["--gc-grace", "1"]);
    fill(&cluster, 0, COUNT);
    let folder = tempfile::tempdir().unwrap();
    let shown = folder.path().join("backup").display().to_string();
    assert_eq!(run(&cluster, &["backup", &shown]).0, Some(0));
    delete_all(&cluster, COUNT);
    for node in 0..3 {
        eventually("all tombstones are purged", || {
            (said(&cluster, node, "records") == "0").then_some(())
        });
    }
    let (code, told) = run(&cluster, &["restore", &shown]);
    assert_eq!((code, &told["too_late"]), (Some(1), &COUNT.into()), "{told}");
    assert_eq!(said(&cluster, 0, "live_records"), "0");
    let (code, told) = run(&cluster, &["restore", &shown, "--anew"]);
    assert_eq!((code, &told["too_late"]), (Some(0), &COUNT.into()), "{told}");
    has_all(&mut cluster.connect(2), COUNT);
}

#[test]
fn a_member_that_is_away_keeps_deletes_from_being_forgotten_and_hears_of_them() {
    const COUNT: usize = 300;
    let mut cluster = Cluster::start_with_data(3, &["--gc-grace", "1", "--evict-after", "0"]);
    fill(&cluster, 0, COUNT);
    cluster.nodes[2].kill();
    delete_all(&cluster, COUNT);
    assert_eq!(said(&cluster, 0, "records"), COUNT.to_string());
    cluster.nodes[2] = cluster.process(2);
    for node in 0..3 {
        eventually("all tombstones are purged", || {
            (said(&cluster, node, "records") == "0").then_some(())
        });
    }
}
