//! The state machines' locks: no deadlock and no lost update.

use loom::thread;

use super::{PEER, Setup, explore, get, put};
use kv::core::{
    env::Reply,
    message::{Body, KeyRequest, ShardBody, SlotsRequest, TopologyBody},
    quorum::Level,
    shard::Shard,
    types::Epoch,
};

#[test]
fn loom_two_shards_serve_concurrent_writes_and_a_shared_message() {
    let setup = Setup::new(2, 2);
    explore("locks, two shards", move || {
        let node = setup.node();
        let writers = [0, 1].map(|shard| {
            let node = node.clone();
            let request = put(&setup.key(shard), Level::One);
            thread::spawn(move || node.submit_request(u64::from(shard), request))
        });
        let request = SlotsRequest::Compare { shards: 1, pass: 1 };
        node.receive(1, ShardBody::SlotsRequest { shard: 0, request });
        for writer in writers {
            writer.join().unwrap();
        }
        assert_eq!(node.answered(), [0, 1]);
        let held = [0, 1].map(|shard| node.inspect(shard, |shard| shard.counts().0));
        let is_write = |body: &Body| matches!(body, Body::KeyRequest(KeyRequest::Write { .. }));
        let sent = node.log(|log| {
            log.messages
                .iter()
                .filter(|(to, message)| *to == PEER && is_write(&message.body))
                .count()
        });
        assert_eq!((held, sent), ([1, 1], 2));
    });
}

#[test]
fn loom_concurrent_writes_and_read_of_one_key_are_ordered() {
    let setup = Setup::new(1, 1);
    explore("locks, one key", move || {
        let node = setup.node();
        let key = setup.key(0);
        let writers = [0, 1].map(|id| {
            let node = node.clone();
            let request = put(&key, Level::One);
            thread::spawn(move || node.submit_request(id, request))
        });
        node.submit_request(2, get(&key, Level::One));
        for writer in writers {
            writer.join().unwrap();
        }
        let mut written = Vec::new();
        let mut found = None;
        node.log(|log| {
            for (_, reply) in &log.replies {
                match reply {
                    Reply::Written(version) => written.push(*version),
                    Reply::Found(record) => found = record.as_ref().map(|record| record.version),
                    Reply::Listed(..) => panic!("unexpected scan reply"),
                    Reply::Failed(failure) => panic!("{failure}"),
                }
            }
        });
        assert_eq!(written.len(), 2, "{written:?}");
        assert_ne!(written[0], written[1], "{written:?}");
        assert!(found.is_none_or(|version| written.contains(&version)));
        assert_eq!(
            node.inspect_key(&key, |s| s.version(key.as_bytes())),
            written.iter().max().copied()
        );
    });
}

#[test]
fn loom_the_shards_and_the_topology_never_wait_for_each_other() {
    let setup = Setup::new(2, 1);
    explore("locks, a shard and the topology", move || {
        let node = setup.node();
        let client = node.clone();
        let request = put(&setup.key(0), Level::One);
        let client = thread::spawn(move || client.submit_request(1, request));
        let installer = node.clone();
        let ring = setup.next_ring();
        let installer = thread::spawn(move || installer.install(ring));
        // Concurrently, a peer requests the ring, and this thread reads the epochs of the shard and the node.
        node.receive(1, TopologyBody::RingRequest);
        let seen = node.inspect(0, Shard::epoch);
        assert!(seen <= node.ring().epoch());
        client.join().unwrap();
        installer.join().unwrap();
        assert_eq!((node.answered(), node.oldest_epoch()), (vec![1], Epoch(2)));
    });
}
