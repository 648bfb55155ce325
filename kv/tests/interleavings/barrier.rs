//! The durability barrier: no output is sent before its entries are durable ([`super::support::log::Log`] checks each one),
//! and none is held forever.

use loom::thread;

use super::{EVERYTHING, Setup, explore, explore_large, get, put};
use kv::core::{
    message::{Body, KeyRequest, TopologyBody},
    quorum::Level,
    types::Epoch,
};

#[test]
fn loom_a_reply_leaves_with_the_journal_or_after_it_but_leaves() {
    let setup = Setup::new(1, 1);
    explore("barrier, a write and its journal", move || {
        let node = setup.slow_node();
        let writer = node.clone();
        let request = put(&setup.key(0), Level::One);
        let writer = thread::spawn(move || writer.submit_request(1, request));
        node.make_all_durable();
        // The journal's last advance races with every stage of the write, and no later one can release the reply.
        node.advance_durable(EVERYTHING);
        writer.join().unwrap();
        assert_eq!(node.answered(), [1]);
    });
}

#[test]
fn loom_a_read_never_shows_a_write_that_a_crash_takes_back() {
    let setup = Setup::new(1, 1);
    explore_large("barrier, a read behind a write", move || {
        let node = setup.slow_node();
        let key = setup.key(0);
        let writer = node.clone();
        let request = put(&key, Level::One);
        let writer = thread::spawn(move || writer.submit_request(1, request));
        let syncer = node.clone();
        let syncer = thread::spawn(move || syncer.advance_durable(EVERYTHING));
        node.submit_request(2, get(&key, Level::One));
        writer.join().unwrap();
        syncer.join().unwrap();
        assert_eq!(node.answered(), [1, 2]);
    });
}

#[test]
fn loom_fast_path_never_exposes_non_durable_writes() {
    let setup = Setup::new(1, 1);
    explore("barrier, a local read behind a local write", move || {
        let node = setup.slow_node();
        let key = setup.key(0);
        let writer = node.clone();
        let written = key.clone();
        let writer = thread::spawn(move || {
            writer.submit_local(1, &written, Some(b"v"));
            writer.advance_durable(EVERYTHING);
        });
        node.submit_local(2, &key, None);
        writer.join().unwrap();
        assert_eq!(node.answered(), [1, 2]);
    });
}

#[test]
fn loom_concurrent_releases_send_each_output_exactly_once() {
    let setup = Setup::new(1, 1);
    explore_large("barrier, two releasing threads", move || {
        let node = setup.slow_node();
        let key = setup.key(0);
        node.submit_request(1, put(&key, Level::One));
        let syncer = node.clone();
        // One thread advances past the first write's entries, the other past everything.
        let syncer = thread::spawn(move || syncer.advance_durable(3));
        let other = node.clone();
        let other = thread::spawn(move || other.advance_durable(EVERYTHING));
        node.submit_request(2, put(&key, Level::One));
        syncer.join().unwrap();
        other.join().unwrap();
        assert_eq!(node.answered(), [1, 2]);
    });
}

/// The write is still not sent before the clock high-water mark that makes its version unique is durable.
#[test]
fn loom_a_write_goes_to_its_owners_before_its_record_is_durable() {
    let setup = Setup::new(2, 1);
    explore("barrier, two writes and their owners", move || {
        let node = setup.slow_node();
        let writer = node.clone();
        let request = put(&setup.key(0), Level::One);
        let writer = thread::spawn(move || writer.submit_request(1, request));
        node.make_all_durable();
        writer.join().unwrap();
        node.make_all_durable();
        node.submit_request(2, put(&setup.key(0), Level::One));
        node.fire_timers();
        let sent = node.log(|log| log.messages.len());
        assert_eq!((sent, node.answered()), (2, vec![1]), "the second write is in flight");
        node.advance_durable(EVERYTHING);
        assert_eq!(node.answered(), [1, 2]);
    });
}

#[test]
fn loom_replica_acknowledges_only_durable_writes() {
    let from = Setup::new(2, 1);
    let to = Setup::new(2, 1);
    explore_large("barrier, a delivery and its journal", move || {
        let node = to.slow_node();
        // Capture the write that a peer's coordinator sends.
        let peer = from.node();
        peer.submit_request(1, put(&from.key(0), Level::One));
        let write = peer.log(|log| log.messages[0].1.body.clone());
        let deliverer = node.clone();
        let deliverer = thread::spawn(move || deliverer.receive(1, write));
        let reader = node.clone();
        let read = KeyRequest::Read { op: to.first_op(0), key: to.key(0) };
        let reader = thread::spawn(move || reader.receive(1, read));
        node.advance_durable(EVERYTHING);
        deliverer.join().unwrap();
        reader.join().unwrap();
        assert_eq!(node.log(|log| log.messages.len()), 2, "an acknowledgement and a read response");
    });
}

/// Explores installing a ring with a slow journal while a peer's message arrives.
fn explore_ring_install(name: &str, setup: Setup, body: Body) {
    explore_large(name, move || {
        let node = setup.slow_node();
        let installer = node.clone();
        let ring = setup.next_ring();
        let installer = thread::spawn(move || installer.install(ring));
        let syncer = node.clone();
        let syncer = thread::spawn(move || syncer.advance_durable(EVERYTHING));
        node.receive(1, body.clone());
        installer.join().unwrap();
        syncer.join().unwrap();
        assert_eq!(node.oldest_epoch(), Epoch(2));
        assert_eq!(node.log(|log| log.messages.len()), 1);
    });
}

#[test]
fn loom_shard_uses_new_epoch_only_once_ring_is_durable() {
    let setup = Setup::new(2, 1);
    let read = KeyRequest::Read { op: setup.first_op(0), key: setup.key(0) };
    explore_ring_install("barrier, a ring and a read", setup, read.into());
}

#[test]
fn loom_topology_sends_ring_only_once_durable() {
    let setup = Setup::new(2, 1);
    explore_ring_install(
        "barrier, a ring and a ring request",
        setup,
        TopologyBody::RingRequest.into(),
    );
}
