//! The limits of MULTI blocks, and of the results of conditional commands.

use tests::{
    cluster::{Cluster, PATIENT},
    session::{Session, is_like},
};

const ABORTED: &str = "EXECABORT Transaction discarded because of previous errors.";
const ONE_KEY: &str = "ERR a transaction is atomic on one key only…";
const TOO_LONG: &str = "ERR string exceeds maximum allowed size (--max-value); nothing was done; `orrery limits` raises the limit";

fn start(nodes: u16, args: &[&str]) -> Cluster {
    Cluster::start(nodes, &[&PATIENT[..], args].concat())
}

/// Runs lines as a block. Returns the first reply that is not QUEUED, if any, and the reply to EXEC.
fn block(session: &mut Session, lines: &str) -> (String, String) {
    session.expect(&[("MULTI", "OK")]);
    let rejection = session.pipeline(lines).into_iter().find(|reply| reply != "QUEUED");
    (rejection.unwrap_or_default(), session.ask("EXEC"))
}

#[track_caller]
fn assert_rejected(session: &mut Session, lines: &str, error: &str) {
    let (rejection, outcome) = block(session, lines);
    assert!(is_like(&rejection, error), "{lines:.80}: {rejection}");
    assert_eq!(outcome, ABORTED, "{lines:.80}");
}

#[test]
fn second_key_aborts_the_block_and_names_the_flag() {
    let cluster = start(1, &[]);
    let mut session = cluster.session(0);
    for lines in ["SET a 1\nSET b 1", "INCR {t}a\nINCR {t}b", "MSET a 1 b 1", "INCR a\nMGET a b"] {
        assert_rejected(&mut session, lines, &format!("{ONE_KEY}--non-atomic-multi…"));
    }
    for command in ["KEYS *", "CONSISTENCY WRITE one", "EVAL 'return 1' 0", "RENAME a b"] {
        assert_rejected(&mut session, &format!("SET a 1\n{command}"), "ERR …");
    }
    session.expect(&[("DBSIZE", "0")]);
}

#[test]
fn non_atomic_multi_runs_several_keys_unless_one_is_watched() {
    let cluster = start(3, &["--non-atomic-multi"]);
    let mut session = cluster.session(0);
    let lines = "INCR a\nSET b x\nPING\nINCR b\nINCR a\nMSET c 1 a 5\nMGET a b c d\nDEL b c d\nEXISTS a b a";
    let replies =
        "[1, OK, PONG, ERR value is not an integer or out of range, 2, OK, [5, x, 1, nil], 2, 2]";
    assert_eq!(block(&mut session, lines), (String::new(), replies.into()));
    session.expect(&[("WATCH a", "OK")]);
    assert_rejected(&mut session, "INCR a\nINCR b", ONE_KEY);
    session.expect(&[("WATCH a b", "ERR …"), ("UNWATCH", "OK")]);
    cluster.session(1).expect(&[("MGET a b c", "[5, nil, nil]")]);
}

#[test]
fn non_atomic_multi_times_out_if_one_key_does() {
    let args = ["--non-atomic-multi", "--replication", "1", "--evict-after", "0"];
    let mut cluster = Cluster::start(2, &args);
    let mut session = cluster.session(0);
    let keys = (0..20).map(|key| format!("k{key}"));
    let is_local = |key: &String| {
        let before = session.ask("INFO keyspace");
        session.wait_for(&format!("SET {key} 0"), "OK");
        session.ask("INFO keyspace") != before
    };
    let (local, remote): (Vec<_>, Vec<_>) = keys.partition(is_local);
    cluster.nodes[1].kill();
    let lines = format!("INCR {0}\nINCR {1}\nINCR {0}\nGET {1}", local[0], remote[0]);
    let (_, replies) = block(&mut session, &lines);
    assert!(is_like(&replies, "TIMEOUT …"), "{replies}");
    session.expect(&[(&format!("GET {}", local[0]), "2")]);
}

#[test]
fn block_holds_10_000_commands_and_1_200_kib_of_values() {
    // Three nodes, because the limits exist to make a block fit in a message.
    let cluster = start(3, &["--max-value", "1048576"]);
    let mut session = cluster.session(0);
    assert_rejected(&mut session, &"INCR n\n".repeat(10_001), "ERR …");
    let (_, replies) = block(&mut session, &"INCR n\n".repeat(10_000));
    assert!(is_like(&replies, "[1, 2, …, 9999, 10000]"), "{replies:.200}");

    let set = |kib: usize| format!("SET k {}\n", "v".repeat(kib << 10));
    assert_rejected(&mut session, &(set(601) + &set(600)), "ERR …");
    session.expect(&[("EXISTS k", "0")]);
    assert_eq!(block(&mut session, &(set(175) + &set(1024) + "STRLEN k")).1, "[OK, OK, 1048576]");
    // The replies may be larger than a message.
    let value = "v".repeat(1 << 20);
    let (_, replies) = block(&mut session, "GET k\nGET k\nGETDEL k");
    assert!(replies == format!("[{value}, {value}, {value}]"), "{replies:.200}");
}

#[test]
fn block_is_no_larger_than_one_command_may_be() {
    // One command may have 2 MiB.
    let limits = ["--max-value", "1048576", "--max-client-memory", "16MiB", "--non-atomic-multi"];
    let cluster = start(1, &limits);
    let mut session = cluster.session(0);
    let lines: Vec<_> = (0..5).map(|key| format!("SET k{key} {}", "v".repeat(500 << 10))).collect();
    assert_rejected(&mut session, &lines.join("\n"), "ERR …");
    session.expect(&[("DBSIZE", "0")]);
    assert_eq!(block(&mut session, &lines[..3].join("\n")).1, "[OK, OK, OK]");
}

#[test]
fn result_over_max_value_is_rejected_and_changes_nothing() {
    for nodes in [1, 3] {
        start(nodes, &["--max-value", "4"]).session(0).expect(&[
            ("SET k 9999", "OK"),
            ("INCR k", TOO_LONG),
            ("DECRBY k 19999", TOO_LONG),
            ("INCRBYFLOAT k 0.5", TOO_LONG),
            ("APPEND k 0", TOO_LONG),
            ("SETRANGE k 3 00", TOO_LONG),
            ("SETRANGE absent 4 0", TOO_LONG),
            ("SETRANGE absent 9223372036854775807 0", TOO_LONG),
            ("GETSET k 12345", "ERR …"),
            ("SET k 12345 XX", "ERR …"),
            ("SETNX absent 12345", "ERR …"),
            (&format!("INCR {}", "k".repeat(51)), "ERR …"),
            ("MGET k absent", "[9999, nil]"),
            ("MULTI", "OK"),
            ("INCR k", "QUEUED"),
            ("DECR k", "QUEUED"),
            ("EXEC", &format!("[{TOO_LONG}, 9998]")),
            // The limit counts the characters of UTF-8, and the bytes of anything else.
            ("SET k ééé", "OK"),
            ("APPEND k é", "8"),
            ("APPEND k e", TOO_LONG),
            ("SETRANGE k 0 e", TOO_LONG),
            ("GET k", "éééé"),
        ]);
    }
}
