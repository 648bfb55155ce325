//! `--max-memory`.

use redis::Connection;
use tests::{
    cluster::{Cluster, PATIENT},
    process::{eventually, orrery},
};

use crate::{await_info, await_reply, field, reply};

const LIMIT: usize = 1 << 20;
const VALUE: usize = 10_000;
const LIMITED: [&str; 4] = ["--max-value", "10000", "--max-memory", "1048576"];

/// Writes keys `{tag}0`, `{tag}1` and so on until one is rejected, and returns how many were written.
fn fill(connection: &mut Connection, tag: &str) -> usize {
    let value = "v".repeat(VALUE);
    let is_rejected = |number: &usize| {
        reply(connection, &["SET", &format!("{{{tag}}}{number}"), &value])
            .starts_with("OOM command not allowed")
    };
    (0..10 * LIMIT / VALUE).find(is_rejected).expect("no write was rejected")
}

/// Fills the node with keys of the tag `a`, and then unlinks absent keys until that is rejected too.
fn fill_with_tombstones(connection: &mut Connection) {
    fill(connection, "a");
    let is_rejected = |round: &usize| {
        let keys: Vec<String> = (0..100).map(|key| format!("absent {round} {key}")).collect();
        let words: Vec<&str> =
            ["UNLINK"].into_iter().chain(keys.iter().map(String::as_str)).collect();
        reply(connection, &words).starts_with("OOM")
    };
    (0..1_000).find(is_rejected).expect("no delete was rejected");
}

fn dataset(connection: &mut Connection) -> usize {
    field(connection, &["INFO"], "used_memory_dataset").parse().unwrap()
}

#[test]
fn full_node_rejects_writes_and_serves_reads_deletes_and_restarts() {
    let mut cluster = Cluster::start_with_data(1, &LIMITED);
    let mut connection = cluster.connect(0);
    let written = fill(&mut connection, "a");
    assert!((LIMIT..LIMIT + 2 * VALUE).contains(&dataset(&mut connection)));
    assert_eq!(reply(&mut connection, &["GET", &format!("{{a}}{written}")]), "nil");
    assert_eq!(field(&mut connection, &["INFO"], "maxmemory"), "1048576");

    cluster.nodes[0].kill();
    cluster.nodes[0] = cluster.process(0);
    cluster.nodes[0].line("ready ").unwrap();
    let mut connection = cluster.connect(0);
    for write in ["SET k v", "SETEX k 9 v", "MSET k v l w", "RECORDS RESTORE k 1 n1 v"] {
        let answer = reply(&mut connection, &write.split(' ').collect::<Vec<_>>());
        assert!(answer.starts_with("OOM"), "{write}: {answer}");
    }
    assert_eq!(reply(&mut connection, &["GET", "{a}0"]).len(), VALUE);
    await_reply(&mut connection, &["PING"], "PONG");
    assert_eq!(reply(&mut connection, &["DEL", "absent"]), "0");
    assert_eq!(reply(&mut connection, &["DEL", "{a}0", "{a}1", "{a}2"]), "3");
    assert_eq!(reply(&mut connection, &["SET", "k", "v"]), "OK");
}

