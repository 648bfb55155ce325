//! Membership changes while real processes serve clients.

use std::{
    io::{Read as _, Write as _},
    net::TcpListener,
};

use kv::wire::{Join, Purpose};
use redis::{Commands as _, Connection};
use rustix::process::Signal;
use tests::{
    cluster::{Cluster, connect, consecutive_ports, local, stream},
    load::{Load, under_load},
    mock_peer,
    process::{Process, eventually, orrery},
    rings::{ask, assert_filled, fill, members, ring, wait_for_members, wait_until_ready},
};

fn error_reply(connection: &mut Connection, words: &[&str]) -> String {
    let mut command = redis::cmd(words[0]);
    for word in &words[1..] {
        command.arg(*word);
    }
    command.query::<redis::Value>(connection).unwrap_err().to_string()
}

#[test]
fn join_under_load_streams_all_keys_and_becomes_active() {
    let cluster = Cluster::start(3, &[]);
    fill(&cluster, 0, 3_000);
    let load = Load::new(&cluster, &[0, 1, 2]);
    let mut joiner = None;
    under_load(&cluster, &load, &[3, 0], || {
        let mut fourth = cluster.joiner(3, 0);
        assert_eq!(wait_until_ready(&mut fourth), "n4");
        wait_for_members(&cluster, 3, &["n1", "n2", "n3", "n4"]);
        load.joined(3);
        load.wait_for_operations(100);
        joiner = Some(fourth);
    });
    let ring = ring(3, &cluster).unwrap();
    assert!(members(&ring).iter().all(|(_, state)| state == "Active"), "{ring}");
    assert_filled(&mut cluster.connect(3), 3_000);
    let table = ask(&cluster, 1, &["ring"]);
    assert!(table.contains("n4"), "{table}");
    assert!(table.contains("Active"), "{table}");
}

#[test]
fn leave_under_load_hands_over_all_keys_and_exits_0() {
    let mut cluster = Cluster::start(4, &[]);
    fill(&cluster, 0, 3_000);
    let load = Load::new(&cluster, &[0, 1, 2, 3]);
    under_load(&cluster, &load, &[0, 1, 2], || {
        load.leaves(3);
        let out = ask(&cluster, 1, &["leave", "n4"]);
        assert!(out.contains("n4"), "{out}");
        wait_for_members(&cluster, 0, &["n1", "n2", "n3"]);
    });
    assert_eq!(cluster.nodes[3].wait().code(), Some(0));
    assert!(
        cluster.nodes[3].log().contains("left the cluster node=n4"),
        "{}",
        cluster.nodes[3].log()
    );
    assert_filled(&mut cluster.connect(2), 3_000);
}

#[test]
fn replacing_every_node_under_load_loses_no_write() {
    const OLD: u16 = 5;
    let mut cluster = Cluster::start(OLD, &[]);
    fill(&cluster, 0, 2_000);
    let mut old = std::mem::take(&mut cluster.nodes);
    let mut new = Vec::new();
    let load = Load::new(&cluster, &[0, 1, 2, 3, 4]);
    let last: Vec<u16> = (OLD..2 * OLD).collect();
    under_load(&cluster, &load, &last, || {
        for (index, process) in (0..OLD).zip(&mut old) {
            let mut joiner = cluster.joiner(OLD + index, index);
            assert_eq!(wait_until_ready(&mut joiner), format!("n{}", OLD + index + 1));
            new.push(joiner);
            load.joined(OLD + index);
            load.wait_for_operations(100);
            load.leaves(index);
            ask(&cluster, OLD + index, &["leave", &format!("n{}", index + 1)]);
            assert_eq!(process.wait().code(), Some(0));
            load.wait_for_operations(100);
        }
    });
    wait_for_members(&cluster, OLD, &["n6", "n7", "n8", "n9", "n10"]);
    assert_filled(&mut cluster.connect(OLD), 2_000);
}

#[test]
fn restarted_in_memory_node_rejoins_as_a_new_member() {
    let mut cluster = Cluster::start(3, &[]);
    fill(&cluster, 0, 1_000);
    cluster.nodes[2].kill();
    let mut restarted = cluster.process(2);
    assert_eq!(wait_until_ready(&mut restarted), "n4");
    restarted.logs("the member id belongs to another process");
    restarted.logs("rejoining as a new member");
    for node in 0..3 {
        wait_for_members(&cluster, node, &["n1", "n2", "n4"]);
    }
    assert_filled(&mut cluster.connect(2), 1_000);
    // The same, restarted with `--join`.
    restarted.kill();
    let mut restarted = cluster.joiner(2, 0);
    assert_eq!(wait_until_ready(&mut restarted), "n5");
    wait_for_members(&cluster, 0, &["n1", "n2", "n5"]);
}

