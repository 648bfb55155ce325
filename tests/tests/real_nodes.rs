//! The store's main promises on real processes, for plain `cargo test`. The programs beside this one test each in depth.

use redis::Commands as _;
use tests::{
    cluster::{Cluster, PATIENT},
    load::{Load, under_load},
    process::use_unoptimized_binary,
    rings::{ask, assert_filled, fill, wait_for_members, wait_until_ready},
};

fn start_three_nodes() -> Cluster {
    use_unoptimized_binary();
    Cluster::start(3, &PATIENT)
}

#[test]
fn any_node_serves_strings_within_the_limits() {
    let cluster = start_three_nodes();
    let mut reader = cluster.connect(1);

    for (key, value) in [(String::new(), String::new()), ("é".repeat(50), "é".repeat(200))] {
        ask(&cluster, 0, &["put", &key, &value]);
        assert_eq!(reader.get::<_, Option<String>>(&key).unwrap(), Some(value));
    }

    let error = reader.set::<_, _, ()>("k".repeat(51), "v").unwrap_err();
    assert!(error.to_string().contains("the limit is 50"), "{error}");
}

#[test]
fn quorum_survives_one_killed_node_and_level_one_survives_two() {
    let mut cluster = start_three_nodes();
    fill(&cluster, 2, 100);
    let mut client = cluster.connect(0);

    cluster.nodes[2].kill();
    assert_filled(&mut client, 100);
    let () = client.set("planet", "Jupiter").unwrap();

    cluster.nodes[1].kill();
    redis::cmd("CONSISTENCY").arg(&["READ", "one"]).exec(&mut client).unwrap();
    assert_eq!(client.get::<_, String>("planet").unwrap(), "Jupiter");
}

#[test]
fn join_and_leave_under_load_lose_no_write() {
    let mut cluster = start_three_nodes();
    fill(&cluster, 0, 100);

    let load = Load::new(&cluster, &[0, 1]);
    let mut joiner = None;
    under_load(&cluster, &load, &[0, 3], || {
        assert_eq!(wait_until_ready(joiner.insert(cluster.joiner(3, 0))), "n4");
        ask(&cluster, 0, &["leave", "n3"]);
        wait_for_members(&cluster, 0, &["n1", "n2", "n4"]);
    });

    assert_eq!(cluster.nodes[2].wait().code(), Some(0));
    assert_filled(&mut cluster.connect(3), 100);
}