#[test]
fn full_node_rejects_only_conditional_commands_that_can_grow_a_value() {
    for nodes in [1, 3] {
        let cluster = Cluster::start(nodes, &[&LIMITED[..], &PATIENT].concat());
        let mut session = cluster.session(0);
        session.expect(&[("CONSISTENCY WRITE all", "OK"), ("MSET n 1 m 1 l 1", "OK")]);
        // At ALL, the replicas hold the same records, so they fill up together.
        let mut filler = cluster.connect(0);
        reply(&mut filler, &["CONSISTENCY", "WRITE", "all"]);
        fill(&mut filler, "a");
        let growing = "INCR n,DECRBY n 1,INCRBYFLOAT n 1,APPEND n 1,SETRANGE n 0 2,GETSET n 2,SETNX new 1,SET n 2 XX";
        for command in growing.split(',') {
            session.expect(&[(command, "OOM …")]);
        }
        session.expect(&[(r#"EVAL "return redis.call('INCR', KEYS[1])" 1 n"#, "OOM …")]);
        let block = session.pipeline("MULTI\nINCR n\nEXEC").concat();
        assert!(block.contains("OOM command not allowed"), "{block}");
        session.expect(&[
            ("MGET n new", "[1, nil]"),
            ("EXPIRE n 1000", "1"),
            ("PERSIST n", "1"),
            ("GETEX n EX 1000", "1"),
            ("GETDEL n", "1"),
            (r#"EVAL "return redis.call('GET', KEYS[1])" 1 m"#, "1"),
            (r#"EVAL "return redis.call('DEL', KEYS[1])" 1 m"#, "1"),
        ]);
        assert_eq!(session.pipeline("MULTI\nDEL l\nEXEC"), ["OK", "QUEUED", "[1]"]);
        session.expect(&[("DEL {a}0 {a}1 {a}2", "3")]);
        session.wait_for("INCR n", "1");
    }
}

#[test]
fn register_copies_of_renewed_values_do_not_fill_a_node() {
    let cluster = Cluster::start(2, &[&LIMITED[..], &PATIENT].concat());
    let mut connection = cluster.connect(0);
    let value = "v".repeat(VALUE);
    let keys = Vec::from_iter((0..LIMIT / VALUE * 2 / 3).map(|number| format!("session{number}")));
    for key in &keys {
        assert_eq!(reply(&mut connection, &["SET", key, &value]), "OK");
    }

    for key in &keys {
        assert_eq!(reply(&mut connection, &["EXPIRE", key, "3600"]), "1");
        assert_eq!(reply(&mut connection, &["SET", "login", "1"]), "OK");
    }
    assert_eq!(reply(&mut connection, &["INCR", "login"]), "2");

    // This takes the records to the limit, and the dataset more than an eighth above it.
    let mut mset = vec!["MSET".to_string()];
    for number in 0..LIMIT / VALUE / 3 {
        mset.extend([format!("new{number}"), value.clone()]);
    }
    assert_eq!(reply(&mut connection, &Vec::from_iter(mset.iter().map(String::as_str))), "OK");
}

#[test]
fn unlinks_of_absent_keys_stop_an_eighth_above_the_limit() {
    let cluster = Cluster::start(1, &LIMITED);
    let mut connection = cluster.connect(0);
    fill_with_tombstones(&mut connection);
    assert!((LIMIT + LIMIT / 8..LIMIT + LIMIT / 4).contains(&dataset(&mut connection)));
    let partial = reply(&mut connection, &["UNLINK", "{a}0", "absent"]);
    assert!(partial.starts_with("PARTIAL "), "{partial}");
    assert!(partial.ends_with("(OOM)"), "{partial}");
    assert_eq!(reply(&mut connection, &["GET", "{a}0"]), "nil");
    assert_eq!(reply(&mut connection, &["UNLINK", "{a}2", "{a}3"]), "2");
    // DEL writes nothing for an absent key, so it needs no room.
    assert_eq!(reply(&mut connection, &["DEL", "{a}1", "missing"]), "1");
}

#[test]
fn tombstone_cap_holds_for_unlinks_that_find_one_key() {
    const BATCHES: usize = 100;
    let cluster = Cluster::start(1, &[&LIMITED[..], &PATIENT].concat());
    let mut connection = cluster.connect(0);
    for batch in 0..BATCHES {
        assert_eq!(reply(&mut connection, &["SET", &format!("page:{batch}:0"), "v"]), "OK");
    }

    // A batch has more keys than may be in flight, so it is read in waves.
    let mut last_reply = String::new();
    for batch in 0..BATCHES {
        let keys: Vec<String> = (0..600).map(|key| format!("page:{batch}:{key}")).collect();
        let words: Vec<&str> =
            ["UNLINK"].into_iter().chain(keys.iter().map(String::as_str)).collect();
        last_reply = reply(&mut connection, &words);
    }

    assert!(last_reply.starts_with("PARTIAL "), "{last_reply}");
    assert_eq!(reply(&mut connection, &["DBSIZE"]), "0");
    let used = dataset(&mut connection);
    assert!(used < LIMIT + LIMIT / 4, "{used}");
}

#[test]
fn full_node_stores_no_record_for_conditional_commands_on_absent_keys() {
    let cluster = Cluster::start(1, &[&LIMITED[..], &PATIENT].concat());
    let mut connection = cluster.connect(0);
    fill_with_tombstones(&mut connection);
    let records = field(&mut connection, &["INFO"], "records");

    let mut session = cluster.session(0);
    session.expect(&[
        ("DEL a b", "0"),
        ("GETDEL c", "nil"),
        ("GETEX d PXAT 1", "nil"),
        ("EXPIRE e 0", "0"),
        ("PERSIST f", "0"),
        (r#"EVAL "return redis.call('UNLINK', KEYS[1])" 1 g"#, "0"),
        ("CONSISTENCY WRITE all", "OK"),
        ("DEL h", "0"),
    ]);
    assert_eq!(session.pipeline("MULTI\nUNLINK i\nEXEC"), ["OK", "QUEUED", "[0]"]);

    assert_eq!(field(&mut connection, &["INFO"], "records"), records);
}

#[test]
fn each_pipelined_delete_has_its_own_memory_check() {
    let cluster = Cluster::start(1, &LIMITED);
    let mut connection = cluster.connect(0);
    fill_with_tombstones(&mut connection);

    // Only UNLINK writes a tombstone for an absent key. At ALL, DEL has a second phase too.
    let mut session = cluster.session(0);
    session.expect(&[("CONSISTENCY WRITE all", "OK")]);
    let replies = session.pipeline("UNLINK a\nDEL b");
    assert!(replies[0].contains("OOM "), "{replies:?}");
    assert_eq!(replies[1], "0");

    let replies = session.pipeline("DEL c\nUNLINK d");
    assert_eq!(replies[0], "0");
    assert!(replies[1].contains("OOM "), "{replies:?}");
}

#[test]
fn coordinator_rejects_only_writes_whose_owner_is_full() {
    let cluster = Cluster::start(2, &[&LIMITED[..], &["--replication", "1"]].concat());
    let mut coordinator = cluster.connect(0);
    let mut owner = cluster.connect(1);
    let mut tag_of_n2 = |wanted: bool| {
        let is_wanted = |tag: &String| {
            let before = reply(&mut owner, &["INFO", "keyspace"]);
            await_reply(&mut coordinator, &["SET", &format!("{{{tag}}}{wanted}"), "v"], "OK");
            (reply(&mut owner, &["INFO", "keyspace"]) != before) == wanted
        };
        (0..100).map(|tag| tag.to_string()).find(is_wanted).unwrap()
    };
    let remote = tag_of_n2(true);
    let local = tag_of_n2(false);
    let written = fill(&mut coordinator, &remote);
    assert!(dataset(&mut coordinator) < VALUE);
    await_info(&mut coordinator, "peer_n2", "oom=1");
    assert_eq!(reply(&mut coordinator, &["SET", &format!("{{{local}}}"), "v"]), "OK");
    for number in 0..written {
        assert_eq!(reply(&mut coordinator, &["DEL", &format!("{{{remote}}}{number}")]), "1");
    }
    await_reply(&mut coordinator, &["SET", &format!("{{{remote}}}"), "v"], "OK");
}

#[test]
fn limit_has_a_default_and_rejects_a_number_in_another_unit() {
    let cluster = Cluster::start(1, &[]);
    assert_ne!(field(&mut cluster.connect(0), &["INFO"], "maxmemory"), "0");
    let (code, _, stderr) = orrery(&["serve", "--max-memory", "512"]);
    assert_eq!(code, Some(2), "{stderr}");
    assert!(stderr.contains("from 1MiB"), "{stderr}");
}

#[test]
fn short_commands_that_store_long_values_reach_the_limit() {
    let script = ["EVAL", "return redis.call('SETRANGE', KEYS[1], ARGV[1], ARGV[2])", "1"];
    for command in [&["SETRANGE"][..], &script] {
        let cluster = Cluster::start(
            1,
            &[&["--max-value", "1MiB", "--max-memory", "4MiB"][..], &PATIENT].concat(),
        );
        let mut pipeline = redis::pipe();
        for key in 0..50 {
            pipeline.cmd(command[0]).arg(&command[1..]).arg(key).arg(LIMIT - 1).arg("x");
        }
        let error = pipeline.exec(&mut cluster.connect(0)).unwrap_err();
        assert!(error.to_string().contains("OOM"), "{error}");
        // The connection's requests in flight may add 8 MiB.
        assert!(dataset(&mut cluster.connect(0)) < 13 * LIMIT, "{command:?}");
    }
}

#[test]
fn automatic_eviction_waits_until_the_survivors_have_memory() {
    let mut cluster = Cluster::start(4, &[&LIMITED[..], &["--evict-after", "3"]].concat());
    let write_all = |cluster: &Cluster, size| {
        let pairs: Vec<_> = (0..1_100).map(|key| (key, "v".repeat(size))).collect();
        for pairs in pairs.chunks(100) {
            let write = || redis::cmd("MSET").arg(pairs).exec(&mut cluster.connect(0)).ok();
            eventually("a write", write);
        }
    };
    write_all(&cluster, 1_000);
    cluster.nodes[3].kill();
    for survivor in &cluster.nodes[..3] {
        survivor.logs("automatic eviction is suspended");
    }
    let members = || field(&mut cluster.connect(0), &["INFO"], "members");
    assert_eq!(members(), "4");

    write_all(&cluster, 1);
    eventually("the eviction", || (members() == "3").then_some(()));
}

#[test]
fn transaction_is_rejected_if_memory_runs_out_before_exec() {
    let cluster = Cluster::start(1, &LIMITED);
    let mut session = cluster.session(0);
    session.expect(&[("MULTI", "OK"), ("SET k v", "QUEUED")]);
    fill(&mut cluster.connect(0), "a");
    session.expect(&[("EXEC", "EXECABORT …OOM…"), ("EXISTS k", "0")]);
}

#[test]
fn hints_give_way_to_writes() {
    // At LINEARIZABLE, a write without a majority gets no version, and so leaves no hint.
    let flags = ["--replication=1", "--evict-after=0", "--workers=4", "--default-write=quorum"];
    let mut cluster = Cluster::start(2, &[&LIMITED[..], &flags].concat());
    cluster.nodes[1].kill();
    let mut connection = cluster.connect(0);
    let mut tag_with = |answer: &str| {
        let mut tags = (0..100).map(|tag| tag.to_string());
        tags.find(|tag| reply(&mut connection, &["GET", tag]).starts_with(answer)).unwrap()
    };
    let local = tag_with("nil");
    let remote = tag_with("TIMEOUT");
    let pairs = (0..90).map(|key| (format!("{{{remote}}}{key}"), "v".repeat(VALUE)));
    redis::cmd("MSET").arg(Vec::from_iter(pairs)).exec(&mut connection).unwrap_err();
    eventually("hints", || (dataset(&mut connection) > LIMIT / 2).then_some(()));
    assert!(fill(&mut connection, &local) * VALUE > LIMIT * 9 / 10);
    assert_eq!(field(&mut connection, &["INFO"], "hints_waiting"), "0");
}

#[test]
fn command_on_many_keys_cannot_jump_over_the_limit() {
    let cluster = Cluster::start(1, &[&LIMITED[..], &["--non-atomic-multi"], &PATIENT].concat());
    let mut connection = cluster.connect(0);
    let pairs = Vec::from_iter((0..300).map(|key| (key, "v".repeat(VALUE))));
    let block = String::from_iter((0..300).map(|key| format!("SETRANGE {key} 9999 x\n")));
    let exec = cluster.session(0).pipeline(&format!("MULTI\n{block}EXEC")).pop().unwrap();
    assert!(exec.starts_with("EXECABORT"), "{exec}");
    assert!(exec.contains("OOM"), "{exec}");
    for result in [
        redis::cmd("MSET").arg(&pairs).exec(&mut connection),
        redis::cmd("UNLINK").arg(Vec::from_iter(0..50_000)).exec(&mut connection),
    ] {
        assert!(result.unwrap_err().to_string().contains("OOM"));
    }
    assert!(dataset(&mut connection) < VALUE);
    redis::cmd("MSET").arg(&pairs[..90]).exec(&mut connection).unwrap();
}