#[test]
fn evicted_live_node_rejoins() {
    let cluster = Cluster::start(4, &[]);
    fill(&cluster, 0, 1_000);
    ask(&cluster, 0, &["evict", "n4", "--force", "--no-wait"]);
    wait_for_members(&cluster, 0, &["n1", "n2", "n3", "n5"]);
    cluster.nodes[3].logs("evicted; rejoining as a new member node=n4");
    eventually("the node serves again", || {
        cluster.nodes[3].log().contains("serving clients node=n5").then_some(())
    });
    assert_filled(&mut cluster.connect(3), 1_000);
}

#[test]
fn node_evicted_while_paused_rejoins() {
    let cluster = Cluster::start(4, &[]);
    fill(&cluster, 0, 1_000);
    cluster.nodes[3].signal(Signal::STOP);
    // Needs `--force`: the failure detector reports the node alive for a few more seconds.
    ask(&cluster, 0, &["evict", "n4", "--force"]);
    wait_for_members(&cluster, 1, &["n1", "n2", "n3"]);
    assert_filled(&mut cluster.connect(1), 1_000);
    cluster.nodes[3].signal(Signal::CONT);
    wait_for_members(&cluster, 3, &["n1", "n2", "n3", "n5"]);
    cluster.nodes[3].logs("serving clients node=n5");
    assert_filled(&mut cluster.connect(3), 1_000);
}

#[test]
fn cancel_aborts_a_stalled_join() {
    let cluster = Cluster::start(3, &[]);
    fill(&cluster, 0, 1_000);
    // A listener that never responds.
    let silent_listener = TcpListener::bind("127.0.0.1:0").unwrap();
    let address = silent_listener.local_addr().unwrap().to_string();
    let join = |address, instance| {
        let client = "127.0.0.1:1".into();
        mock_peer::greeting(Purpose::Join(Join { cluster: None, address, client, instance }))
    };
    let bytes = join(address, 7);
    let mut link = stream(cluster.peer_address(0));
    link.write_all(&bytes).unwrap();
    eventually("a joint ring", || ring(1, &cluster).filter(|ring| ring["joint"] == true));
    // The cluster keeps serving meanwhile.
    assert_filled(&mut cluster.connect(1), 1_000);
    assert!(ask(&cluster, 1, &["ring"]).contains("Joining"));
    ask(&cluster, 2, &["cancel"]);
    wait_for_members(&cluster, 0, &["n1", "n2", "n3"]);
    let () = cluster.connect(0).set("after", 1).unwrap();
    // A joiner with an unreachable address is rejected outright.
    drop(silent_listener);
    let unreachable = local(consecutive_ports(1)).to_string();
    let bytes = join(unreachable, 8);
    let mut link = stream(cluster.peer_address(0));
    link.write_all(&bytes).unwrap();
    cluster.nodes[0].logs("may not join");
    cluster.nodes[0]
        .logs("must be an address at which the other members can reach the joining node");
}

