//! Clients that race for one key through three nodes.

use tests::{
    cluster::{Cluster, PATIENT},
    process::{Process, eventually},
    rings::fill,
};

use super::{assert_each_once, number, with_clients};

const CLIENTS: u16 = 6;
const KEYS: usize = 100;

/// Has every client run a command on the keys `k0`, `k1`, …, and asserts that exactly one wins each key.
fn assert_one_winner(cluster: &Cluster, level: &str, command: &str, defeat: &str) {
    let replies = with_clients(cluster, CLIENTS, |_, session| {
        session.expect(&[(&format!("CONSISTENCY WRITE {level}"), "OK")]);
        let run = |key| session.ask(&command.replace("KEY", &format!("k{key}")));
        (0..KEYS).map(run).collect::<Vec<_>>()
    });
    for key in 0..KEYS {
        let replies: Vec<&String> = replies.iter().map(|replies| &replies[key]).collect();
        let winners = replies.iter().filter(|reply| **reply != defeat).count();
        assert_eq!(winners, 1, "{command} on k{key} at {level}: {replies:?}");
    }
}

#[test]
fn concurrent_deletes_of_one_key_count_once() {
    let cluster = Cluster::start(3, &PATIENT);
    for level in ["quorum", "all", "linearizable"] {
        fill(&cluster, 0, KEYS);
        assert_one_winner(&cluster, level, "DEL KEY", "0");
    }
}

#[test]
fn lock_and_token_go_to_one_client_even_at_level_one() {
    let cluster = Cluster::start(3, &PATIENT);
    assert_one_winner(&cluster, "one", "SET KEY held NX EX 1000", "nil");
    assert_one_winner(&cluster, "one", "SET KEY token IFEQ held", "nil");
    assert_one_winner(&cluster, "one", "GETDEL KEY", "nil");
}

#[test]
fn delete_at_all_reaches_every_replica_and_skips_absent_keys() {
    let cluster = Cluster::start(3, &PATIENT);
    let mut sessions = [0, 1, 2].map(|node| cluster.session(node));
    for session in &mut sessions {
        session.expect(&[("CONSISTENCY READ one WRITE all", "OK")]);
    }
    for round in 0..200 {
        sessions[round % 3].expect(&[("SET k v", "OK"), ("DEL k absent", "1")]);
        for session in sessions.iter_mut() {
            session.expect(&[("GET k", "nil")]);
        }
    }
    sessions[0].expect(&[("INFO", "…\nrecords:1\r…")]);
}

#[test]
fn pipelined_commands_on_one_key_run_in_the_order_sent() {
    // More than fit in one batch.
    const RUN: usize = 600;
    let cluster = Cluster::start(3, &PATIENT);
    let increments = "INCR k\n".repeat(RUN);
    let lines =
        format!("SET k 0\n{increments}GET k\nSET k 7\nINCR k\nDEL k\nINCR k\nUNLINK k\nGET k");
    let counted: Vec<String> = (1..=RUN).map(|count| count.to_string()).collect();
    let expected = format!("OK {} {RUN} OK 8 1 1 1 nil", counted.join(" "));
    for node in 0..3 {
        assert_eq!(cluster.session(node).pipeline(&lines).join(" "), expected);
    }
}

#[test]
fn counter_outlasts_the_steps_of_one_timestamp() {
    // A version has 4,095 steps, and each of these increments takes one.
    const COUNT: u64 = 4_200;
    // The last steps are spread over twice the request timeout, so a longer one slows the test down.
    let cluster = Cluster::start(2, &["--request-timeout", "3s"]);
    let mut session = cluster.session(0);
    session.expect(&[("SET k 0", "OK")]);
    for count in 1..=COUNT {
        assert_eq!(session.ask("INCR k"), count.to_string());
    }
    cluster.session(1).expect(&[("GET k", &COUNT.to_string()), ("SET k 0", "OK"), ("INCR k", "1")]);
}

