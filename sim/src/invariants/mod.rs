//! Step invariants, checked after each step of a node: P2 monotonic-replica, P14 clock-causality, slot ownership, and
//! that no node drops a record that a replica lacks.

mod acceptors;
mod clock_floor;
mod exchanges;
pub mod hints;
mod monitors;
pub mod ownership;
mod pauses;
pub mod quorum_durability;
pub mod ring_history;
mod rounds;
mod status;
mod versions;

use crate::text::as_text::AsText as _;
use std::{collections::BTreeMap, sync::Arc};

use harness::{
    Violation,
    low_level::{
        invariant::{HasInvariants, Invariant, StepContext},
        log::StoryEvent,
        world::{INVARIANT, host::Hosts},
    },
};
use kv::core::{
    compat::JournalItem,
    env::Entry,
    record::{Record, Version},
    ring::{MemberState, Ring},
    types::{Key, NodeId},
};
use rustc_hash::FxHashMap;

use self::{
    clock_floor::Floors,
    exchanges::Exchanges,
    hints::Hints,
    quorum_durability::QuorumDurability,
    ring_history::Rings,
    versions::{check_offset, check_purgeable, check_version},
};
use crate::{
    coverage::Sometimes,
    properties::{
        durability::AllCrashed,
        expiry::Deadlines,
        no_resurrection::{COLLECTED, Collected, is_old_owner},
    },
    scenario::Cluster,
    system::{
        Answer, Done, Store, inspect,
        journal_view::{newest, stored_or_purged},
        records,
    },
    text::{actions, versions::format_version},
};

impl HasInvariants for Store {
    type Watch = StoreWatch;
    const DURABILITY: &str = "P10";
}

/// Each node's purges that are not yet durable: the journal length that makes each durable, its key and its version.
type PendingPurges = BTreeMap<NodeId, Vec<(usize, Key, Version)>>;

/// Returns a predicate: whether a replica has purged, or is purging, a tombstone of a key at or above a version.
fn is_purged(
    collected: &Collected,
    pending_purges: &PendingPurges,
) -> impl Fn(&Key, Version) -> bool {
    move |key, version| {
        let mut others = pending_purges.values().flatten();
        collected.has(key, version)
            || others.any(|(_, other_key, known)| other_key == key && *known >= version)
    }
}

/// The checker of the step invariants.
pub struct StoreWatch {
    /// The rings that are durable on some node.
    pub rings: Rings,
    /// The newest version of each key that each node has held.
    seen: FxHashMap<NodeId, FxHashMap<Key, Version>>,
    /// Each crash of all nodes, with the state that they recovered.
    pub all_crashed: Vec<AllCrashed>,
    /// The tombstones whose purge is durable.
    collected: Collected,
    /// The purges that a crash could still undo.
    pending_purges: PendingPurges,
    hints: Hints,
    quorum_durability: QuorumDurability,
    deadlines: Deadlines,
    floors: Floors,
    exchanges: Exchanges,
    /// The journal length that must be durable before a node sends anything, so that its incarnation is persisted. A
    /// node's entry is removed at its first output.
    incarnation_positions: FxHashMap<NodeId, usize>,
}

impl Invariant<Store> for StoreWatch {
    fn new(setup: &Cluster, first: &Arc<Ring>) -> (Self, Option<Violation>) {
        let (rings, violation) = Rings::new(first);
        let seen = FxHashMap::default();
        let all_crashed = Vec::new();
        let collected = Collected::default();
        let hints = Hints::new(setup.config.hint_for);
        let pending_purges = BTreeMap::new();
        let quorum_durability = QuorumDurability::default();
        let deadlines = Deadlines::default();
        let incarnation_positions = FxHashMap::default();
        let watch = Self {
            rings,
            seen,
            all_crashed,
            collected,
            pending_purges,
            hints,
            quorum_durability,
            deadlines,
            floors: Floors::default(),
            exchanges: Exchanges::new(&setup.config),
            incarnation_positions,
        };
        (watch, violation)
    }

