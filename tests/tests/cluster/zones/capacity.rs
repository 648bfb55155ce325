//! Ring changes of a cluster that uses much of its memory: each refusal, and that its advice works.

use std::{fs, thread};

use serde_json::Value;
use tests::{
    cluster::Cluster,
    http::fetch,
    process::{eventually, refused},
    rings::{ask, ring, wait_for_members, wait_until_ready},
};

use super::{column, form, join, kill, start};

const KEYS: usize = 4_800;
/// The data takes about 4.9 MiB, so each of two members of a zone is at 70% of this limit.
const LIMITED: [&str; 6] =
    ["--max-memory", "3584KiB", "--max-value", "1000", "--evict-after", "2s"];

fn filled(zones: &str, options: &[&str]) -> Cluster {
    let cluster = form(zones, &[options, &["--http", "127.0.0.1:0"]].concat());
    let value = "v".repeat(1_000);
    let mut session = cluster.session(0);
    session.expect(&[("CONSISTENCY WRITE all", "OK")]);

    for first in (0..KEYS).step_by(100) {
        let writes =
            Vec::from_iter((first..first + 100).map(|key| format!("SET key{key} {value}")));
        eventually("a batch of writes", || {
            session.pipeline(&writes.join("\n")).iter().all(|reply| reply == "OK").then_some(())
        });
    }
    wait_for_memory_reports(&cluster);
    cluster
}

/// Waits until every member knows how much memory each member uses. A forecast leaves out the writes since the last report.
fn wait_for_memory_reports(cluster: &Cluster) {
    let used = |node: u16| -> u64 {
        let info = cluster.session(node).ask("INFO memory");
        word_after(&info, "used_memory_dataset:").parse().unwrap()
    };

    for process in &cluster.nodes {
        eventually("current memory reports", || {
            let status = fetch(process.http_address(), "/status.json");
            let status: Value = serde_json::from_str(&status).unwrap();
            let is_current = |node: u16| {
                status["ring"]["members"][usize::from(node)]["vitals"]["dataset_bytes"]
                    == used(node)
            };
            (0..cluster.nodes.len() as u16).all(is_current).then_some(())
        });
    }
}

/// Asserts that the keys are there, and that no member refuses a write.
fn assert_serves(cluster: &Cluster) {
    let mut session = cluster.session(0);
    for key in (0..KEYS).step_by(50) {
        session.wait_for(&format!("STRLEN key{key}"), "1000");
        let reply = session.ask(&format!("SET small{key} v"));
        assert!(!reply.starts_with("OOM"), "{reply}");
    }
}

fn refusal(cluster: &Cluster, args: &[&str]) -> String {
    refused(&[args, &["--connect", &cluster.address(0).to_string()]].concat())
}

/// Returns the word that follows `prefix` in an error.
#[track_caller]
fn word_after<'a>(error: &'a str, prefix: &str) -> &'a str {
    let (_, rest) = error.split_once(prefix).unwrap_or_else(|| panic!("no {prefix:?} in {error}"));
    rest.split(|it: char| !it.is_alphanumeric()).next().unwrap()
}

fn with_zone(zone: &str) -> Vec<&str> {
    [&LIMITED[..], &["--zone", zone]].concat()
}

/// Starts the next node, which must be refused, and returns its log.
fn refused_join(cluster: &Cluster, node: u16, options: &[&str]) -> String {
    let mut process = start(cluster, node, options);
    assert_eq!(process.wait().code(), Some(1));
    process.log()
}

fn restart_with_limit(cluster: &mut Cluster, node: u16, limit: &str) {
    cluster.nodes[usize::from(node)].kill();
    cluster.nodes[usize::from(node)] = start(cluster, node, &["--max-memory", limit]);
    ask(cluster, node, &["ring", "--wait", "--timeout", "60"]);
}

