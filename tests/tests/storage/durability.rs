//! Durability: acknowledged writes survive crashes, and corrupt data is never served.

use std::{
    fs,
    path::{Path, PathBuf},
    thread,
    time::Duration,
};

use redis::Commands as _;
use rustix::process::Signal;
use serde_json::Value;
use tests::{
    cluster::{Cluster, connect, consecutive_ports, local},
    damage::{damage, last_written, middle, segments},
    kills::{Written, missing, restart_nodes, write_and_kill},
    process::{Process, eventually, orrery, refused},
    rings::{ask, assert_filled, fill, info_field, ring, wait_for_members, wait_until_ready},
    rolling::{Trial, restart_all},
};

/// Longer than the two seconds during which a node that started without data still steps down if a peer reports that it
/// lost some.
const STEP_DOWN_WINDOW: Duration = Duration::from_secs(3);

#[test]
fn acknowledged_writes_survive_killing_all_nodes() {
    let mut cluster = Cluster::start_with_data(3, &[]);
    let mut keys = Written::keys(6);
    for round in 0..4 {
        let count =
            write_and_kill(&mut cluster, &mut keys, Duration::from_millis(200 + 50 * round));
        assert!(count > 0, "nothing was written in round {round}");
        restart_nodes(&mut cluster);
        assert_eq!(missing(&cluster, &keys), [""; 0], "in round {round}");
    }
    // The members keep their ids, so no slot moved.
    wait_for_members(&cluster, 0, &["n1", "n2", "n3"]);
    assert!(cluster.nodes[0].log().contains("restarting as the same member node=n1"));
}

#[test]
fn rolling_restart_of_durable_members_moves_no_slot() {
    let mut cluster = Cluster::start_with_data(5, &[]);
    let trial = Trial { rounds: 5, writers: 3, records: 5_000, timeout_s: 120 };
    let mut failed = Vec::new();
    let outcome = restart_all(&mut cluster, trial, |round, _, message| {
        failed.extend(message.map(|message| format!("round {round}: {message}")));
    });
    assert_eq!((outcome.lost, outcome.wedged, outcome.moved), (0, 0, 0), "{failed:?}");
    assert!(outcome.acknowledged > 0);
    // A starting node accepts connections before it serves.
    let expected = ["BUSY", "LOADING", "TIMEOUT"];
    assert!(outcome.refused.keys().all(|code| expected.contains(&code.as_str())), "{outcome:?}");
}

#[test]
fn restarted_member_catches_up_on_missed_writes() {
    let mut cluster = Cluster::start_with_data(3, &[]);
    fill(&cluster, 0, 500);
    cluster.nodes[2].signal(Signal::TERM);
    assert!(cluster.nodes[2].wait().success());
    fill(&cluster, 0, 1_500);
    let restarted = cluster.process(2);
    cluster.nodes[2] = restarted;
    assert_eq!(wait_until_ready(&mut cluster.nodes[2]), "n3");
    assert_filled(&mut cluster.connect(2), 1_500);
    wait_for_members(&cluster, 2, &["n1", "n2", "n3"]);
}

#[test]
fn directory_of_an_earlier_cluster_is_rejected_and_kept() {
    let mut cluster = Cluster::start_with_data(3, &[]);
    fill(&cluster, 0, 300);
    let stop = |node: &mut Process| {
        node.signal(Signal::TERM);
        assert!(node.wait().success());
    };
    cluster.nodes.iter_mut().for_each(stop);
    let data = cluster.data(0);
    let aside = data.with_extension("aside");
    fs::rename(&data, &aside).unwrap();
    for node in 1..3 {
        fs::remove_dir_all(cluster.data(node)).unwrap();
    }
    restart_nodes(&mut cluster);
    fill(&cluster, 0, 5);
    thread::sleep(STEP_DOWN_WINDOW);
    stop(&mut cluster.nodes[0]);
    fs::remove_dir_all(&data).unwrap();
    fs::rename(&aside, &data).unwrap();
    let mut old_member = cluster.process(0);
    assert_eq!(old_member.wait().code(), Some(1));
    let log = old_member.log();
    assert!(
        log.contains("peers know another process as n1: this data directory belongs to"),
        "{log}"
    );
    let (code, found, _) = orrery(&["check", &data.display().to_string(), "--json"]);
    let found: Value = serde_json::from_str(&found).unwrap();
    assert_eq!((code, &found["values"]), (Some(0), &300.into()), "{found}");
    // The members of the new cluster lose nothing.
    for node in 1..3 {
        assert_filled(&mut cluster.connect(node), 5);
    }
}