#[test]
fn invalid_membership_commands_are_rejected_with_advice() {
    let cluster = Cluster::start(1, &[]);
    let client_address = cluster.address(0).to_string();
    let peer_address = cluster.peer_address(0).to_string();
    let mut connection = cluster.connect(0);
    let () = connection.set("a", "b").unwrap();
    let run = |words: &[&str]| {
        let (code, out, message) = orrery(&[words, &["--connect", &client_address]].concat());
        (code, out + &message)
    };
    for (words, reason) in [
        (&["leave", "n9"][..], "n9 is not a member of the ring"),
        (&["evict", "n1"], "n1 is the last member; to shut down the cluster, stop its process"),
        (&["leave"], "n1 is the last member"),
        (&["cancel"], "no membership change is in progress"),
        (&["evict", "n1", "--accept-loss"], "n1 received this command, so it is not lost"),
        (&["evict", "n7", "--accept-loss"], "n7 is not a member of the ring"),
        (&["join", "127.0.0.1:1"], "n1 holds 1 records"),
        (&["join", &client_address], "is n1 itself; give the peer address of another member"),
        (&["join", &peer_address], "is n1 itself"),
        (&["join", ""], "is not an address; expected host:port"),
    ] {
        let (code, text) = run(words);
        assert_eq!(code, Some(1), "{words:?}: {text}");
        assert!(text.contains(reason), "{words:?}: {text}");
    }
    assert_eq!(run(&["evict"]).0, Some(2));
    assert_eq!(run(&["leave", "x"]).0, Some(2));
    let message = error_reply(&mut connection, &["RING", "EVICT", "FORCE", "ACCEPT-LOSS"]);
    assert!(message.contains("wrong number of arguments"), "{message}");
    // Join via a client port, and later via an address with no listener.
    let free = consecutive_ports(1);
    let client = local(free).to_string();
    let peer = local(free + 10_000).to_string();
    let serve = ["serve", "--client", &client, "--peer", &peer, "--join"];
    let (code, _, message) = orrery(&[&serve[..], &[client_address.as_str()]].concat());
    assert_eq!(code, Some(1), "{message}");
    assert!(message.contains(&format!("{client_address} is not a peer port")), "{message}");
    let (code, _, message) =
        orrery(&[&serve[..], &[&peer_address, "--replication", "99"]].concat());
    assert_eq!(code, Some(1), "{message}");
    assert!(message.contains("--replication is 99, but the cluster"), "{message}");
    // Listen on the peer address of a live member.
    let taken = ["serve", "--client", &client, "--peer", &peer_address, "--join", &peer];
    let (code, _, message) = orrery(&taken);
    assert_eq!(code, Some(1), "{message}");
    assert!(message.contains(&format!("cannot listen for peers at {peer_address}")), "{message}");
    let unreachable = local(consecutive_ports(1)).to_string();
    let args: Vec<String> =
        [&serve[..], &[&unreachable]].concat().iter().map(|a| a.to_string()).collect();
    let mut joiner = Process::start("lonely", &args);
    joiner.logs(&format!("failed to join; retrying member={unreachable}"));
    // A waiting joiner accepts and closes reachability probes, which would otherwise fill its listen backlog.
    let mut bytes = Vec::new();
    stream(local(free + 10_000)).read_to_end(&mut bytes).unwrap();
    assert!(bytes.is_empty());
    assert!(!joiner.has_ended());
}

#[test]
fn join_command_moves_an_empty_node_or_leaves_it_serving() {
    let cluster = Cluster::start(2, &[]);
    fill(&cluster, 0, 500);
    let alone = Cluster::start(1, &[]);
    let client_address = alone.address(0).to_string();
    let (code, _, message) =
        orrery(&["join", &cluster.address(0).to_string(), "--connect", &client_address]);
    assert_eq!(code, Some(1), "{message}");
    assert!(message.contains("is not a peer port"), "{message}");
    eventually("the node keeps serving", || ring(0, &alone));
    ask(&alone, 0, &["join", &cluster.peer_address(1).to_string()]);
    wait_for_members(&cluster, 0, &["n1", "n2", "n3"]);
    assert_filled(&mut alone.connect(0), 500);
    let (code, _, message) =
        orrery(&["join", &cluster.peer_address(0).to_string(), "--connect", &client_address]);
    assert_eq!(code, Some(1));
    assert!(message.contains("is in a ring with 2 other members"), "{message}");
}

#[test]
fn accept_loss_forces_a_ring_after_losing_a_majority() {
    let mut cluster = Cluster::start(3, &[]);
    fill(&cluster, 0, 500);
    let refused = error_reply(&mut cluster.connect(2), &["RING", "EVICT", "n1", "ACCEPT-LOSS"]);
    assert!(refused.contains("--accept-loss is not needed"), "{refused}");
    let mut connection = cluster.connect(0);
    let () = redis::cmd("CONSISTENCY").arg(&["WRITE", "all"]).query(&mut connection).unwrap();
    let () = connection.set("everywhere", 1).unwrap();
    cluster.nodes[0].kill();
    cluster.nodes[1].kill();
    let message = cluster.connect(2).get::<_, String>("k1").unwrap_err();
    assert_eq!(message.code(), Some("TIMEOUT"));
    let output = ask(&cluster, 2, &["evict", "n1", "n2", "--accept-loss"]);
    assert!(output.contains("is lost"), "{output}");
    assert!(output.contains("Never start n1, n2 again"), "{output}");
    wait_for_members(&cluster, 2, &["n3"]);
    let mut connection = cluster.connect(2);
    assert_eq!(connection.get::<_, usize>("everywhere").unwrap(), 1);
    let () = connection.set("after", 1).unwrap();
    // New processes can join, even at the addresses of the lost members.
    let mut restarted = cluster.joiner(0, 2);
    assert_eq!(wait_until_ready(&mut restarted), "n4");
    wait_for_members(&cluster, 0, &["n3", "n4"]);
    assert_eq!(cluster.connect(0).get::<_, usize>("after").unwrap(), 1);
}