    /// Checks P2: a node starts with exactly the records in its journal.
    fn started(&mut self, scene: &mut StepContext<'_, Store>, node: u32) -> Result<(), Violation> {
        let id = NodeId(node);
        status::annotate(scene, node);
        let entries = scene.hosts.entries(node, 0);
        if entries.as_ref().is_some_and(|entries| self.hints.started(id, entries)) {
            scene.tally.sometimes(Sometimes::HintsRecovered);
        }
        self.floors.started(id, entries.as_deref().unwrap_or_default());
        let is_start = |entry: &Entry| matches!(entry, Entry::Opened(_));
        let start = entries.as_ref().and_then(|entries| entries.iter().rposition(is_start));
        self.incarnation_positions.insert(id, start.map_or(0, |at| at + 1));
        let recovered = entries.map(|entries| newest(&entries)).unwrap_or_default();
        let versions = recovered.iter().map(|(key, record)| (key.clone(), record.version));
        let versions: BTreeMap<Key, Version> = versions.collect();
        for crash in self.all_crashed.iter_mut() {
            crash.started(id, &versions);
        }
        self.seen.insert(id, versions.into_iter().collect());
        self.pending_purges.remove(&id);
        if scene.hosts.says_something(node) {
            self.check_incarnation_durable(scene.hosts, id)?;
        }
        let held = records(scene.hosts, id);
        if held == recovered {
            return self.exchanges.started(scene, id);
        }
        let differs = |key: &&Key| held.get(*key) != recovered.get(*key);
        let key = held
            .keys()
            .chain(recovered.keys())
            .find(differs)
            .expect("unequal maps differ in some key");
        let version_in = |records: &BTreeMap<Key, Record>| {
            format_version(records.get(key).map(|record| record.version))
        };
        let held = version_in(&held);
        let recovered = version_in(&recovered);
        let message =
            format!("bad recovery: {id} restarted with {held}, but its journal has {recovered}");
        Err(Violation::new("P2", message).about(key.as_str()))
    }

    fn stepped(
        &mut self,
        scene: &mut StepContext<'_, Store>,
        node: u32,
        from: usize,
    ) -> Result<(), Violation> {
        let id = NodeId(node);
        let hosts = scene.hosts;
        let Some(entries) = hosts.entries(node, from) else { return Ok(()) };
        let Some(running) = hosts.node(node) else { return Ok(()) };
        self.exchanges.check(scene, &self.rings, id)?;
        if hosts.says_something(node) {
            self.check_outputs(scene, id)?;
        }
        if let Some((peer, ahead_us)) = running.measured {
            check_offset(scene, id, peer, ahead_us)?;
            self.floors.check_measurement(scene, id, (peer, ahead_us))?;
        }
        let touched = running.touched.as_ref().map(|key| (key, running.holds));
        if entries.is_empty() {
            return touched.map_or(Ok(()), |held| self.check_held(scene, id, held));
        }
        let [mut dropped, mut changed, mut collected]: [Vec<&Key>; 3] = Default::default();
        for entry in entries.iter() {
            match entry.item() {
                JournalItem::Dropped(_, keys) => dropped.extend(keys),
                JournalItem::Purged(_, _, keys) => collected.extend(keys),
                JournalItem::Record(key, _) if running.touched.as_ref() == Some(key) => {
                    self.check_owns(hosts, id, key)?;
                }
                JournalItem::Record(key, _) => changed.push(key),
                JournalItem::Ring(_) => status::annotate(scene, node),
                JournalItem::Hint(..) | JournalItem::HintsDropped(..) => {
                    self.hints.wrote((hosts, &self.rings), id, entry)?;
                }
                _ => {}
            }
        }
        // A former replica may drop records, so P2 no longer applies to those.
        let seen = self.seen.entry(id).or_default();
        let forgotten: Vec<(Key, Version)> =
            dropped.into_iter().filter_map(|key| seen.remove_entry(key)).collect();
        let collected: Vec<(Key, Version)> =
            collected.into_iter().filter_map(|key| seen.remove_entry(key)).collect();
        let held = |key| (key, running.node.inspect_key(key, |shard| shard.version(key)));
        for held in changed.into_iter().map(held).chain(touched) {
            self.check_held(scene, id, held)?;
        }
        for (key, version) in forgotten {
            self.check_safe_to_drop(hosts, id, "dropped", &key, version)?;
        }
        for (key, version) in collected {
            // An incoming replica that discards leftovers is not purging tombstones.
            if is_old_owner(hosts, id, &key) {
                check_purgeable(hosts, id, &key, version)?;
                self.check_safe_to_drop(hosts, id, COLLECTED, &key, version)?;
                let upto = from + entries.len();
                self.pending_purges.entry(id).or_default().push((upto, key, version));
            }
        }
        Ok(())
    }