/// Forms a new cluster at the same addresses, with these flags. Then stops its third member, and puts back the directory that
/// this node had before.
fn form_again_and_restore_the_third(cluster: &mut Cluster, flags: &[&str]) {
    fill(cluster, 0, 300);
    for node in &mut cluster.nodes {
        node.signal(Signal::TERM);
        assert!(node.wait().success());
    }
    let old = cluster.data(2).with_extension("old");
    fs::rename(cluster.data(2), &old).unwrap();
    for node in 0..2 {
        fs::remove_dir_all(cluster.data(node)).unwrap();
    }

    cluster.start_with(flags);
    cluster.nodes = (0..3).map(|node| cluster.process(node)).collect();
    for node in &mut cluster.nodes {
        wait_until_ready(node);
    }
    fill(cluster, 0, 50);

    cluster.nodes[2].kill();
    fs::remove_dir_all(cluster.data(2)).unwrap();
    fs::rename(old, cluster.data(2)).unwrap();
}

#[test]
fn member_with_old_data_does_not_stop_a_cluster_that_was_formed_again() {
    let mut cluster = Cluster::start_with_data(3, &[]);
    form_again_and_restore_the_third(&mut cluster, &[]);
    thread::sleep(STEP_DOWN_WINDOW);

    assert_eq!(cluster.process(2).wait().code(), Some(1));
    for node in 0..2 {
        assert_filled(&mut cluster.connect(node), 50);
    }

    // A new member that restarts does not exit either.
    cluster.nodes[0].kill();
    cluster.nodes[0] = cluster.process(0);
    assert_eq!(wait_until_ready(&mut cluster.nodes[0]), "n1");

    fs::rename(cluster.data(2), cluster.data(2).with_extension("aside")).unwrap();
    cluster.nodes[2] = cluster.process(2);
    wait_until_ready(&mut cluster.nodes[2]);
    for node in 0..3 {
        assert_filled(&mut cluster.connect(node), 50);
    }
}

#[test]
fn new_cluster_name_rejects_an_old_directory_at_once() {
    let mut cluster = Cluster::start_with_data(3, &["--cluster-name", "first"]);
    form_again_and_restore_the_third(&mut cluster, &["--cluster-name", "second"]);

    cluster.start_with(&["--cluster-name", "first"]);
    let old_member = cluster.process(2);
    old_member.logs("rejected by the peer: the nodes belong to different clusters");
    for node in 0..2 {
        assert_filled(&mut cluster.connect(node), 50);
    }
}

/// The two new nodes are a majority of their initial list, and could bootstrap a second cluster.
#[test]
fn bootstrap_fails_if_a_peer_belongs_to_another_cluster() {
    let cluster = Cluster::start_with_data(1, &[]);
    fill(&cluster, 0, 20);
    for node in 1..3 {
        let mut second = cluster.process_of(0..3, node);
        assert_eq!(second.wait().code(), Some(1));
        let message = format!(
            "join that cluster, start this process with --join {}",
            cluster.peer_address(0)
        );
        assert!(second.log().contains(&message), "{}", second.log());
    }
    assert_filled(&mut cluster.connect(0), 20);
    // The advice in the log works.
    let mut second = cluster.joiner(1, 0);
    wait_until_ready(&mut second);
}

