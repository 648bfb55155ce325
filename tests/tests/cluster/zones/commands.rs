//! `--zone`, `--weight`, `orrery rebalance` and `orrery limits`.

use std::{io::Write as _, net::TcpListener};

use kv::wire::{self, Welcome};
use rustix::process::Signal;
use serde_json::{Value, json};
use tests::{
    cluster::{Cluster, PATIENT},
    load::{Load, under_load},
    process::{Process, eventually, orrery, refused},
    rings::{ask, assert_filled, fill, ring, wait_for_members, wait_until_ready},
};

use super::{column, grow, join, start};

fn refusal(cluster: &Cluster, args: &[&str]) -> String {
    refused(&[args, &["--connect", &cluster.address(0).to_string()]].concat())
}

fn assert_exits(mut process: Process, reason: &str) {
    assert_eq!(process.wait().code(), Some(1));
    assert!(process.log().contains(reason), "{}", process.log());
}

/// Waits until a node knows the options of all members.
fn wait_until_connected(cluster: &Cluster) {
    let args =
        ["rebalance", "--configured", "--dry-run", "--connect", &cluster.address(0).to_string()];
    eventually("all members are connected", || (orrery(&args).0 == Some(0)).then_some(()));
}

/// Waits for the ring change that a new cluster makes by itself.
fn wait_for_client_addresses(cluster: &Cluster, node: u16) {
    eventually("client addresses", || {
        column(cluster, node, "client").iter().all(Value::is_string).then_some(())
    });
}

/// Starts `orrery rebalance` at n1, and waits until n1 has proposed it.
fn start_rebalance(cluster: &Cluster) -> Process {
    let args = ["rebalance", "--weight=n1=3", "--connect", &cluster.address(0).to_string()];
    let rebalance = Process::start("rebalance", &args.map(String::from));
    cluster.nodes[0].logs("operator requested a rebalance");
    rebalance
}

#[test]
fn initial_members_get_the_zones_and_weights_of_their_options() {
    let mut cluster = Cluster::start_with_data(1, &[]);
    cluster.nodes.clear();
    for (node, (zone, weight)) in (1..).zip([("a", "1"), (" A ", "3"), ("b", "1"), ("c", "1")]) {
        cluster.start_with(&["--zone", zone, "--weight", weight]);
        let process = cluster.process_of(1..5, node);
        cluster.nodes.push(process);
    }
    let table = ask(&cluster, 1, &["ring", "--wait"]);
    assert!(table.contains("may NOT survive the loss of a zone"), "{table}");
    assert!(table.contains("without zone a, too few members remain to change the ring"), "{table}");
    assert_eq!(column(&cluster, 1, "zone"), ["a", "a", "b", "c"]);
    assert_eq!(column(&cluster, 1, "entitled_slots"), [4_096, 12_288, 16_384, 16_384]);
    assert!(column(&cluster, 1, "slots")[0].as_u64().unwrap().abs_diff(4_096) < 410);
    cluster.session(1).expect(&[(
        "INFO node",
        "…\nzone:a\r\nweight:1\r\nzones:a b c\r\nsurvives_zone_loss:0\r…",
    )]);
}

#[test]
fn rebalance_assigns_zones_and_weights_under_load_as_its_dry_run_says() {
    let cluster = Cluster::start(6, &PATIENT);
    fill(&cluster, 0, 2_000);
    wait_until_connected(&cluster);
    let command =
        ["rebalance", "--zone=n1,n2=a", "--zone=n3,n4=b", "--zone=n5,n6=C", "--weight=n1=2"];
    let plan: Value =
        serde_json::from_str(&ask(&cluster, 0, &[&command[..], &["--dry-run", "--json"]].concat()))
            .unwrap();
    assert_eq!(plan["survives_zone_loss"], true, "{plan}");
    assert!(plan["bytes_moved"].as_u64() > Some(10_000), "{plan}");
    assert_eq!(column(&cluster, 0, "zone"), [(); 6].map(|()| Value::Null));
    let nodes = [0, 1, 2, 3, 4, 5];
    let load = Load::new(&cluster, &nodes);
    under_load(&cluster, &load, &nodes, || {
        load.wait_for_operations(100);
        assert!(ask(&cluster, 0, &command).contains("rebalanced: epoch"));
        load.wait_for_operations(100);
    });
    let planned = plan["members"].as_array().unwrap().iter().map(|member| member["slots"].clone());
    assert_eq!(column(&cluster, 0, "slots"), Vec::from_iter(planned));
    assert_eq!(column(&cluster, 0, "zone"), ["a", "a", "b", "b", "c", "c"]);
    assert_filled(&mut cluster.connect(5), 2_000);
    assert!(ask(&cluster, 0, &command).contains("nothing to do"));
}

