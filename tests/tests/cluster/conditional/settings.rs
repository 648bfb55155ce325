//! Values of `--gc-grace` under which conditional writes are unsafe, and therefore refused.

use tests::{cluster::Cluster, rings::wait_until_ready, session::Session};

const REFUSAL: &str = "ERR …--gc-grace…";

fn wait_for_state(session: &mut Session, state: &str) {
    session.wait_for("INFO cluster", &format!("…\nconditional_writes:{state}\r…"));
}

/// Asserts that the conditional commands are refused, and that DEL is a plain write, which leaves a tombstone.
fn assert_refused(session: &mut Session) {
    wait_for_state(session, "unavailable");
    session.wait_for("SET k 1", "OK");
    for command in ["INCR k", "SET k 2 XX", "EXPIRE k 0", "GETDEL k"] {
        session.expect(&[(command, REFUSAL)]);
    }
    session.expect(&[(r#"EVAL "return redis.call('INCR', KEYS[1])" 1 k"#, REFUSAL)]);
    session.pipeline("MULTI\nINCR k\nEXEC");
    session.expect(&[("GET k", "1"), ("DEL k absent", "1")]);
    session.wait_for("INFO", "…\nrecords:2\r…");
}

#[test]
fn short_gc_grace_refuses_conditional_commands_with_the_reason() {
    let slow = ["--gc-grace", "60s", "--request-timeout", "10s"];
    for args in [&["--gc-grace", "59s"][..], &slow] {
        assert_refused(&mut Cluster::start(1, args).session(0));
    }
    for grace in ["0", "60s"] {
        let cluster = Cluster::start(1, &["--gc-grace", grace]);
        let mut session = cluster.session(0);
        wait_for_state(&mut session, "enabled");
        session.expect(&[("INCR k", "1"), ("INCR k", "2"), ("DEL k", "1"), ("INCR k", "1")]);
    }
}

#[test]
fn differing_gc_grace_refuses_conditional_commands_until_members_agree() {
    let mut cluster = Cluster::start_with_data(3, &["--gc-grace", "1h"]);
    let restart_n3 = |cluster: &mut Cluster, grace| {
        cluster.nodes[2].kill();
        cluster.start_with(&["--gc-grace", grace]);
        cluster.nodes[2] = cluster.process(2);
        wait_until_ready(&mut cluster.nodes[2]);
    };
    restart_n3(&mut cluster, "2h");
    for node in 0..3 {
        assert_refused(&mut cluster.session(node));
    }
    restart_n3(&mut cluster, "1h");
    for node in 0..3 {
        wait_for_state(&mut cluster.session(node), "enabled");
    }
    for node in 0..3 {
        cluster.session(node).wait_for("INCRBY k 0", "0");
    }
}