/// A node that started empty must not discard the writes that it has acknowledged since.
#[test]
fn node_rejected_by_all_peers_keeps_its_acknowledged_writes() {
    let mut cluster = Cluster::start_with_data(3, &[]);
    // Give every member data, because an empty member would step down.
    let mut client = cluster.connect(0);
    redis::cmd("CONSISTENCY").arg(&["WRITE", "ALL"]).exec(&mut client).unwrap();
    redis::cmd("SET").arg(&["on all", "v"]).exec(&mut client).unwrap();
    let aside = |node: u16| cluster.data(node).with_extension("aside");
    let asides: Vec<_> = (0..3).map(aside).collect();
    cluster.nodes.iter_mut().for_each(Process::kill);
    for node in 0..3 {
        fs::rename(cluster.data(node), &asides[usize::from(node)]).unwrap();
    }
    // Restart as if the disks were not mounted.
    cluster.nodes = (0..3).map(|node| cluster.process(node)).collect();
    for node in cluster.nodes.iter_mut() {
        drop(wait_until_ready(node));
    }
    fill(&cluster, 0, 500);
    thread::sleep(STEP_DOWN_WINDOW);
    for node in 1..3 {
        cluster.nodes[usize::from(node)].kill();
        fs::remove_dir_all(cluster.data(node)).unwrap();
        fs::rename(&asides[usize::from(node)], cluster.data(node)).unwrap();
    }
    for node in 1..3 {
        cluster.nodes[usize::from(node)] = cluster.process(node);
    }
    assert_eq!(cluster.nodes[0].wait().code(), Some(1));
    let log = cluster.nodes[0].log();
    assert!(log.contains("Its records were kept"), "{log}");
    let directory = cluster.data(0).display().to_string();
    let report: Value = serde_json::from_str(&orrery(&["check", &directory, "--json"]).1).unwrap();
    assert_eq!(report["values"], 500);
}

/// The node must not try forever to rejoin via members that have left.
#[test]
fn accept_loss_restarts_a_corrupt_last_member() {
    let mut cluster = Cluster::start_with_data(2, &[]);
    fill(&cluster, 0, 3_000);
    ask(&cluster, 0, &["leave", "n2"]);
    assert_eq!(cluster.nodes[1].wait().code(), Some(0));
    cluster.nodes[0].kill();
    damage(&cluster.data(0));
    cluster.start_with(&["--accept-loss"]);
    cluster.nodes[0] = cluster.process(0);
    assert_eq!(wait_until_ready(&mut cluster.nodes[0]), "n1");
    let found: usize = info_field(&cluster, 0, "live_records").parse().unwrap();
    assert!((1..3_000).contains(&found), "{found} of 3000 can be read");
}

/// The next join attempt must not start empty and remove the only copy.
#[test]
fn salvaged_records_survive_a_cancelled_join() {
    let mut cluster = Cluster::start_with_data(3, &["--replication", "1"]);
    fill(&cluster, 0, 3_000);
    let keys = |cluster: &Cluster, node: u16| -> usize {
        info_field(cluster, node, "live_records").parse().unwrap()
    };
    let others = keys(&cluster, 0) + keys(&cluster, 1);
    cluster.nodes[2].kill();
    damage(&cluster.data(2));
    cluster.start_with(&["--replication", "1", "--accept-loss"]);
    let mut joiner = cluster.process(2);
    eventually("a joint ring", || ring(0, &cluster).filter(|ring| ring["joint"] == true));
    ask(&cluster, 0, &["cancel"]);
    assert_eq!(joiner.wait().code(), Some(1), "{}", joiner.log());
    let mut joiner = cluster.process(2);
    eventually("a joint ring", || ring(0, &cluster).filter(|ring| ring["joint"] == true));
    ask(&cluster, 0, &["evict", "n3", "--accept-loss"]);
    wait_until_ready(&mut joiner);
    eventually("the salvaged records are served", || {
        let all: usize = (0..3).map(|node| keys(&cluster, node)).sum();
        (all > others).then_some(())
    });
}