#[test]
fn rebalance_that_loses_its_epoch_to_another_change_plans_again() {
    let cluster = Cluster::start(2, &[&PATIENT[..], &["--replication", "1"]].concat());
    wait_for_client_addresses(&cluster, 0);
    wait_until_connected(&cluster);

    // Nothing is decided while n2 is paused, and the later request takes the place of the rebalance.
    cluster.nodes[1].signal(Signal::STOP);
    let mut rebalance = start_rebalance(&cluster);
    cluster.session(0).expect(&[("RING LIMITS MAX-KEY 60", "OK")]);
    cluster.nodes[1].signal(Signal::CONT);

    assert_eq!(rebalance.wait().code(), Some(0));
    rebalance.logs("planning again");
    assert_eq!(column(&cluster, 0, "weight"), [3, 1]);
    assert_eq!(ring(0, &cluster).unwrap()["max_key"], 60);
}

#[test]
fn cancelled_rebalance_fails_and_is_not_requested_again() {
    let cluster = Cluster::start(3, &[&PATIENT[..], &["--replication", "1"]].concat());
    wait_for_client_addresses(&cluster, 0);
    wait_until_connected(&cluster);

    // A majority starts the rebalance, which cannot complete while n3 is paused.
    cluster.nodes[2].signal(Signal::STOP);
    let rebalance = start_rebalance(&cluster);
    eventually("a rebalance", || ring(0, &cluster).filter(|ring| ring["rebalancing"] == true));
    ask(&cluster, 0, &["cancel"]);
    cluster.nodes[2].signal(Signal::CONT);

    assert_exits(rebalance, "the rebalance was cancelled");
    assert_eq!(column(&cluster, 0, "weight"), [1, 1, 1]);
}

#[test]
fn bad_zones_and_weights_get_an_error_and_change_nothing() {
    let mut cluster = grow("ab", &[]);
    wait_for_client_addresses(&cluster, 0);
    let epoch = || ring(0, &cluster).unwrap()["epoch"].clone();
    let before = epoch();
    let long = "z".repeat(64);
    for (option, value, reason) in [
        ("--zone", " ", "the zone name is empty"),
        ("--zone", &long, "the limit is 63"),
        ("--zone", "<b>", "not '<'"),
        ("--weight", "0", "from 1 to 100"),
        ("--weight", "101", "from 1 to 100"),
    ] {
        for args in [["serve", option, value], ["rebalance", option, &format!("n1={value}")]] {
            let (code, _, error) = orrery(&args);
            assert_eq!(code, Some(2), "{args:?}: {error}");
            assert!(error.contains(reason), "{args:?}: {error}");
        }
        let command = format!("RING REBALANCE {} n1 \"{value}\"", &option[2..]);
        cluster.session(0).expect(&[(&command, &format!("ERR …{reason}…"))]);
    }
    assert!(refusal(&cluster, &["rebalance", "--zone=n9=a"]).contains("n9 is not a member"));
    assert!(
        refusal(&cluster, &["rebalance", "--zone=n1=a", "--zone=n1=b"]).contains("both a and b")
    );
    assert!(refusal(&cluster, &["evict", "--zone=x"]).contains("no member is in zone x"));
    assert_exits(
        start(&cluster, 2, &[]),
        "the cluster has zones (a, b), so this node needs --zone",
    );
    cluster.nodes[1].kill();
    assert_exits(
        start(&cluster, 1, &["--zone", "c"]),
        "--zone is c, but n2 is in zone b; nothing was changed",
    );
    cluster.nodes[1] = start(&cluster, 1, &["--zone", " B"]);
    assert_eq!(wait_until_ready(&mut cluster.nodes[1]), "n2");
    assert_eq!(ring(0, &cluster).unwrap()["epoch"], before);
}

