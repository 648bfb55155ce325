//! Redis Cluster clients, which discover the nodes themselves.

use std::{
    collections::BTreeMap,
    time::{SystemTime, UNIX_EPOCH},
};

use redis::{Commands as _, cluster::ClusterClient};
use tests::{cluster::Cluster, process::eventually};

/// Returns a node's CLUSTER NODES reply, one line per available node.
fn cluster_nodes(cluster: &Cluster, node: u16) -> Vec<String> {
    let mut connection = cluster.connect(node);
    let text: String = redis::cmd("CLUSTER").arg("NODES").query(&mut connection).unwrap();
    text.lines().map(ToString::to_string).collect()
}

fn client(cluster: &Cluster, node: u16) -> redis::cluster::ClusterConnection {
    let client = ClusterClient::new(vec![format!("redis://{}", cluster.address(node))]).unwrap();
    client.get_connection().unwrap()
}

#[test]
fn cluster_client_discovers_nodes_and_avoids_a_dead_one() {
    let mut cluster = Cluster::start(3, &["--evict-after", "0"]);
    // Wait for the initial members to advertise their client addresses.
    eventually("all nodes are listed", || (cluster_nodes(&cluster, 0).len() == 3).then_some(()));
    let mut connection = client(&cluster, 0);
    for key in 0..100 {
        let () = connection.set(format!("k{key}"), key).unwrap();
    }
    for node in 0..3 {
        let counts: String =
            redis::cmd("INFO").arg("stats").query(&mut cluster.connect(node)).unwrap();
        let commands = counts.lines().find_map(|l| l.strip_prefix("total_commands_processed:"));
        // Every node gets some commands, because the client sends each key to its first replica.
        let commands: u64 = commands.unwrap().parse().unwrap();
        assert!(commands > 10, "n{} had {commands} commands", node + 1);
    }
    cluster.nodes[2].kill();
    eventually("the dead node is no longer listed", || {
        (cluster_nodes(&cluster, 0).len() == 2).then_some(())
    });
    let mut connection = client(&cluster, 0);
    for key in 0..100 {
        let found: u32 = connection.get(format!("k{key}")).unwrap();
        assert_eq!(found, key);
    }
    assert!(
        cluster_nodes(&cluster, 1)
            .iter()
            .all(|line| line.contains(" master - ") || line.contains(" myself,master - "))
    );
}

#[test]
fn dbsize_sums_to_the_key_count_across_nodes() {
    let cluster = Cluster::start(3, &["--evict-after", "0", "--cluster-clients"]);
    eventually("all nodes are listed", || (cluster_nodes(&cluster, 0).len() == 3).then_some(()));
    let mut connection = cluster.connect(0);
    let () = redis::cmd("CONSISTENCY").arg("WRITE").arg("ALL").query(&mut connection).unwrap();
    for key in 0..100 {
        let () = connection.set(format!("k{key}"), key).unwrap();
    }
    let size = |node| redis::cmd("DBSIZE").query::<u32>(&mut cluster.connect(node)).unwrap();
    let sizes = [0, 1, 2].map(size);
    assert_eq!(sizes.iter().sum::<u32>(), 100, "{sizes:?}");
    assert!(!sizes.contains(&0), "{sizes:?}");
}

#[test]
fn cluster_shards_lists_each_slot_once_and_every_node() {
    let cluster = Cluster::start(3, &["--evict-after", "0"]);
    eventually("all nodes are listed", || (cluster_nodes(&cluster, 0).len() == 3).then_some(()));
    // A `CLUSTER SHARDS` entry in RESP2: alternating field names and values.
    type Shard = (String, Vec<u32>, String, Vec<Vec<redis::Value>>);
    let shards: Vec<Shard> =
        redis::cmd("CLUSTER").arg("SHARDS").query(&mut cluster.connect(0)).unwrap();
    assert_eq!(shards.len(), 3);
    let mut seen = vec![0; 16_384];
    for (slots, ranges, nodes, members) in shards {
        assert_eq!((&*slots, &*nodes, members.len()), ("slots", "nodes", 1));
        for range in ranges.chunks(2) {
            for slot in range[0]..=range[1] {
                seen[slot as usize] += 1;
            }
        }
        let text = |value: &redis::Value| redis::from_redis_value_ref::<String>(value).unwrap();
        let fields: BTreeMap<String, String> =
            members[0].chunks(2).map(|pair| (text(&pair[0]), text(&pair[1]))).collect();
        assert_eq!((&*fields["role"], &*fields["health"]), ("master", "online"));
        let line = format!("{} {}:{}@0 ", fields["id"], fields["ip"], fields["port"]);
        assert!(cluster_nodes(&cluster, 0).iter().any(|entry| entry.starts_with(&line)), "{line}");
    }
    assert!(seen.iter().all(|times| *times == 1));
}

#[test]
fn time_cluster_myid_and_client_help_reply() {
    let cluster = Cluster::start(1, &[]);
    let mut connection = cluster.connect(0);
    let (seconds, micros): (u64, u32) = redis::cmd("TIME").query(&mut connection).unwrap();
    let now = SystemTime::now().duration_since(UNIX_EPOCH).unwrap().as_secs();
    assert!(now.abs_diff(seconds) < 60);
    assert!(micros < 1_000_000);
    let id: String = redis::cmd("CLUSTER").arg("MYID").query(&mut connection).unwrap();
    assert_eq!(id.len(), 40, "{id}");
    assert!(cluster_nodes(&cluster, 0)[0].starts_with(&id), "{id}");
    let help: Vec<String> = redis::cmd("CLIENT").arg("HELP").query(&mut connection).unwrap();
    assert!(help[0].starts_with("CLIENT <subcommand>"), "{help:?}");
}

#[test]
fn cluster_clients_flag_enables_cluster_mode() {
    for (extra_args, mode, is_enabled) in
        [(&[][..], "standalone", "0"), (&["--cluster-clients"], "cluster", "1")]
    {
        let cluster = Cluster::start(1, extra_args);
        let mut connection = cluster.connect(0);
        let info: String = redis::cmd("INFO").query(&mut connection).unwrap();
        assert!(info.contains(&format!("redis_mode:{mode}\r\n")), "{info}");
        assert!(info.contains(&format!("cluster_enabled:{is_enabled}\r\n")), "{info}");
        let hello: Vec<redis::Value> = redis::cmd("HELLO").query(&mut connection).unwrap();
        assert!(hello.contains(&redis::Value::BulkString(mode.into())), "{hello:?}");
    }
}