#[test]
fn check_reports_that_the_member_has_left() {
    let mut cluster = Cluster::start_with_data(2, &[]);
    let check_output =
        |cluster: &Cluster| orrery(&["check", &cluster.data(1).display().to_string()]).1;
    // `check` rejects a running node's directory, where a write in progress would look corrupt.
    let message = refused(&["check", &cluster.data(1).display().to_string()]);
    assert!(message.contains(" is in use by a running node"), "{message}");
    cluster.nodes[1].kill();
    assert!(check_output(&cluster).contains(", a member at epoch "));
    let mut restarted = cluster.process(1);
    wait_until_ready(&mut restarted);
    cluster.nodes[1] = restarted;
    ask(&cluster, 0, &["leave", "n2"]);
    assert_eq!(cluster.nodes[1].wait().code(), Some(0));
    let text = check_output(&cluster);
    assert!(text.contains(", removed at epoch "), "{text}");
}

#[test]
fn evicted_member_hands_over_sole_copies_after_a_crash() {
    let mut cluster = Cluster::start_with_data(3, &["--replication", "1"]);
    fill(&cluster, 0, 20_000);
    let evict_args = ["evict", "n3", "--force", "--no-wait"];
    ask(&cluster, 0, &evict_args);
    cluster.nodes[2].logs("no longer a member node=n3");
    cluster.nodes[2].kill();
    let mut restarted = cluster.process(2);
    assert_eq!(wait_until_ready(&mut restarted), "n4");
    let log = restarted.log();
    assert!(log.contains("restarting as a former member; handing over its records"), "{log}");
    wait_for_members(&cluster, 0, &["n1", "n2", "n4"]);
    assert_filled(&mut cluster.connect(0), 20_000);
}

#[test]
fn single_node_keeps_its_records_at_every_durability_level() {
    let data = tempfile::tempdir().unwrap();
    let data = data.path().join("not/there/yet").display().to_string();
    let port = consecutive_ports(1);
    let client = local(port).to_string();
    let peer = local(port + 10_000).to_string();
    let args = ["serve", "--client", &client, "--peer", &peer, "--data", &data, "--durability"];
    for (round, level) in ["always", "interval", "none", "always"].into_iter().enumerate() {
        let args: Vec<String> =
            [&args[..], &[level]].concat().iter().map(ToString::to_string).collect();
        let mut node = Process::start("n1", &args);
        assert_eq!(wait_until_ready(&mut node), "n1");
        let mut connection = connect(local(port));
        for before in 0..round {
            let found: String = connection.get(format!("round {before}")).unwrap();
            assert_eq!(found, "");
        }
        connection.set::<_, _, ()>(format!("round {round}"), "").unwrap();
        let info: String = redis::cmd("INFO").arg("persistence").query(&mut connection).unwrap();
        assert!(info.contains(&format!("\r\ndurability:{level}\r\n")), "{info}");
        node.signal(Signal::TERM);
        assert!(node.wait().success());
        assert!(node.log().contains("journal closed"));
    }
}

#[test]
fn single_node_refuses_the_options_of_another_cluster() {
    let data = tempfile::tempdir().unwrap();
    let path = data.path().display().to_string();
    let port = consecutive_ports(1);
    let client = local(port).to_string();
    let peer = local(port + 10_000).to_string();
    let start = |extra_args: &[&str]| {
        let args = ["serve", "--client", &client, "--peer", &peer, "--data", &path];
        let args: Vec<String> = args.iter().chain(extra_args).map(ToString::to_string).collect();
        Process::start("n1", &args)
    };
    let mut node = start(&[]);
    assert_eq!(wait_until_ready(&mut node), "n1");
    connect(local(port)).set::<_, _, ()>("key", "value").unwrap();
    node.kill();
    // The leftover of a process that was killed while rejoining as a new member.
    fs::create_dir(data.path().join("member-0002")).unwrap();
    let (code, found, message) = orrery(&["check", &path, "--json"]);
    let found: Value = serde_json::from_str(&found).unwrap();
    assert_eq!((code, &found["values"]), (Some(0), &1.into()), "{found}{message}");

    let other = local(port + 10_001).to_string();
    for flags in [["--initial-cluster", &format!("{peer},{other}")], ["--join", &other]] {
        let mut node = start(&flags);
        assert_eq!(node.wait().code(), Some(1));
        node.logs("it holds a cluster of this node alone");
    }
    let mut node = start(&[]);
    assert_eq!(wait_until_ready(&mut node), "n1");
    assert_eq!(connect(local(port)).get::<_, String>("key").unwrap(), "value");
}