#[test]
fn restart_with_a_zone_changes_nothing_until_a_rebalance() {
    let mut cluster = Cluster::start_with_data(2, &PATIENT);
    wait_for_client_addresses(&cluster, 1);
    cluster.nodes[1].kill();
    eventually("a refusal", || {
        refusal(&cluster, &["rebalance", "--configured"]).contains("n2").then_some(())
    });
    cluster.nodes[1] = start(&cluster, 1, &["--zone", "b"]);
    cluster.nodes[1].logs("`orrery rebalance --configured` applies --zone");
    eventually("a note", || {
        ask(&cluster, 0, &["ring"]).contains("the --zone of n2 is not in effect").then_some(())
    });
    assert!(refusal(&cluster, &["rebalance", "--configured"]).contains("name one for n1"));
    ask(&cluster, 0, &["rebalance", "--configured", "--zone", "n1=a"]);
    assert_eq!(column(&cluster, 0, "zone"), ["a", "b"]);
    // n1 has no --zone, and keeps the one that it was given when it rejoins.
    join(&mut cluster, &["--zone", "c"]);
    ask(&cluster, 1, &["evict", "n1", "--force", "--no-wait"]);
    wait_for_members(&cluster, 1, &["n2", "n3", "n4"]);
    assert_eq!(column(&cluster, 1, "zone"), ["b", "c", "a"]);
}

#[test]
fn members_that_are_too_small_alone_start_a_zone_together() {
    let mut cluster = grow("abab", &["--max-value", "64KiB"]);
    let mut session = cluster.session(0);
    let value = "v".repeat(10_000);
    for key in 0..400 {
        session.wait_for(&format!("SET key{key} {value}"), "OK");
    }
    let small = ["--zone", "c", "--max-memory", "3500000"];
    assert_exits(start(&cluster, 4, &small), "the first member of zone c would hold about");
    for _ in 0..3 {
        join(&mut cluster, &[&small[..], &["--interim-zone", "a"]].concat());
    }
    wait_until_connected(&cluster);
    let alone = ["rebalance", "--zone", "n5=c"];
    eventually("a refusal", || {
        ask(&cluster, 0, &[&alone[..], &["--dry-run", "--json"]].concat())
            .contains("n5 would hold")
            .then_some(())
    });
    assert!(refusal(&cluster, &alone).contains("but its --max-memory is 3.34 MiB"));
    assert!(
        ask(&cluster, 0, &["rebalance", "--configured"])
            .contains("survives the loss of any one zone")
    );
    assert_eq!(column(&cluster, 0, "zone")[4..], ["c"; 3]);
}

#[test]
fn removal_that_would_overfill_a_zone_is_refused_however_it_comes_about() {
    let mut cluster = grow("abca", &["--max-value", "64KiB"]);
    join(&mut cluster, &["--zone", "a", "--max-memory", "3500000"]);
    let mut session = cluster.session(1);
    let value = "v".repeat(10_000);
    for key in 0..400 {
        session.wait_for(&format!("SET key{key} {value}"), "OK");
    }
    let kill = |cluster: &mut Cluster, node: usize| {
        cluster.nodes[node].kill();
        eventually("a member is down", || {
            (column(cluster, 1, "seems")[node] == "down").then_some(())
        });
    };
    kill(&mut cluster, 0);
    kill(&mut cluster, 3);
    assert!(ask(&cluster, 1, &["ring"]).contains("zone a is down"));
    let n2 = cluster.address(1).to_string();
    let (_, _, warning) = orrery(&["rebalance", "--weight=n2=2", "--dry-run", "--connect", &n2]);
    assert!(warning.contains("are down: n1 n4"), "{warning}");
    // n4 would take half of n1's slots, so the change would end with its eviction too.
    assert!(refused(&["evict", "n1", "--connect", &n2]).contains("n5 would hold about"));
    std::fs::remove_dir_all(cluster.data(0)).unwrap();
    assert_exits(
        start(&cluster, 0, &["--zone", "b"]),
        "would replace n1 in another zone, so n5 would hold",
    );
    assert_eq!(column(&cluster, 1, "state"), ["Active"; 5]);
}

