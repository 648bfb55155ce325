//! The durability barrier: no output is sent before its entries are durable ([`super::Log::check`] checks each one),
//! and none is held forever.

use loom::thread;

use super::{EVERYTHING, Setup, explore, get, put};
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
        let (writer, request) = (node.clone(), put(&setup.key(0), Level::One));
        let writer = thread::spawn(move || writer.ask(1, request));
        node.journal_reaches_all();
        // The journal's last advance races with every stage of the write, and no later one can release the reply.
        node.journal_reaches(EVERYTHING);
        writer.join().unwrap();
        assert_eq!(node.answered(), [1]);
    });
}

#[test]
fn loom_a_read_never_shows_a_write_that_a_crash_takes_back() {
    let setup = Setup::new(1, 1);
    explore("barrier, a read behind a write", move || {
        let (node, key) = (setup.slow_node(), setup.key(0));
        let (writer, request) = (node.clone(), put(&key, Level::One));
        let writer = thread::spawn(move || writer.ask(1, request));
        let mover = node.clone();
        let mover = thread::spawn(move || mover.journal_reaches(EVERYTHING));
        node.ask(2, get(&key, Level::One));
        writer.join().unwrap();
        mover.join().unwrap();
        assert_eq!(node.answered(), [1, 2]);
    });
}

#[test]
fn loom_a_local_request_tells_nothing_that_a_crash_takes_back() {
    let setup = Setup::new(1, 1);
    explore("barrier, a local read behind a local write", move || {
        let (node, key) = (setup.slow_node(), setup.key(0));
        let (writer, written) = (node.clone(), key.clone());
        let writer = thread::spawn(move || {
            writer.ask_local(1, &written, Some(b"v"));
            writer.journal_reaches(EVERYTHING);
        });
        node.ask_local(2, &key, None);
        writer.join().unwrap();
        assert_eq!(node.answered(), [1, 2]);
    });
}

#[test]
fn loom_two_threads_that_drain_the_gate_leave_nothing_behind_and_send_nothing_twice() {
    let setup = Setup::new(1, 1);
    explore("barrier, two releasing threads", move || {
        let (node, key) = (setup.slow_node(), setup.key(0));
        node.ask(1, put(&key, Level::One));
        let mover = node.clone();
        // One thread advances past the first write's entries, the other past everything.
        let mover = thread::spawn(move || mover.journal_reaches(3));
        let other = node.clone();
        let other = thread::spawn(move || other.journal_reaches(EVERYTHING));
        node.ask(2, put(&key, Level::One));
        mover.join().unwrap();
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
        let (writer, request) = (node.clone(), put(&setup.key(0), Level::One));
        let writer = thread::spawn(move || writer.ask(1, request));
        node.journal_reaches_all();
        writer.join().unwrap();
        node.journal_reaches_all();
        node.ask(2, put(&setup.key(0), Level::One));
        let sent = node.log(|log| log.messages.len());
        assert_eq!((sent, node.answered()), (2, vec![1]), "the second write is in flight");
        node.journal_reaches(EVERYTHING);
        assert_eq!(node.answered(), [1, 2]);
    });
}

#[test]
fn loom_an_owner_acknowledges_only_what_its_journal_holds() {
    let (from, to) = (Setup::new(2, 1), Setup::new(2, 1));
    explore("barrier, a delivery and its journal", move || {
        let node = to.slow_node();
        // Capture the write that a peer's coordinator sends.
        let peer = from.node();
        peer.ask(1, put(&from.key(0), Level::One));
        let write = peer.log(|log| log.messages[0].1.body.clone());
        let deliverer = node.clone();
        let deliverer = thread::spawn(move || deliverer.hear(1, write));
        let reader = node.clone();
        let read = KeyRequest::Read { op: to.first_op(0), key: to.key(0) };
        let reader = thread::spawn(move || reader.hear(1, read));
        node.journal_reaches(EVERYTHING);
        deliverer.join().unwrap();
        reader.join().unwrap();
        assert_eq!(node.log(|log| log.messages.len()), 2, "an acknowledgement and a read response");
    });
}

/// Explores installing a ring with a slow journal while a peer's message arrives.
fn a_ring_and_its_journal(name: &str, setup: Setup, said: Body) {
    explore(name, move || {
        let node = setup.slow_node();
        let (installer, ring) = (node.clone(), setup.next_ring());
        let installer = thread::spawn(move || installer.install(ring));
        let mover = node.clone();
        let mover = thread::spawn(move || mover.journal_reaches(EVERYTHING));
        node.hear(1, said.clone());
        installer.join().unwrap();
        mover.join().unwrap();
        assert_eq!(node.oldest_epoch(), Epoch(2));
        assert_eq!(node.log(|log| log.messages.len()), 1);
    });
}

#[test]
fn loom_a_shard_answers_at_a_new_epoch_only_once_its_ring_is_durable() {
    let setup = Setup::new(2, 1);
    let read = KeyRequest::Read { op: setup.first_op(0), key: setup.key(0) };
    a_ring_and_its_journal("barrier, a ring and a read", setup, read.into());
}

#[test]
fn loom_the_topology_shows_a_ring_only_once_it_is_durable() {
    let setup = Setup::new(2, 1);
    a_ring_and_its_journal(
        "barrier, a ring and a ring request",
        setup,
        TopologyBody::RingRequest.into(),
    );
}
