//! Scripts in a cluster: contention for their key, and the script cache.

use tests::{
    cluster::{Cluster, PATIENT},
    process::eventually,
    rings::wait_until_ready,
};

use super::{assert_each_once, is_transient, number, with_clients};

/// Increments with a plain read and a plain write, so only the script's atomicity protects the count.
const INCREMENT: &str =
    r#""local n = (redis.call('GET', KEYS[1]) or 0) + 1 redis.call('SET', KEYS[1], n) return n""#;
const NOSCRIPT: &str = "NOSCRIPT No matching script. Please use EVAL.";

#[test]
fn scripts_and_increments_on_a_hot_key_count_once_each() {
    const CLIENTS: u16 = 14;
    const EACH: u64 = 25;
    let cluster = Cluster::start(3, &PATIENT);
    let answers = with_clients(&cluster, CLIENTS, |client, session| {
        let command = if client < 2 { "INCR k".into() } else { format!("EVAL {INCREMENT} 1 k") };
        let mut attempt = || Some(session.ask(&command)).filter(|reply| !is_transient(reply));
        (0..EACH).map(|_| number(&eventually("an increment", &mut attempt))).collect()
    });
    let total = EACH * u64::from(CLIENTS);
    assert_each_once(answers, total);
    cluster.session(0).expect(&[("GET k", &total.to_string())]);
}

#[test]
fn failed_script_leaves_no_trace_in_the_scripts_beside_it() {
    const EACH: u64 = 25;
    let cluster = Cluster::start(3, &PATIENT);
    let failing = r#"EVAL "redis.call('INCRBY', KEYS[1], 1000) error('failed')" 1 k"#;
    let increment = format!("EVAL {INCREMENT} 1 k");
    let answers = with_clients(&cluster, 6, |_, session| {
        let mut attempt = || {
            let replies = session.pipeline(&format!("{failing}\n{increment}"));
            assert!(replies[0].contains("failed") || is_transient(&replies[0]), "{replies:?}");
            (!is_transient(&replies[1])).then(|| number(&replies[1]))
        };
        (0..EACH).map(|_| eventually("an increment", &mut attempt)).collect()
    });
    assert_each_once(answers, EACH * 6);
}

#[test]
fn script_loaded_at_one_node_runs_at_the_others_until_a_flush() {
    let cluster = Cluster::start(3, &PATIENT);
    let mut sessions = [0, 1, 2].map(|node| cluster.session(node));
    // A write at ALL shows that a node is connected to the others.
    for session in &mut sessions {
        session.expect(&[("CONSISTENCY WRITE all", "OK"), ("SET k 0", "OK")]);
    }
    let sha = sessions[0].ask(&format!("SCRIPT LOAD {INCREMENT}"));
    let call = format!("EVALSHA {sha} 1 k");
    let exists = format!("SCRIPT EXISTS {sha}");
    sessions[1].expect(&[(&exists, "[0]"), (&call, "1"), (&exists, "[1]")]);
    sessions[2].expect(&[(&call, "2"), (&format!("EVALSHA {} 0", "0".repeat(40)), NOSCRIPT)]);
    sessions[1].expect(&[("SCRIPT FLUSH", "OK"), (&call, NOSCRIPT)]);
    for session in &mut sessions {
        session.expect(&[(&exists, "[0]"), (&call, NOSCRIPT)]);
    }
    // EVAL fills the cache too.
    sessions[2].expect(&[(&format!("EVAL {INCREMENT} 1 k"), "3")]);
    sessions[0].expect(&[(&call, "4")]);
}

#[test]
fn restarted_node_fetches_a_script_although_a_member_is_down() {
    let mut cluster = Cluster::start_with_data(3, &PATIENT);
    let sha = cluster.session(0).ask(&format!("SCRIPT LOAD {INCREMENT}"));
    let call = format!("EVALSHA {sha} 1 k");
    cluster.session(1).wait_for(&call, "1");
    cluster.nodes[0].kill();
    cluster.nodes[0] = cluster.process(0);
    wait_until_ready(&mut cluster.nodes[0]);
    cluster.nodes[2].kill();
    let mut session = cluster.session(0);
    session.expect(&[(&format!("SCRIPT EXISTS {sha}"), "[0]"), ("GET k", "1"), (&call, "2")]);
    session.expect(&[("SCRIPT FLUSH", "OK"), (&call, NOSCRIPT)]);
}

#[test]
fn answered_conditional_command_settles_an_earlier_timeout() {
    let cluster = Cluster::start_with_data(3, &PATIENT);
    let mut session = cluster.session(0);
    let mut count = 0;
    session.expect(&[("SET k 0", "OK")]);
    for _ in 0..20 {
        // The increment is usually still in flight when its deadline passes.
        session.expect(&[("CLIENT DEADLINE 1", "OK")]);
        session.ask("INCR k");
        session.expect(&[("CLIENT DEADLINE 0", "OK")]);
        let settled = number(&session.ask("GETEX k"));
        assert!(settled == count || settled == count + 1, "{settled} after {count}");
        count = settled + 1;
        cluster.session(1).expect(&[(&format!("EVAL {INCREMENT} 1 k"), &count.to_string())]);
    }
}
