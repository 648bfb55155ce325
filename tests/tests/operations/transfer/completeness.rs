//! A transfer that cannot establish a complete copy fails, and says why.

use std::{
    io::{self, Read as _, Write as _},
    net::{Shutdown, TcpListener},
    thread,
};

use serde_json::Value;
use tests::{
    cluster::{Cluster, consecutive_ports, local},
    process::orrery,
};

use super::{Redis, assert_copies, assert_fails, generate, load, redis_cluster, run, transfer};

/// Imports through a relay, which calls `event` while it holds back the first write.
fn import_with(cluster: &Cluster, args: &[&str], event: impl FnOnce()) -> (Option<i32>, Value) {
    let listener = TcpListener::bind(local(0)).unwrap();
    let address = listener.local_addr().unwrap().to_string();
    let node = cluster.stream(0);
    thread::scope(|scope| {
        let import = scope.spawn(|| {
            let result = orrery(&[&["import", "--json", "--connect", &address], args].concat());
            // Ends the wait for an import that never connected.
            drop(std::net::TcpStream::connect(&address));
            result
        });
        let (mut client, _) = listener.accept().unwrap();
        let mut from = &node;
        let mut to = client.try_clone().unwrap();
        scope.spawn(move || io::copy(&mut from, &mut to));
        let mut event = Some(event);
        let mut bytes = [0; 4_096];
        while let Ok(length @ 1..) = client.read(&mut bytes) {
            if let Some(event) =
                event.take_if(|_| bytes[..length].windows(3).any(|word| word == b"SET"))
            {
                event();
            }
            (&node).write_all(&bytes[..length]).unwrap();
        }
        node.shutdown(Shutdown::Both).unwrap();
        let (code, output, errors) = import.join().unwrap();
        assert!(event.is_none(), "{output}");
        (code, serde_json::from_str(&output).expect(&errors))
    })
}

#[test]
fn slot_migration_fails_an_import_at_every_stage() {
    let Some(nodes) = redis_cluster() else { return };
    let cluster = Cluster::start(1, &[]);
    let url = nodes[0].url();
    let [mut first, mut second] = nodes.each_ref().map(Redis::connect);
    let [to, from]: [String; 2] = [&mut first, &mut second].map(|node| run(node, "CLUSTER MYID"));
    run::<()>(&mut first, "SET {b} v");
    run::<()>(&mut second, "SET {a} v");
    let moved_keys = import_with(&cluster, &[&url], || {
        run::<()>(&mut first, &format!("CLUSTER SETSLOT 15495 IMPORTING {from}"));
        run::<()>(&mut second, &format!("CLUSTER SETSLOT 15495 MIGRATING {to}"));
        run::<()>(&mut second, &format!("MIGRATE 127.0.0.1 {} {{a}} 0 30000", nodes[0].port));
    });
    assert_fails(moved_keys, "moving slot");
    assert_fails(transfer(&cluster, &["import", &url]), "moving slot");
    let moved_slot = import_with(&cluster, &[&url, "--match", "{b}"], || {
        for node in [&mut first, &mut second] {
            run::<()>(node, &format!("CLUSTER SETSLOT 15495 NODE {to}"));
        }
    });
    assert_fails(moved_slot, "slots have moved");
    assert_copies(transfer(&cluster, &["import", &url]), 2);
}

#[test]
fn replaced_data_set_fails_an_import() {
    let Some((redis, primary)) = Redis::start(&[]).zip(Redis::start(&["--requirepass", "x"]))
    else {
        return;
    };
    let cluster = Cluster::start(1, &[]);
    let url = redis.url();
    let mut connection = redis.connect();
    let demote = format!("REPLICAOF 127.0.0.1 {}", primary.port);
    for (command, cause) in
        [("FLUSHALL", "FLUSHALL"), ("SWAPDB 0 1", "SWAPDB"), (&demote, "failover")]
    {
        run::<()>(&mut connection, "SET k v");
        assert_fails(import_with(&cluster, &[&url], || run(&mut connection, command)), cause);
    }
    assert_fails(transfer(&cluster, &["import", &url]), "may be stale");
    assert_fails(transfer(&cluster, &["export", &url]), "is a replica");
}

#[test]
fn reconnect_resumes_in_the_same_database_of_the_same_process() {
    let Some((redis, other)) = Redis::start(&[]).zip(Redis::start(&[])) else { return };
    let cluster = Cluster::start(1, &[]);
    let mut connection = redis.connect();
    run::<()>(&mut connection, "SELECT 2");
    load(&mut connection, &generate(2_500));
    let args = [&redis.url(), "--redis-db", "2"];
    assert_copies(
        import_with(&cluster, &args, || run(&mut connection, "CLIENT KILL TYPE normal")),
        2_500,
    );
    let replaced = import_with(&cluster, &args, || {
        run::<()>(&mut connection, &format!("CONFIG SET port {}", consecutive_ports(1)));
        run::<()>(&mut other.connect(), &format!("CONFIG SET port {}", redis.port));
        run::<()>(&mut connection, "CLIENT KILL TYPE normal");
    });
    assert_fails(replaced, "restarted or was replaced");
}

#[test]
fn eviction_at_the_source_fails_an_import() {
    let Some(redis) = Redis::start(&["--maxmemory-policy", "allkeys-random"]) else { return };
    let cluster = Cluster::start(1, &[]);
    let mut connection = redis.connect();
    load(&mut connection, &generate(2_500));
    let evict = || run(&mut connection, "CONFIG SET maxmemory 1");
    assert_fails(import_with(&cluster, &[&redis.url()], evict), "evicted keys");
}

#[test]
fn eviction_at_the_target_fails_an_export() {
    let Some(redis) = Redis::start(&["--maxmemory", "6mb", "--maxmemory-policy", "allkeys-lru"])
    else {
        return;
    };
    let cluster = Cluster::start(1, &["--max-value", "100000"]);
    load(
        &mut cluster.connect(0),
        &(0..100).map(|key| (vec![key], (vec![0; 90_000], -1))).collect(),
    );
    assert_fails(transfer(&cluster, &["export", &redis.url()]), "evicted keys");
}

#[test]
fn export_needs_a_user_who_sees_all_keys_at_quorum() {
    let Some(redis) = Redis::start(&[]) else { return };
    let mut acl = tempfile::NamedTempFile::new().unwrap();
    writeln!(
        acl,
        "user default on nopass ~* +@all\nuser app on nopass ~app:* +@all -time\nuser weak on nopass ~* +@all -consistency"
    )
    .unwrap();
    let cluster =
        Cluster::start(1, &["--acl-file", acl.path().to_str().unwrap(), "--default-read", "one"]);
    run::<()>(&mut cluster.connect(0), "MSET app:1 v other v");
    let export = |user, pattern| {
        transfer(&cluster, &["export", &redis.url(), "--user", user, "--match", pattern])
    };
    for pattern in ["*", "[ao]*", r"\o*"] {
        assert_fails(export("app", pattern), "--match");
    }
    for pattern in ["app:*", "app:[0-9]", r"app\:?"] {
        assert_copies(export("app", pattern), 1);
    }
    assert_fails(export("weak", "*"), "LINEARIZABLE");
}