#[test]
fn watch_sees_every_kind_of_write_through_another_node() {
    let cluster = Cluster::start(3, &PATIENT);
    let mut watcher = cluster.session(0);
    let mut writer = cluster.session(1);
    let script = r#"EVAL "return redis.call('INCR', KEYS[1])" 1 k"#;
    for write in ["SET k 1", "INCR k", script, "EXPIRE k 1000", "DEL k", "SETNX k 1", "UNLINK k"] {
        watcher.expect(&[("WATCH k", "OK"), ("MULTI", "OK"), ("SET k lost", "QUEUED")]);
        writer.ask(write);
        assert_eq!(watcher.ask("EXEC"), "nil", "after {write}");
        assert_ne!(writer.ask("GET k"), "lost", "after {write}");
    }
    let replies = watcher.pipeline("WATCH k\nMULTI\nSET k kept\nEXEC");
    assert_eq!(replies, ["OK", "OK", "QUEUED", "[OK]"]);
    writer.expect(&[("GET k", "kept")]);
}

#[test]
fn watched_key_that_expires_aborts_the_block() {
    let cluster = Cluster::start(3, &PATIENT);
    let mut session = cluster.session(0);
    // On a busy machine the key may expire before WATCH, which makes an attempt inconclusive.
    eventually("a watch of a live key", || {
        let replies = session.pipeline("UNWATCH\nSET k v PX 300\nWATCH k\nGET k");
        (replies[3] == "v").then_some(())
    });
    for node in 0..3 {
        cluster.session(node).wait_for("GET k", "nil");
    }
    session.expect(&[("MULTI", "OK"), ("SET k w", "QUEUED"), ("EXEC", "nil"), ("GET k", "nil")]);
}

#[test]
fn watch_and_exec_loops_lose_no_update() {
    const EACH: u64 = 15;
    let cluster = Cluster::start(3, &PATIENT);
    cluster.session(0).expect(&[("CONSISTENCY WRITE all", "OK"), ("SET k 0", "OK")]);
    let answers = with_clients(&cluster, CLIENTS, |client, session| {
        // At any level, a GET after WATCH must not return a record older than the watched one.
        let level = if client < 3 { "quorum" } else { "one" };
        session.expect(&[(&format!("CONSISTENCY READ {level}"), "OK")]);
        let mut attempt = || {
            let next = number(&session.pipeline("WATCH k\nGET k")[1]) + 1;
            match session.pipeline(&format!("MULTI\nSET k {next}\nEXEC"))[2].as_str() {
                "[OK]" => Some(next),
                "nil" => None,
                other => panic!("EXEC: {other}"),
            }
        };
        (0..EACH).map(|_| eventually("a commit", &mut attempt)).collect()
    });
    let total = EACH * u64::from(CLIENTS);
    assert_each_once(answers, total);
    cluster.session(2).expect(&[("GET k", &total.to_string())]);
}

#[test]
fn no_client_sees_the_middle_of_a_block() {
    const EACH: u64 = 40;
    let cluster = Cluster::start(3, &PATIENT);
    let answers = with_clients(&cluster, CLIENTS, |_, session| {
        let block = |_| {
            let replies = session.pipeline("MULTI\nINCR k\nINCR k\nEXEC\nGET k");
            let (first, second) = replies[3].trim_matches(['[', ']']).split_once(", ").unwrap();
            assert_eq!((number(first) + 1, number(&replies[4]) % 2), (number(second), 0));
            number(second) / 2
        };
        (0..EACH).map(block).collect()
    });
    assert_each_once(answers, EACH * u64::from(CLIENTS));
}

#[test]
fn increment_without_a_majority_times_out_and_counts_once_at_most() {
    let mut cluster = Cluster::start_with_data(3, &["--evict-after", "0"]);
    cluster.session(0).wait_for("SET k 10", "OK");
    cluster.nodes[1..].iter_mut().for_each(Process::kill);
    let mut session = cluster.session(0);
    session.expect(&[
        ("CONSISTENCY READ one WRITE one", "OK"),
        ("INCR k", "TIMEOUT …may have been applied, once at most; settle the outcome with GETEX before you retry: on this connection, or on another after a wait (8 s by default)"),
        ("GET k", "10"),
    ]);
    cluster.nodes[1] = cluster.process(1);
    session.wait_for("INCRBY k 0", "1…");
    let value = session.ask("INCRBY k 0");
    assert!(value == "10" || value == "11", "{value}");
}