    /// Records the values, rings and purges that have become durable on a node.
    fn synced(
        &mut self,
        scene: &mut StepContext<'_, Store>,
        node: u32,
        from: usize,
        upto: usize,
    ) -> Result<(), Violation> {
        let hosts = scene.hosts;
        let Some(entries) = hosts.entries(node, from) else { return Ok(()) };
        let mut first_ring = None;
        for entry in &entries[..upto - from] {
            self.deadlines.wrote(entry)?;
            if let Entry::Collected(slot, horizon, _) = entry {
                self.collected.record_horizon(scene.at_us, *slot, *horizon);
            }
            let Entry::Ring(ring) = entry else { continue };
            first_ring.get_or_insert(ring.epoch());
            self.quorum_durability.has_ring(NodeId(node), scene.at_us);
            if self.rings.at(ring.epoch()).is_none() {
                let event = || StoryEvent::Said("ring", actions::ring(ring));
                scene.log.tell(scene.at_us, event);
            }
            let is_new = self.rings.at(ring.epoch()).is_none();
            for happened in self.rings.take(ring)? {
                scene.tally.sometimes(happened);
            }
            if is_new {
                let is_purged = is_purged(&self.collected, &self.pending_purges);
                self.quorum_durability.ring_decided(hosts, &is_purged, ring)?;
            }
        }
        self.hints.synced(NodeId(node), first_ring);
        let pending_purges = self.pending_purges.entry(NodeId(node)).or_default();
        for (_, key, version) in pending_purges.extract_if(.., |(needed, ..)| *needed <= upto) {
            self.collected.note(scene.at_us, &key, version);
        }
        Ok(())
    }

    fn answered(
        &mut self,
        scene: &mut StepContext<'_, Store>,
        op: &Done,
        answer: &Answer,
    ) -> Result<(), Violation> {
        if op.action.is_write() {
            self.floors.check_write(scene, &self.rings, op)?;
        }

        // The reply to a conditional command has the value before it, and the version after it.
        if !op.action.is_conditional() && self.deadlines.check(scene, op, answer)? {
            scene.tally.sometimes(Sometimes::Over);
        }

        let is_purged = is_purged(&self.collected, &self.pending_purges);
        self.quorum_durability.check(scene.hosts, &self.rings, &is_purged, (op, answer))
    }
}

impl StoreWatch {
    /// Returns the purged tombstones, including those whose purge is not yet durable.
    pub fn collected(&self, now_us: u64) -> Collected {
        let mut collected = self.collected.clone();
        for (_, key, version) in self.pending_purges.values().flatten() {
            collected.note(now_us, key, *version);
        }
        collected
    }
}

impl StoreWatch {
    /// Checks P2, P11 and P14 for the version of a key that a node now holds.
    fn check_held(
        &mut self,
        scene: &StepContext<'_, Store>,
        id: NodeId,
        (key, holds): (&Key, Option<Version>),
    ) -> Result<(), Violation> {
        let seen = self.seen.entry(id).or_default();
        let before = seen.get_mut(key);
        check_version(scene, id, key, before.as_deref().copied(), holds)?;
        match (before, holds) {
            (Some(before), Some(version)) => *before = version,
            (None, Some(version)) => drop(seen.insert(key.clone(), version)),
            (_, None) => {}
        }
        self.collected.check((scene.hosts, self.rings.last()), id, key, holds)
    }

    /// Checks that a node stores a write only in a slot that it owns. Otherwise its ack would count for a copy that no
    /// read consults.
    fn check_owns(&self, hosts: &Hosts<Store>, id: NodeId, key: &Key) -> Result<(), Violation> {
        let owns = |ring: &Ring| ring.owners(ring.slot_of(key.as_str())).position(id).is_some();
        if owns(self.rings.last()) {
            return Ok(());
        }
        let epoch = inspect(hosts, id, |node| node.inspect_key(key, |shard| shard.epoch()));
        match epoch.and_then(|epoch| self.rings.at(epoch)).filter(|ring| !owns(ring)) {
            None => Ok(()),
            Some(ring) => {
                let message = format!(
                    "misplaced write: {id} stored a write but is not a replica at {}",
                    ring.epoch()
                );
                Err(Violation::new(INVARIANT, message).about(key.as_str()))
            }
        }
    }

    /// Runs the checks that apply when a node sends messages or replies.
    fn check_outputs(
        &mut self,
        scene: &mut StepContext<'_, Store>,
        id: NodeId,
    ) -> Result<(), Violation> {
        let hosts = scene.hosts;
        if self.incarnation_positions.contains_key(&id) {
            self.check_incarnation_durable(hosts, id)?;
        }
        let is_purged = is_purged(&self.collected, &self.pending_purges);
        if self.quorum_durability.check_report(hosts, self.rings.last(), &is_purged, id)? {
            scene.tally.sometimes(Sometimes::ReportChecked);
        }
        Ok(())
    }