#[test]
fn unusable_or_foreign_directories_are_rejected_and_left_unchanged() {
    let mut cluster = Cluster::start_with_data(2, &[]);
    let first = cluster.data(0);
    let second = cluster.data(1);
    let port = consecutive_ports(1);
    let client = local(port).to_string();
    let peer = local(port + 10_000).to_string();
    let start = |data: &Path| {
        let data = data.display().to_string();
        refused(&["serve", "--client", &client, "--peer", &peer, "--data", &data])
    };
    let message = start(&first);
    assert!(message.contains("another process is using the data directory"), "{message}");
    let other = tempfile::tempdir().unwrap();
    let file = other.path().join("file");
    fs::write(&file, "mine").unwrap();
    // Not even root can create a directory in `/sys`.
    for bad in [&file, &file.join("below"), Path::new("/sys/orrery")] {
        let message = start(bad);
        let named = format!("cannot use data directory {}: ", bad.display());
        assert!(message.contains(&named), "{message}");
        assert!(message.contains("choose another directory with --data"), "{message}");
        assert_eq!(message.lines().count(), 1, "{message}");
    }
    assert_eq!(fs::read(&file).unwrap(), b"mine");
    let message = start(other.path());
    assert!(
        message.contains("is not empty, and is not a data directory: it contains file"),
        "{message}"
    );
    assert_eq!(fs::read_dir(other.path()).unwrap().count(), 1, "nothing was changed");
    // Swap two nodes' directories: each journal identifies its member.
    for node in &mut cluster.nodes {
        node.signal(Signal::TERM);
        assert!(node.wait().success());
    }
    let aside = other.path().join("aside");
    for (from, to) in [(&first, &aside), (&second, &first), (&aside, &second)] {
        fs::rename(from, to).unwrap();
    }
    let mut swapped = cluster.process(0);
    swapped.logs("peer address has changed node=n2");
    swapped.kill();
    for (from, to) in [(&first, &aside), (&second, &first), (&aside, &second)] {
        fs::rename(from, to).unwrap();
    }
    // A newer format version.
    let newer = other.path().join("newer");
    let directory = newer.join("member-0001");
    fs::create_dir_all(&directory).unwrap();
    fs::write(newer.join("lock"), "").unwrap();
    let head = kv::journal::format::SegmentHead { version: 9, folder: 1, segment: 1 };
    fs::write(directory.join("segment-00000001"), kv::journal::format::segment_head(head)).unwrap();
    let message = start(&newer);
    assert!(message.contains("has format version 9"), "{message}");
    cluster.nodes = (0..2).map(|node| cluster.process(node)).collect();
    for node in cluster.nodes.iter_mut() {
        drop(wait_until_ready(node));
    }
}