#[test]
fn dead_member_waits_for_room_in_its_zone_and_a_lost_zone_is_replaced() {
    let mut cluster = filled("bbaacc", &LIMITED);
    kill(&mut cluster, &[3]);
    let reason =
        eventually("a reason", || Some(ring(0, &cluster)?["held_back"].as_str()?.to_string()));
    assert!(reason.contains("n3 would hold about"), "{reason}");
    assert!(refusal(&cluster, &["evict", "n4"]).contains("add members to zone a"));

    // A join elsewhere does not help, and one in its zone does.
    let mut elsewhere = start(&cluster, 6, &with_zone("b"));
    wait_until_ready(&mut elsewhere);
    cluster.nodes.push(elsewhere);
    wait_for_members(&cluster, 0, &["n1", "n2", "n3", "n4", "n5", "n6", "n7"]);
    let nearby = start(&cluster, 7, &with_zone("a"));
    cluster.nodes.push(nearby);
    wait_for_members(&cluster, 0, &["n1", "n2", "n3", "n5", "n6", "n7", "n8"]);
    assert_serves(&cluster);

    let slots = column(&cluster, 0, "slots");
    for node in [4, 5] {
        cluster.nodes[usize::from(node)].kill();
        fs::remove_dir_all(cluster.data(node)).unwrap();
    }
    let error = refused_join(&cluster, 4, &with_zone("a"));
    assert!(error.contains("start it with --zone c --weight 1, or at another address"), "{error}");

    cluster.nodes[4] = start(&cluster, 4, &[&with_zone("c")[..], &["--weight", "1"]].concat());
    wait_for_members(&cluster, 0, &["n1", "n2", "n3", "n6", "n7", "n8", "n9"]);
    cluster.nodes[5] = start(&cluster, 5, &LIMITED);
    wait_for_members(&cluster, 0, &["n1", "n2", "n3", "n7", "n8", "n9", "n10"]);
    assert_eq!(column(&cluster, 0, "slots")[5..], slots[3..5]);
    assert_serves(&cluster);
}

#[test]
fn hints_for_a_lost_zone_fail_neither_a_write_nor_its_replacement() {
    let mut cluster = filled("aabbcc", &LIMITED);
    kill(&mut cluster, &[4, 5]);
    let value = "w".repeat(1_000);
    let writes = Vec::from_iter((0..KEYS).map(|key| format!("SET key{key} {value}")));
    thread::scope(|scope| {
        for node in 0..4 {
            let mut session = cluster.session(node);
            let writes = &writes;
            scope.spawn(move || {
                for batch in writes.chunks(100) {
                    let replies = session.pipeline(&batch.join("\n"));
                    assert_eq!(replies.iter().find(|reply| reply.starts_with("OOM")), None);
                }
            });
        }
    });

    let error = refusal(&cluster, &["evict", "--zone", "c"]);
    assert!(
        error.contains("at the addresses of n5 n6, or add members to zone a and to"),
        "{error}"
    );
    fs::remove_dir_all(cluster.data(5)).unwrap();
    cluster.nodes[5] = start(&cluster, 5, &LIMITED);
    wait_for_members(&cluster, 0, &["n1", "n2", "n3", "n4", "n5", "n7"]);
}

#[test]
fn refused_leave_rebalance_and_join_fit_with_the_advised_limit() {
    let mut cluster = filled("aabbcc", &[&LIMITED[..4], &["--evict-after", "0"]].concat());

    let error = refusal(&cluster, &["rebalance", "--weight", "n3=4"]);
    assert!(error.contains("its --max-memory is 3.50 MiB"), "{error}");
    restart_with_limit(&mut cluster, 2, word_after(&error, "restart n3 with --max-memory "));
    ask(&cluster, 0, &["rebalance", "--weight", "n3=4"]);

    let error = refusal(&cluster, &["leave", "n6"]);
    restart_with_limit(&mut cluster, 4, word_after(&error, "restart n5 with --max-memory "));
    ask(&cluster, 0, &["leave", "n6"]);

    let error = refused_join(&cluster, 6, &["--zone", "a", "--max-memory", "1MiB"]);
    let limit = word_after(&error, "start it with --max-memory ");
    join(&mut cluster, &["--zone", "a", "--max-memory", limit]);
    assert_serves(&cluster);
}

#[test]
fn zone_of_small_nodes_starts_in_the_advised_zone_and_leaves_as_a_whole() {
    let mut cluster = filled("aabb", &["--max-value", "1000"]);
    let small = ["--zone", "c", "--max-memory", "4MiB"];
    let error = refused_join(&cluster, 4, &small);
    let interim = [&small[..], &["--interim-zone", word_after(&error, "--interim-zone ")]].concat();
    join(&mut cluster, &interim);
    join(&mut cluster, &interim);
    ask(&cluster, 0, &["rebalance", "--configured"]);

    cluster.nodes[5].kill();
    fs::remove_dir_all(cluster.data(5)).unwrap();
    cluster.nodes[5] = start(&cluster, 5, &interim);
    wait_for_members(&cluster, 0, &["n1", "n2", "n3", "n4", "n5", "n7"]);
    assert_eq!(column(&cluster, 0, "zone")[4..], ["c", "c"]);

    let error = refusal(&cluster, &["leave", "n5"]);
    assert!(error.contains("`orrery leave --zone c`"), "{error}");
    ask(&cluster, 0, &["leave", "--zone", "c"]);
    assert_eq!(column(&cluster, 0, "zone"), ["a", "a", "b", "b"]);
    assert_serves(&cluster);
}
