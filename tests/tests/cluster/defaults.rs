//! Without a flag, a reply is right or an error.

use std::{fs, io::Write as _};

use redis::Commands as _;
use tests::{
    cluster::{Cluster, ask},
    process::{eventually, refused},
    rings::{self, fill, ring, wait_until_ready},
};

#[test]
fn default_levels_are_linearizable() {
    let cluster = Cluster::start(1, &[]);
    let levels: Vec<String> = redis::cmd("CONSISTENCY").query(&mut cluster.connect(0)).unwrap();
    assert_eq!(levels, ["read", "linearizable", "write", "linearizable"]);
}

#[test]
fn dbsize_counts_the_keys_of_all_nodes() {
    let cluster = Cluster::start(3, &["--replication", "1"]);
    fill(&cluster, 0, 500);
    assert_eq!(ask(&cluster.stream(1), "DBSIZE\r\n"), [":500"]);
}

#[test]
fn pipelined_write_waits_for_a_conditional_command_on_another_key() {
    let cluster = Cluster::start(3, &[]);
    let mut writer = cluster.stream(0);
    let mut reader = cluster.connect(1);

    for round in 0..100 {
        let commands = format!("SET data{round} x NX\r\nSET ready{round} 1\r\n");
        writer.write_all(commands.as_bytes()).unwrap();

        let mut exists = |name| reader.exists::<_, bool>(format!("{name}{round}")).unwrap();
        assert!((0..100_000).any(|_| exists("ready")), "round {round} never ends");
        assert!(exists("data"), "round {round}");
    }
}

#[test]
fn node_whose_clock_is_ahead_reports_no_live_key_as_absent() {
    let mut cluster = Cluster::start_with_data(3, &[]);
    cluster.session(0).expect(&[("CONSISTENCY WRITE ALL", "OK"), ("SET lock held EX 1800", "OK")]);
    cluster.nodes[2].kill();
    cluster.start_with(&["--clock-offset-ms", "3600000"]);
    cluster.nodes[2] = cluster.process(2);
    wait_until_ready(&mut cluster.nodes[2]);

    let mut session = cluster.session(2);
    for level in ["linearizable", "one"] {
        session.expect(&[(&format!("CONSISTENCY READ {level}"), "OK")]);
        for command in ["GET lock", "EXISTS lock", "TTL lock"] {
            let reply = session.ask(command);
            assert!(reply.contains("CLOCK"), "{command} at {level}: {reply}");
        }
    }
    session.expect(&[("DBSIZE", "1")]);
}

#[test]
fn founders_without_their_data_wait_for_the_one_that_has_it() {
    let mut cluster = Cluster::start_with_data(3, &[]);
    cluster.session(0).expect(&[("SET order paid", "OK")]);
    for node in 0..3 {
        cluster.nodes[node].kill();
    }

    for node in 0..2 {
        fs::remove_dir_all(cluster.data(node)).unwrap();
        cluster.nodes[usize::from(node)] = cluster.process(node);
    }
    cluster.nodes[0].logs(&format!("founders=\"{}\"", cluster.peer_address(2)));
    let reply = cluster.session(0).ask("GET order");
    assert!(reply.contains("LOADING"), "{reply}");

    // The third knows other processes under their ids, so they still do not serve.
    cluster.nodes[2] = cluster.process(2);
    eventually("a request to join", || {
        cluster.nodes[0].log().contains("requesting to join").then_some(())
    });
    assert_eq!(cluster.nodes[0].printed("ready "), None);
}

#[test]
fn ring_wait_lets_no_rolling_restart_go_on_while_a_member_is_down() {
    let mut cluster = Cluster::start_with_data(3, &[]);
    cluster.nodes[2].kill();
    eventually("n3 is down", || {
        (ring(0, &cluster)?["members"][2]["seems"] == "down").then_some(())
    });

    let address = cluster.address(0).to_string();
    let error = refused(&["ring", "--wait", "--timeout", "1", "--connect", &address]);
    assert!(error.contains("no contact with n3"), "{error}");

    cluster.nodes[2] = cluster.process(2);
    rings::ask(&cluster, 0, &["ring", "--wait", "--timeout", "60"]);
}

#[test]
fn restart_with_settings_that_contradict_the_ring_fails() {
    let mut cluster = Cluster::start_with_data(1, &["--replication", "1"]);
    cluster.nodes[0].kill();

    for flags in [["--replication", "3"], ["--max-key", "60"]] {
        cluster.start_with(&flags);
        let mut node = cluster.process(0);
        assert_eq!(node.wait().code(), Some(1));
        node.logs(&format!("{} is {}, but the cluster", flags[0], flags[1]));
    }
}