    /// Checks that a node's incarnation is durable before its first output. Otherwise it could reuse ids after a crash.
    fn check_incarnation_durable(
        &mut self,
        hosts: &Hosts<Store>,
        id: NodeId,
    ) -> Result<(), Violation> {
        let needed = self.incarnation_positions.remove(&id).unwrap_or_default();
        if hosts.durable_entries(id.0).is_some_and(|durable| durable.len() >= needed) {
            Ok(())
        } else {
            let message = format!("premature output: {id} sent before its incarnation was durable");
            Err(Violation::new(INVARIANT, message))
        }
    }

    /// Records a simultaneous crash of all nodes.
    pub fn all_crash(&mut self, at_us: u64, nodes: impl Iterator<Item = NodeId>) {
        let kept = BTreeMap::new();
        let away = nodes.collect();
        self.all_crashed.push(AllCrashed { at_us, kept, away });
    }

    /// Records that a node has lost its disk and will never restart.
    pub fn never_starts(&mut self, node: NodeId) {
        for crash in self.all_crashed.iter_mut() {
            crash.gone(node);
        }
        self.quorum_durability.lost(node);
    }

    /// Checks that a released node can safely discard everything that it still holds.
    ///
    /// # Errors
    ///
    /// The node holds a record that a replica lacks, or the members still need its vote.
    pub fn released(&self, hosts: &Hosts<Store>, id: NodeId) -> Result<(), Violation> {
        Self::check_removal_known(hosts, id)?;
        records(hosts, id).into_iter().try_for_each(|(key, record)| {
            self.check_safe_to_drop(hosts, id, "was released with", &key, record.version)
        })
    }

    /// Checks that a majority has a released node's ring. A member whose disk is gone may have had it.
    fn check_removal_known(hosts: &Hosts<Store>, id: NodeId) -> Result<(), Violation> {
        let Some(ring) = inspect(hosts, id, |node| node.ring()) else { return Ok(()) };
        let is_as_new =
            |entry: &Entry| matches!(entry, Entry::Ring(it) if it.epoch() >= ring.epoch());
        let has_ring = |voter: &NodeId| {
            hosts.durable_entries(voter.0).is_none_or(|entries| entries.iter().any(is_as_new))
        };

        let voters =
            ring.members().iter().filter(|(_, member)| member.state != MemberState::Joining);
        let (informed, others): (Vec<_>, Vec<_>) = voters.map(|(id, _)| *id).partition(has_ring);
        if informed.len() > others.len() {
            return Ok(());
        }
        let message = format!(
            "premature release: {id} may exit, but only {informed:?} have {}",
            ring.epoch()
        );
        Err(Violation::new(INVARIANT, message))
    }

    /// Checks that a node may discard a record. Every old and new replica, except evicted ones, must have durably
    /// stored that version or a newer one. Unless it purges a tombstone, the node must not be a replica itself.
    fn check_safe_to_drop(
        &self,
        hosts: &Hosts<Store>,
        id: NodeId,
        verb: &str,
        key: &Key,
        version: Version,
    ) -> Result<(), Violation> {
        let epoch = inspect(hosts, id, |node| node.inspect_key(key, |shard| shard.epoch()));
        let Some(epoch) = epoch else { return Ok(()) };
        let reason = match self.rings.at(epoch) {
            None => Some(format!("ring {epoch} is not durable on any node")),
            Some(ring) => {
                let owners = ring.owners(ring.slot_of(key.as_str())).all();
                let is_evicted =
                    |owner: &NodeId| ring.members()[owner].state == MemberState::Evicted;
                let may_be_owner = verb == COLLECTED;
                let lacks = |owner: &&NodeId| {
                    if **owner == id {
                        !may_be_owner
                    } else {
                        !is_evicted(owner) && !stored_or_purged(hosts, **owner, key, ring, version)
                    }
                };
                owners.iter().find(lacks).map(|owner| format!("replica {owner} lacks it"))
            }
        };
        let Some(reason) = reason else { return Ok(()) };
        let message = format!("unsafe drop: {id} {verb} {}, but {reason}", format_version(version));
        Err(Violation::new(INVARIANT, message).about(key.as_str()))
    }
}