#[test]
fn single_node_cluster_migrates_to_another_process() {
    let mut cluster = Cluster::start(1, &[]);
    fill(&cluster, 0, 2_000);
    let mut second = cluster.joiner(1, 0);
    assert_eq!(wait_until_ready(&mut second), "n2");
    wait_for_members(&cluster, 1, &["n1", "n2"]);
    // Send the command to the leaving node itself.
    ask(&cluster, 0, &["leave"]);
    assert_eq!(cluster.nodes[0].wait().code(), Some(0));
    wait_for_members(&cluster, 1, &["n2"]);
    assert_filled(&mut cluster.connect(1), 2_000);
    let mut bare = stream(cluster.address(1));
    bare.write_all(b"PING\r\n").unwrap();
    let () = connect(cluster.address(1)).set("a", "b").unwrap();
}

#[test]
fn killed_node_is_evicted_automatically_without_data_loss() {
    let mut cluster = Cluster::start(4, &["--evict-after", "3"]);
    fill(&cluster, 0, 2_000);
    cluster.nodes[3].kill();
    // On a busy machine another node may have been evicted too, and rejoined under a new id.
    eventually("a final ring without n4", || {
        let ring = ring(0, &cluster)?;
        let is_member = members(&ring).iter().any(|(id, _)| id == "n4");
        (ring["joint"] == false && !is_member).then_some(())
    });
    for node in 0..3 {
        assert_filled(&mut cluster.connect(node), 2_000);
    }
    // The eviction is logged by a remaining member, so that an operator can find the cause later.
    let log_line = "member evicted; reassigning its slots";
    eventually("the eviction is logged", || {
        cluster.nodes[..3].iter().any(|node| node.log().contains(log_line)).then_some(())
    });
}

#[test]
fn leave_below_the_replication_factor_is_rejected_with_advice() {
    let cluster = Cluster::start(3, &[]);
    let client_address = cluster.address(0).to_string();
    let (code, _, message) = orrery(&["leave", "n3", "--connect", &client_address]);
    assert_eq!(code, Some(1));
    let expected =
        "only 2 members would remain, but the replication factor is 3; add a member first";
    assert!(message.contains(expected), "{message}");
    wait_for_members(&cluster, 0, &["n1", "n2", "n3"]);
}

#[test]
fn blocked_eviction_in_a_two_member_cluster_reports_the_remedy() {
    let mut cluster = Cluster::start(2, &[]);
    fill(&cluster, 0, 500);
    cluster.nodes[1].kill();
    let client_address = cluster.address(0).to_string();
    let (code, _, message) = orrery(&["put", "a", "b", "--connect", &client_address]);
    assert_eq!(code, Some(1));
    assert!(message.starts_with("error: UNAVAILABLE "), "{message}");
    let args = ["evict", "n2", "--connect", &client_address].map(String::from);
    let mut evict = Process::start("evict", &args);
    evict.logs("only 1 of 2 members are reachable, and changes need a majority");
    evict.logs("run orrery evict n2 --accept-loss at one member");
    assert!(!evict.has_ended());
    let (_, table, _) = orrery(&["ring", "--connect", &client_address]);
    assert!(table.contains("orrery evict n2 --accept-loss"), "{table}");
    let output = ask(&cluster, 0, &["evict", "n2", "--accept-loss"]);
    assert!(output.contains("its members: n1"), "{output}");
    assert!(output.contains("Data that only n2 held is lost"), "{output}");
    assert!(output.contains("Never start n2 again"), "{output}");
    // The pending `evict` command completes too.
    assert_eq!(evict.wait().code(), Some(0));
    wait_for_members(&cluster, 0, &["n1"]);
    assert_filled(&mut cluster.connect(0), 500);
    let (code, _, message) = orrery(&["put", "a", "b", "--connect", &client_address]);
    assert_eq!(code, Some(0), "{message}");
}

#[test]
fn leave_waits_for_a_join_in_progress() {
    let mut cluster = Cluster::start(5, &["--evict-after", "0"]);
    fill(&cluster, 0, 500);
    // Some slots have two of three replicas paused, so the join cannot finish.
    cluster.nodes[3].signal(Signal::STOP);
    cluster.nodes[4].signal(Signal::STOP);
    let mut joiner = cluster.joiner(5, 0);
    assert_eq!(wait_until_ready(&mut joiner), "n6");
    let client_address = cluster.address(1).to_string();
    let args = ["leave", "n1", "--connect", &client_address].map(String::from);
    let mut leave = Process::start("leave", &args);
    leave.logs("another change is in progress; n1 will leave after it");
    cluster.nodes[3].signal(Signal::CONT);
    cluster.nodes[4].signal(Signal::CONT);
    assert_eq!(leave.wait().code(), Some(0));
    assert_eq!(cluster.nodes[0].wait().code(), Some(0));
    wait_for_members(&cluster, 1, &["n2", "n3", "n4", "n5", "n6"]);
    assert_filled(&mut cluster.connect(5), 500);
}
