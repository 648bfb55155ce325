//! What clients learn of zones, and what works while one is down.

use tests::{
    process::refused,
    rings::{ask, assert_filled, fill},
};

use super::{form, kill};

/// The fields and their places are those of Valkey 9.1.
#[test]
fn node_reports_its_availability_zone_and_replicas_in_the_others() {
    let cluster = form("abc", &["--cluster-clients"]);
    let mut session = cluster.session(1);
    session.expect(&[
        ("INFO server", "…\navailability_zone:b\r…"),
        ("HELLO 2", "…availability_zone…b…"),
        ("CONFIG GET availability-zone", "…availability-zone…b…"),
    ]);

    let zones = "…availability-zone…a…availability-zone…b…availability-zone…c…";
    session.wait_for("CLUSTER SLOTS", zones);
    session.wait_for("CLUSTER SHARDS", "…master…availability-zone…a…replica…b…replica…c…");
    session.wait_for("CLUSTER NODES", "… master - …myself,slave… slave …");

    let cluster = form("ab", &["--cluster-clients", "--cluster-masters-only"]);
    let mut session = cluster.session(1);
    session.wait_for("CLUSTER NODES", "… master - …myself,master - …");
}

#[test]
fn backup_restore_scan_and_large_writes_need_only_a_quorum_of_each_slot() {
    const KEYS: usize = 200;
    let mut cluster =
        form("aabbcc", &["--evict-after", "0", "--max-value", "1MiB", "--allow-flush"]);
    fill(&cluster, 0, KEYS);
    kill(&mut cluster, &[4, 5]);

    let dir = tempfile::tempdir().unwrap();
    let backup = dir.path().join("backup").display().to_string();
    assert!(ask(&cluster, 0, &["backup", &backup]).contains("n5, n6 unreachable"));
    cluster.session(0).wait_for("FLUSHALL", "OK");
    ask(&cluster, 0, &["restore", &backup, "--undelete"]);
    assert_filled(&mut cluster.connect(1), KEYS);

    // These would hold the entire write budget until they time out.
    let value = "v".repeat(500_000);
    let mut doomed = Vec::from_iter((0..12).map(|_| cluster.session(0)));
    for (key, session) in doomed.iter_mut().enumerate() {
        session.expect(&[("CONSISTENCY WRITE all", "OK")]);
        session.send(&format!("SET large{key} {value}")).unwrap();
    }
    let mut session = cluster.session(0);
    session.wait_for("STRLEN large0", "500000");
    session.expect(&[(&format!("SET other {}", &value[..2_000]), "OK")]);
    let errors = session.ask("INFO errorstats");
    assert!(!errors.contains("TIMEOUT"), "it waited for the others: {errors}");

    kill(&mut cluster, &[3]);
    let second = dir.path().join("second").display().to_string();
    let address = cluster.address(0).to_string();
    let error = refused(&["backup", &second, "--timeout", "1", "--connect", &address]);
    assert!(error.contains("need a majority of these"), "{error}");
}
