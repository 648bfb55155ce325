//! Tombstone GC: deleted keys are not resurrected, and their tombstones are eventually purged.

use redis::Commands as _;
use serde_json::Value;
use tests::{
    cluster::Cluster,
    process::{eventually, orrery},
    rings::{assert_filled, fill, info_field},
};

/// Runs `orrery --json` against the first node. Returns the exit code and the parsed output.
fn run(cluster: &Cluster, args: &[&str]) -> (Option<i32>, Value) {
    let address = cluster.address(0).to_string();
    let all = [args, &["--json", "--connect", &address]].concat();
    let (code, text, stderr) = orrery(&all);
    (code, serde_json::from_str(&text).unwrap_or_else(|_| panic!("{text}{stderr}")))
}

fn delete_all(cluster: &Cluster, count: usize) {
    let keys: Vec<String> = (0..count).map(|n| format!("k{n}")).collect();
    for keys in keys.chunks(500) {
        cluster.connect(1).del::<_, ()>(keys).unwrap();
    }
}

#[test]
fn purged_tombstones_block_restore_of_an_older_backup() {
    const COUNT: usize = 1_000;
    let cluster = Cluster::start_with_data(3, &["--gc-grace", "1"]);
    fill(&cluster, 0, COUNT);
    let directory = tempfile::tempdir().unwrap();
    let backup = directory.path().join("backup").display().to_string();
    assert_eq!(run(&cluster, &["backup", &backup]).0, Some(0));
    delete_all(&cluster, COUNT);
    for node in 0..3 {
        eventually("all tombstones are purged", || {
            (info_field(&cluster, node, "records") == "0").then_some(())
        });
    }
    let (code, report) = run(&cluster, &["restore", &backup]);
    assert_eq!((code, &report["too_late"]), (Some(3), &COUNT.into()), "{report}");
    assert_eq!(info_field(&cluster, 0, "live_records"), "0");
    let (code, report) = run(&cluster, &["restore", &backup, "--as-new-writes"]);
    assert_eq!((code, &report["too_late"]), (Some(0), &COUNT.into()), "{report}");
    assert_filled(&mut cluster.connect(2), COUNT);
}

#[test]
fn down_member_blocks_tombstone_gc_until_it_returns() {
    const COUNT: usize = 300;
    let mut cluster = Cluster::start_with_data(3, &["--gc-grace", "1", "--evict-after", "0"]);
    fill(&cluster, 0, COUNT);
    cluster.nodes[2].kill();
    delete_all(&cluster, COUNT);
    assert_eq!(info_field(&cluster, 0, "records"), COUNT.to_string());
    cluster.nodes[2] = cluster.process(2);
    for node in 0..3 {
        eventually("all tombstones are purged", || {
            (info_field(&cluster, node, "records") == "0").then_some(())
        });
    }
}
