//! The lead that the register machine gives to the first shard's clock, while that shard serves another thread.

use std::sync::Arc;

use loom::thread;

use crate::{ME, PEER, Setup, TestNode, explore_large, put, support::ports::Journal};
use kv::{
    core::{
        conditional::{Command, Mode, Operation},
        env::Reply,
        message::Message,
        quorum::Level,
        record::Version,
        ring::Ring,
        types::{Key, NodeId, RequestId},
    },
    server::shared::journal::ReleasePolicy,
};

/// How far the peer's clock is ahead. It exceeds the lifetime of a batch, and the tolerance of a hybrid clock.
const AHEAD_US: u64 = 60_000_000;

fn take_messages(node: &TestNode) -> Vec<Message> {
    while node.fire_timers() {}
    node.ports().log().messages.drain(..).map(|(_, message)| message).collect()
}

fn deliver(node: &TestNode, from: NodeId, messages: Vec<Message>) {
    node.submit(|batch| {
        for message in messages {
            node.message(batch, from, message);
        }
    });
}

/// Returns an increment of a key whose rounds the peer proposes.
fn increment_at_peer(ring: &Ring) -> Command {
    let mut keys = ('a'..='z').map(|letter| Key::trusted(&format!("{letter}n")));
    let key = keys.find(|key| ring.owners(ring.slot_of(key.as_bytes())).all()[0] == PEER);
    let operations = [Operation::Increment(1)].into();
    Command { key: key.expect("26 keys and few slots"), operations, mode: Mode::Value }
}

fn write(node: &TestNode, id: u64, key: &Key) -> Version {
    node.submit_request(id, put(key, Level::One));
    let reply = node.log(|log| log.replies.iter().find(|(to, _)| to.0 == id).cloned());
    match reply {
        Some((_, Reply::Written(version))) => version,
        other => panic!("write {id} got {other:?}"),
    }
}

#[test]
fn loom_lead_from_a_register_survives_a_concurrent_write() {
    explore_large("clocks, a register that is ahead", || {
        let mut setup = Setup::new(2, 1);
        setup.ring = Arc::new(Ring::clone(&setup.ring).with_conditional_writes());
        let node = setup.node();
        setup.wall_clock_error = AHEAD_US;
        let peer = setup.start(PEER, Journal::Production(ReleasePolicy::InMemory));

        // The peer's round goes up to its request for votes, which is the first message with its time.
        peer.submit(|batch| peer.command(batch, RequestId(1), increment_at_peer(&setup.ring)));
        for _phase in ["prepare", "read"] {
            deliver(&node, PEER, take_messages(&peer));
            deliver(&peer, ME, take_messages(&node));
        }
        let accept = take_messages(&peer);
        let key = setup.key(0);
        let before = write(&node, 1, &key);
        assert!(before.timestamp.micros() < AHEAD_US, "the node has a lead too early");

        let acceptor = node.clone();
        let acceptor = thread::spawn(move || deliver(&acceptor, PEER, accept));
        let concurrent = write(&node, 2, &key);
        acceptor.join().unwrap();

        let after = write(&node, 3, &key);
        assert!(before < concurrent, "the version fell from {before} to {concurrent}");
        assert!(concurrent < after, "the version fell from {concurrent} to {after}");
        assert!(after.timestamp.micros() >= AHEAD_US, "the lead is lost: {after}");
    });
}
