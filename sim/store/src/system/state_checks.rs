//! The checks of a node's own state, which panic: its shards' invariants and bounds, their digests, and its counts.
//!
//! A step is a node's handling of one input. A slot's digest is the XOR of a hash of each key and version in it.

use std::{collections::BTreeMap, ops::Range};

use kv::{
    core::{
        message::Body,
        message::{Message, ShardBody},
        shard::Shard,
    },
    node::{Alarm, Node, Ports},
};
use sim_engine::low_level::system::{Input, System};

use crate::{adapter::timer::Timer, reference};

/// Returns the shards that an input can affect without writing to the journal. A new ring needs no case here, because it is
/// journaled before any shard receives it.
pub(super) fn affected_shards<S>(input: &Input<S>, shard_count: usize) -> Range<usize>
where
    S: System<Message = Box<Message>, Timer = Timer>,
{
    let all = 0..shard_count;
    let none = 0..0;
    // The range is empty if the node has no such shard.
    let one = |shard: u16| usize::from(shard)..shard_count.min(usize::from(shard) + 1);

    // The failure detector, with its timer and its SWIM messages, is separate from the shards.
    match input {
        Input::Timer(timer) => match *timer {
            Timer::Node(Alarm::Shard(shard, _)) => one(shard),
            Timer::Node(Alarm::Detector) => none,
            _ => all,
        },
        Input::Message(_, message) => match &message.body {
            Body::Shard(ShardBody::KeyAnswer(answer)) => one(answer.op().shard),
            Body::Shard(ShardBody::SlotsAnswer { shard, .. }) => one(*shard),
            Body::Swim(_) => none,
            _ => all,
        },
        Input::Ask(..) | Input::Durable(_) | Input::Change(_) => all,
    }
}

/// Checks the requests of some shards, or all of the node's state if the step has written to the journal.
pub(super) fn check_shards(node: &Node<impl Ports>, shards: Range<usize>, has_written: bool) {
    if has_written {
        check_all(node)
    } else {
        for shard in shards {
            node.inspect(shard, Shard::check_requests);
        }
    }
}

/// Checks the invariants of every shard.
pub(super) fn check_all(node: &Node<impl Ports>) {
    for shard in 0..node.shards() {
        node.inspect(shard, |shard| shard.check_invariants());
    }
}

/// Checks each slot's digest against a second implementation.
pub(super) fn check_digests(node: &Node<impl Ports>) {
    let size = node.ring().size();
    for shard in 0..node.shards() {
        let mut expected = BTreeMap::new();
        for (key, record) in node.inspect(shard, |shard| shard.records()) {
            let part = reference::digest([(key.as_bytes(), record.version)]);
            let slot = reference::slot_of(key.as_bytes(), size);
            *expected.entry(slot).or_default() ^= part;
        }

        let digests = node.inspect(shard, |shard| shard.digests());
        assert_eq!(digests, Vec::from_iter(expected), "wrong digests at {}", node.id());
    }
}

/// Checks the counts that a node reports, in DBSIZE and INFO, against its records.
pub(super) fn check_counts(node: &Node<impl Ports>) {
    let id = node.id();
    let records = (0..node.shards()).flat_map(|shard| node.inspect(shard, |it| it.records()));

    let mut total = 0;
    let mut live = 0;
    let mut expiring = BTreeMap::new();
    for (key, record) in records {
        // A slot without TTLs is checked too, so each gets an entry.
        let (slot, _) = node.locate(&key);
        let expiring_in_slot = expiring.entry(slot).or_insert(0_usize);

        total += 1;
        let Some(value) = record.value else { continue };
        live += 1;
        if value.deadline().is_some() {
            *expiring_in_slot += 1;
        }
    }

    let (with_ttl, _expired) = node.expiry();
    assert_eq!(node.counts(), (total, live), "wrong counts of records at {id}");
    assert_eq!(with_ttl, expiring.values().sum::<usize>(), "wrong count of TTLs at {id}");
    for (slot, count) in expiring {
        assert_eq!(node.expiring_in(slot), count, "wrong count of TTLs in {slot:?} at {id}");
    }
}