#[test]
fn check_verifies_a_directory_without_changing_it() {
    let mut cluster = Cluster::start_with_data(1, &[]);
    fill(&cluster, 0, 3_000);
    cluster.nodes[0].kill();
    let data = cluster.data(0);
    let data_path = data.display().to_string();
    let contents =
        || -> Vec<Vec<u8>> { segments(&data).iter().map(|path| fs::read(path).unwrap()).collect() };
    let before = contents();
    let (code, text, message) = orrery(&["check", &data_path]);
    assert_eq!(code, Some(0), "{text}{message}");
    assert!(text.contains("  3000 records (3000 values); "), "{text}");
    assert!(text.ends_with("intact: all acknowledged writes are present\n"), "{text}");
    let mark = data.join("member-0001/mark");
    fs::rename(&mark, data.join("aside")).unwrap();
    let (code, text, _) = orrery(&["check", &data_path]);
    assert_eq!(code, Some(0), "{text}");
    assert!(text.contains("no corruption found, but a lost tail"), "{text}");
    fs::rename(data.join("aside"), &mark).unwrap();
    let json =
        || -> Value { serde_json::from_str(&orrery(&["check", "--json", &data_path]).1).unwrap() };
    let report = json();
    assert_eq!((&report["records"], &report["member"]), (&3_000.into(), &"n1".into()));
    assert_eq!((&report["is_whole"], &report["damage"]), (&true.into(), &Value::Array(Vec::new())));
    assert!(before == contents());
    damage(&data);
    let before = contents();
    let (code, text, _) = orrery(&["check", &data_path]);
    assert_eq!(code, Some(1));
    assert!(text.contains("  corrupt: segment-00000001: "), "{text}");
    assert_eq!(json()["is_whole"], false);
    assert!(before == contents());
    let empty = tempfile::tempdir().unwrap();
    let file = tempfile::NamedTempFile::new().unwrap();
    let message = refused(&["check", &file.path().display().to_string()]);
    assert!(message.contains("is a file; expected the directory"), "{message}");
    let message = refused(&["check", &empty.path().display().to_string()]);
    assert!(message.contains("is not a data directory"), "{message}");
}

#[test]
fn compaction_bounds_the_journal_under_overwrites() {
    let mut cluster = Cluster::start_with_data(1, &["--durability", "none"]);
    let mut connection = cluster.connect(0);
    let value = |round: u32| format!("{round:0200}");
    // About 60 MB of writes, of which 24 kB are live at the end.
    let rounds = 250;
    for round in 1..=rounds {
        let mut pipe = redis::pipe();
        for n in 0..1_000 {
            pipe.set(format!("key {}", n % 100), value(round)).ignore();
        }
        pipe.query::<()>(&mut connection).unwrap();
    }
    let data = cluster.data(0);
    eventually("a compacted journal", || {
        // The server may remove a segment concurrently.
        let length = |path: &PathBuf| fs::metadata(path).map_or(0, |file| file.len());
        let bytes: u64 = segments(&data).iter().map(length).sum();
        (bytes <= 6 * 4 * 1024 * 1024).then_some(())
    });
    cluster.nodes[0].signal(Signal::TERM);
    assert!(cluster.nodes[0].wait().success());
    restart_nodes(&mut cluster);
    let mut connection = cluster.connect(0);
    for n in 0..100 {
        let found: String = connection.get(format!("key {n}")).unwrap();
        assert_eq!(found, value(rounds), "key {n}");
    }
}

#[test]
fn corrupt_member_rejoins_with_a_new_id_and_intact_data() {
    let mut cluster = Cluster::start_with_data(3, &[]);
    fill(&cluster, 0, 3_000);
    cluster.nodes[2].kill();
    damage(&cluster.data(2));
    let restarted = cluster.process(2);
    cluster.nodes[2] = restarted;
    assert_eq!(wait_until_ready(&mut cluster.nodes[2]), "n4");
    let log = cluster.nodes[2].log();
    assert!(
        log.contains("acknowledged data is corrupt or missing in 1 place: segment-00000001:"),
        "{log}"
    );
    assert!(log.contains("journal is corrupt; rejoining as a new member node=n3"), "{log}");
    wait_for_members(&cluster, 0, &["n1", "n2", "n4"]);
    assert_filled(&mut cluster.connect(2), 3_000);
    // The new id persists across restarts.
    cluster.nodes[2].kill();
    let restarted = cluster.process(2);
    cluster.nodes[2] = restarted;
    assert_eq!(wait_until_ready(&mut cluster.nodes[2]), "n4");
    assert_filled(&mut cluster.connect(2), 3_000);
}

