//! The journal's rules: what is durable before it is sent, what never goes back, and what a restart recovers.
//!
//! `cx.own` is the node's [`Shadow`]: the history of its state, by journal position. `own.appended` is the last
//! position, and `own.durable` the last one that survives a crash. A node has one epoch and one high-water mark, so
//! their key is `()`.

use kv::{
    core::{
        env::Entry,
        message::{Body, KeyRequest, Message, ShardBody, SlotsRequest, TopologyBody},
        types::{Epoch, Slot},
    },
    node::Node,
};

use super::{
    context::{Checked, Context, require},
    shadow::Shadow,
};
use crate::{adapter::exchange::Tombstones, system::SimPorts, text::messages::records};

/// Checks that a message reveals nothing that a crash could undo.
pub(super) fn check_sent(cx: Context<'_>, message: &Message) -> Checked {
    let own = cx.own;
    let Message { epoch, body } = message;

    // The message's epoch must be durable. The ring on which a node first starts is exempt, because it is not journaled.
    let mut journaled_epochs = own.epoch.durable(&(), own.appended);
    let is_journaled = journaled_epochs.any(|journaled| *journaled == Some(*epoch));
    let durable_epoch = *own.epoch.at(&(), own.durable);
    require!(
        !is_journaled || durable_epoch >= Some(*epoch),
        "premature epoch",
        "sent {body} before {epoch} was durable"
    );

    if let Some(items) = message.unbatched() {
        return items.iter().try_for_each(|item| check_sent(cx, item));
    }

    match body {
        // A restart sets the clock to the durable mark, so a version at or above it could be issued again.
        Body::KeyRequest(KeyRequest::Write { record, .. }) if record.version.node == cx.me => {
            let mark = *own.high_water_mark.at(&(), own.durable);
            require!(
                record.version.timestamp < mark,
                "premature version",
                "sent {body} above its durable high-water mark"
            );
        }
        Body::Shard(ShardBody::Delta { .. } | ShardBody::SlotsAnswer { .. }) => {
            check_records_durable(own, body)?;
        }
        Body::Shard(ShardBody::SlotsRequest {
            request: SlotsRequest::Tombstones { slots, .. } | SlotsRequest::Collect { slots },
            ..
        }) => check_purge_due(cx, *epoch, body, slots)?,
        Body::Topology(TopologyBody::Ring(ring)) => {
            require!(
                cx.rings.at(ring.epoch()).is_some(),
                "premature epoch",
                "sent a ring that is durable nowhere"
            );
        }
        _ => {}
    }
    Ok(())
}

/// Checks that each record in a message has been durable on its sender.
fn check_records_durable(own: &Shadow, body: &Body) -> Checked {
    for (key, record) in records(body) {
        let mut durable = own.versions.durable(key, own.durable);
        let is_durable = durable.any(|version| *version == Some(record.version));
        require!(is_durable, "premature record", "sent {key:?} = {record} before it was durable");
    }
    Ok(())
}

/// Checks that tombstone GC runs on a final ring, and only for tombstones whose grace period has ended.
fn check_purge_due(cx: Context<'_>, epoch: Epoch, body: &Body, slots: &Tombstones) -> Checked {
    let is_joint = cx.rings.at(epoch).is_some_and(|ring| ring.is_joint());
    require!(!is_joint, "premature purge", "sent {body} on a joint ring");

    for (key, version) in slots.iter().flat_map(|(_, tombstones)| tombstones) {
        let grace_ends_us = version.timestamp.micros() + cx.config.gc_grace.0;
        let is_due = grace_ends_us <= cx.own.highest_hybrid_time.micros();
        require!(is_due, "premature purge", "wants to purge {key:?} within its grace period");
    }
    Ok(())
}

/// Checks that an entry lowers neither the epoch nor a GC horizon.
pub(super) fn check_appended(cx: Context<'_>, entry: &Entry) -> Checked {
    match entry {
        Entry::Ring(ring) => {
            let before = *cx.own.epoch.latest(&());
            require!(
                Some(ring.epoch()) >= before,
                "epoch went back",
                "adopted {} after {before:?}",
                ring.epoch()
            );
        }
        Entry::Collected(slot, horizon, _) => {
            require!(
                horizon >= cx.own.horizons.latest(slot),
                "horizon went back",
                "lowered the GC horizon of {slot:?}"
            );
        }
        _ => {}
    }
    Ok(())
}

/// Checks that a node has started with the state of its journal. P2 covers the records.
pub(in crate::invariants) fn check_recovery(node: &Node<SimPorts>, entries: &[Entry]) -> Checked {
    let shadow = Shadow::of(entries);

    let shard_of = |slot: &Slot| usize::from(slot.0) % node.shards();
    for slot in shadow.horizons.keys() {
        let horizon = node.inspect(shard_of(slot), |shard| shard.horizon(*slot));
        require!(
            horizon == *shadow.horizons.latest(slot),
            "bad recovery",
            "lost the GC horizon of {slot:?}"
        );
    }

    let (hints, _) = node.hints();
    let journaled = shadow.hints.len();
    require!(
        hints == journaled,
        "bad recovery",
        "has {hints} hints, but its journal has {journaled}"
    );

    for key in shadow.versions.keys() {
        let Some(version) = shadow.versions.latest(key) else { continue };
        let has_seen = node.inspect_key(key, |shard| shard.has_seen(version.timestamp));
        require!(has_seen, "bad recovery", "has a clock behind its record of {key:?}");
    }
    Ok(())
}
