//! What each node keeps for owners that did not acknowledge it, as its journal says; and whether it may forget that.

use crate::text::as_text::AsText as _;
use std::{collections::BTreeMap, sync::Arc};

use harness::{
    violation::Violation,
    world::{INVARIANT, host::Hosts},
};
use kv::{
    core::{
        env::Entry,
        record::Hint,
        ring::{Member, MemberState, Ring},
        time::Micros,
        types::{Epoch, Key, NodeId},
    },
    node::Ports as _,
};

use super::ring_history::Rings;
use crate::{
    system::{SimPorts, Store, inspect, journal_view::had},
    text::versions::shown,
};

/// The hints of one node: for whom, and of which key.
type OfNode = BTreeMap<(NodeId, Key), Hint>;

/// The hints of all nodes.
pub struct Hints {
    of: BTreeMap<NodeId, OfNode>,
    /// The first of the rings that each node goes over to after its last sync, where there are some.
    first_rings: BTreeMap<NodeId, Epoch>,
    hint_for: Micros,
}

impl Hints {
    /// None yet; this old they may be.
    pub fn new(hint_for: Micros) -> Self {
        Self { of: BTreeMap::new(), first_rings: BTreeMap::new(), hint_for }
    }

    /// A node's journal was synced: from which ring on it goes over to others, if it does.
    pub fn synced(&mut self, id: NodeId, first_ring: Option<Epoch>) {
        match first_ring {
            Some(epoch) => _ = self.first_rings.insert(id, epoch),
            None => _ = self.first_rings.remove(&id),
        }
    }

    /// A node starts with this in its journal. True: there are hints in it.
    pub fn started(&mut self, id: NodeId, entries: &[Entry]) -> bool {
        let mut hints = OfNode::new();
        for entry in entries {
            forgotten(&mut hints, entry);
        }
        let has_some = !hints.is_empty();
        self.of.insert(id, hints);
        has_some
    }

    /// A node wrote an entry.
    ///
    /// # Errors
    ///
    /// It forgets a hint too soon.
    pub fn wrote(
        &mut self,
        (hosts, rings): (&Hosts<Store>, &Rings),
        id: NodeId,
        entry: &Entry,
    ) -> Result<(), Violation> {
        for (owner, key, hint) in forgotten(self.of.entry(id).or_default(), entry) {
            if let Some(why) = self.why_not(hosts, rings, id, (owner, &key, &hint)) {
                let version = shown(Some(hint.version()));
                let what = format!("{id} forgot that {owner} is to have {version}, but {why}");
                return Err(Violation::new(INVARIANT, what).about(key.as_str()));
            }
        }
        Ok(())
    }

    /// Why a node may not forget a hint, if it may not. One that stood still goes over to several rings in one step, and
    /// forgets by any of them.
    fn why_not(
        &self,
        hosts: &Hosts<Store>,
        rings: &Rings,
        id: NodeId,
        (owner, key, hint): (NodeId, &Key, &Hint),
    ) -> Option<String> {
        let version = hint.version();
        let look = |node: &kv::node::Node<SimPorts>| {
            (node.ports().now(), node.inspect_key(key, |shard| shard.epoch()))
        };
        let (now, epoch) = inspect(hosts, id, look)?;
        if version.timestamp.plus(self.hint_for) < now {
            return None;
        }
        let why = why_not_by(hosts, rings.at(epoch)?, id, (owner, key, hint))?;
        let first = self.first_rings.get(&id).copied().unwrap_or(epoch);
        let mut before = (first.0..epoch.0).filter_map(|epoch| rings.at(Epoch(epoch)));
        let may_forget =
            |ring: &Arc<Ring>| why_not_by(hosts, ring, id, (owner, key, hint)).is_none();
        (!before.any(may_forget)).then_some(why)
    }
}

/// The same, by one ring. A hint may be forgotten once the owner that it was for has the record. Where that is an owner
/// no more, or the node goes, some owner has to have it, unless the node's own store had it.
fn why_not_by(
    hosts: &Hosts<Store>,
    ring: &Ring,
    id: NodeId,
    (owner, key, hint): (NodeId, &Key, &Hint),
) -> Option<String> {
    let version = hint.version();
    if had(hosts, owner, key, ring, version) {
        return None;
    }
    let owners = ring.owners(ring.slot_of(key.as_str()));
    let stays = ring.members().get(&id).is_some_and(|member| member.state.is_new());
    // Nobody waits for one who is evicted.
    let is_waited_for = |member: &Member| member.state != MemberState::Evicted;
    let is_there = ring.members().get(&owner).is_some_and(is_waited_for);
    if stays && is_there && owners.position(owner).is_some() {
        return Some("that one owns the key and lacks it".into());
    }
    // What this node has just merged is not durable yet.
    let has = |other: &NodeId| *other == id || had(hosts, *other, key, ring, version);
    let is_safe = !hint.is_kept() || owners.all().iter().any(has);
    (!is_safe).then(|| "no owner has it".into())
}

/// Takes an entry, and tells which hints it says are over.
fn forgotten(hints: &mut OfNode, entry: &Entry) -> Vec<(NodeId, Key, Hint)> {
    match entry {
        Entry::Hint(owner, key, hint) => {
            hints.insert((*owner, key.clone()), hint.clone());
            Vec::new()
        }
        Entry::HintsOver(owner, keys) => {
            let over = keys.iter().filter_map(|key| hints.remove_entry(&(*owner, key.clone())));
            over.map(|((owner, key), hint)| (owner, key, hint)).collect()
        }
        Entry::Opened(_)
        | Entry::Member(_)
        | Entry::ClockFloor(_)
        | Entry::Record(..)
        | Entry::Dropped(..)
        | Entry::Collected(..)
        | Entry::Ring(_)
        | Entry::Acceptor(..) => Vec::new(),
    }
}