#[test]
fn corruption_of_the_only_copy_requires_accept_loss() {
    let mut cluster = Cluster::start_with_data(1, &[]);
    fill(&cluster, 0, 3_000);
    cluster.nodes[0].kill();
    let data = cluster.data(0);
    damage(&data);
    let before: Vec<Vec<u8>> = segments(&data).iter().map(|path| fs::read(path).unwrap()).collect();
    let mut restarted = cluster.process(0);
    assert_eq!(restarted.wait().code(), Some(1));
    let log = restarted.log();
    assert!(log.contains("n1 is the only replica of 16384 of 16384 slots"), "{log}");
    assert!(log.contains("start with --accept-loss to continue with the "), "{log}");
    let after: Vec<Vec<u8>> = segments(&data).iter().map(|path| fs::read(path).unwrap()).collect();
    assert!(before == after, "nothing was changed");
    let client = cluster.address(0).to_string();
    let peer = cluster.peer_address(0).to_string();
    let data = data.display().to_string();
    let args = ["serve", "--client", &client, "--peer", &peer, "--data", &data, "--accept-loss"];
    let mut restarted = Process::start("n1", &args.map(String::from));
    assert_eq!(wait_until_ready(&mut restarted), "n1");
    let mut connection = cluster.connect(0);
    let found: usize = redis::cmd("DBSIZE").query(&mut connection).unwrap();
    assert!((1..3_000).contains(&found), "{found} of 3000 can be read");
}

/// The node must not serve without the segment's writes, and `check` must not report the directory as intact.
#[test]
fn journal_without_its_last_segment_is_not_served() {
    let mut cluster = Cluster::start_with_data(1, &[]);
    fill(&cluster, 0, 60_000);
    cluster.nodes[0].signal(Signal::TERM);
    assert!(cluster.nodes[0].wait().success());
    let data = cluster.data(0);
    let last = last_written(&data);
    fs::remove_file(&last).unwrap();
    let (code, text, _) = orrery(&["check", &data.display().to_string()]);
    assert_eq!(code, Some(1));
    assert!(text.contains(" are missing, near segment-"), "{text}");
    let mut restarted = cluster.process(0);
    assert_eq!(restarted.wait().code(), Some(1));
    assert!(
        restarted.log().contains("n1 is the only replica of 16384 of 16384 slots"),
        "{}",
        restarted.log()
    );
}

#[test]
fn truncated_journal_is_reported_and_left_unchanged() {
    let mut cluster = Cluster::start_with_data(1, &[]);
    fill(&cluster, 0, 3_000);
    cluster.nodes[0].kill();
    let data = cluster.data(0);
    let (segment, middle) = middle(&data);
    fs::OpenOptions::new().write(true).open(&segment).unwrap().set_len(middle as u64).unwrap();
    let contents =
        || -> Vec<Vec<u8>> { segments(&data).iter().map(|path| fs::read(path).unwrap()).collect() };
    let before = contents();
    let mut restarted = cluster.process(0);
    assert_eq!(restarted.wait().code(), Some(1));
    let log = restarted.log();
    assert!(log.contains(&format!("segment-00000001 was truncated at byte {middle}")), "{log}");
    assert!(
        log.contains("nothing was changed; restore a copy of the directory, or start with"),
        "{log}"
    );
    assert!(before == contents());
}

/// The directory must not be mistaken for that of an unfinished join, and removed.
#[test]
fn later_members_journal_without_its_first_segments_is_kept() {
    let mut cluster = Cluster::start_with_data(1, &[]);
    fill(&cluster, 0, 3_000);
    cluster.nodes[0].kill();
    let data = cluster.data(0);
    let later = data.join("member-0002");
    fs::rename(data.join("member-0001"), &later).unwrap();
    for name in ["segment-00000001", "segment-00000002"] {
        fs::remove_file(later.join(name)).unwrap();
    }
    let mut restarted = cluster.process(0);
    assert_eq!(restarted.wait().code(), Some(1));
    let log = restarted.log();
    assert!(log.contains("Start with an empty data directory and --join"), "{log}");
    assert!(later.join("mark").exists());
}