#[test]
fn limits_rise_for_open_connections_and_never_fall() {
    let options = [&PATIENT[..], &["--max-value", "300", "--max-client-memory", "2MiB"]].concat();
    let mut cluster = Cluster::start_with_data(3, &options);
    let id = ring(0, &cluster).unwrap()["cluster"].clone();
    let mut session = cluster.session(1);
    let key = "k".repeat(60);
    let value = "v".repeat(2_000);
    let too_long = "ERR …; `orrery limits` raises the limit";
    session.expect(&[(&format!("SET {key} v"), too_long), (&format!("SET k {value}"), too_long)]);
    session.wait_for("SETRANGE k 400 v", too_long);
    wait_until_connected(&cluster);
    assert!(
        refusal(&cluster, &["limits", "--max-value", "1MiB"])
            .contains("has --max-client-memory 2097152")
    );
    assert!(
        ask(&cluster, 0, &["limits", "--max-key=60", "--max-value=4KiB"])
            .contains("--max-value 4096")
    );
    session.wait_for(&format!("SET {key} {value}"), "OK");
    session.expect(&[
        (&format!("APPEND {key} {value}"), "4000"),
        (&format!("APPEND {key} {value}"), too_long),
    ]);
    assert!(
        refusal(&cluster, &["limits", "--max-key=59"])
            .contains("cannot be lowered, because stored keys")
    );
    // Members and joiners that still have the old options take the ring's limits.
    cluster.nodes[2].kill();
    cluster.nodes[2] = cluster.process(2);
    wait_until_ready(&mut cluster.nodes[2]);
    join(&mut cluster, &["--max-value", "300"]);
    for node in [2, 3] {
        cluster.session(node).wait_for(&format!("STRLEN {key}"), "4000");
        let ring = ring(node, &cluster).unwrap();
        assert_eq!(
            json!([ring["cluster"], ring["max_key"], ring["max_value"]]),
            json!([id, 60, 4_096])
        );
    }
}

#[test]
fn initial_zones_apply_although_every_member_restarted_before_the_last_one_came() {
    let mut cluster = Cluster::start_with_data(1, &[]);
    cluster.nodes.clear();
    let launch = |cluster: &mut Cluster, node: u16| {
        cluster.start_with(
            &[&PATIENT[..], &["--zone", ["a", "b", "a"][usize::from(node) - 1]]].concat(),
        );
        cluster.process_of(1..4, node)
    };

    // The third founder lets the others form the cluster, and is gone before it has reported its zone.
    let third = TcpListener::bind(cluster.peer_address(3)).unwrap();
    third.set_nonblocking(true).unwrap();
    let mut wait = Vec::new();
    wire::encode(&Welcome::Wait, &mut wait);
    cluster.nodes = vec![launch(&mut cluster, 1), launch(&mut cluster, 2)];
    let mut probes = Vec::new();
    eventually("a first ring", || {
        while let Ok((mut probe, _)) = third.accept() {
            // A probe that has timed out is repeated.
            let _ = probe.write_all(&wait);
            probes.push(probe);
        }
        ring(1, &cluster)
    });
    drop((third, probes));

    for node in [1, 2] {
        eventually("a second ring", || ring(node, &cluster).filter(|ring| ring["epoch"] != 1));
    }
    cluster.nodes.clear();
    cluster.nodes = vec![launch(&mut cluster, 1), launch(&mut cluster, 2)];

    for node in [1, 2] {
        let view = eventually("a ring", || ring(node, &cluster));
        assert_eq!(view["awaits_zones"], true);
    }
    let last = launch(&mut cluster, 3);
    cluster.nodes.push(last);
    ask(&cluster, 1, &["ring", "--wait", "--timeout", "60"]);
    assert_eq!(column(&cluster, 1, "zone"), ["a", "b", "a"]);
}

#[test]
fn replacement_with_a_weight_does_not_wait_for_the_member_that_it_replaces() {
    let mut cluster = Cluster::start_with_data(3, &PATIENT);
    cluster.nodes[2].kill();
    std::fs::remove_dir_all(cluster.data(2)).unwrap();
    // A restart makes the others forget which release n3 ran.
    for node in 0..2 {
        cluster.nodes[usize::from(node)].kill();
        cluster.nodes[usize::from(node)] = cluster.process(node);
    }

    cluster.nodes[2] = start(&cluster, 2, &["--weight", "2"]);

    wait_for_members(&cluster, 0, &["n1", "n2", "n4"]);
    assert_eq!(column(&cluster, 0, "weight"), [1, 1, 2]);
}
