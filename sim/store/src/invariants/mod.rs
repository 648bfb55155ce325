//! Step invariants, checked after each step of a node: P2 monotonic-replica, P14 clock-causality, slot ownership, and
//! that no node drops a record that a replica lacks.
//!
//! A *step* is a node's handling of one input. The key of that input, if any, is the *touched* key. A node
//! *drops* a record that it has handed over, and *purges* a tombstone. Positions in a journal count entries.

mod acceptors;
mod clock_floor;
mod drops;
mod exchanges;
pub mod hints;
mod lead;
mod monitors;
pub(crate) mod ownership;
mod pauses;
mod purges;
pub(crate) mod quorum_durability;
pub(crate) mod ring_history;
mod rounds;
mod status;
mod versions;

use std::{collections::BTreeMap, sync::Arc};

use kv::core::{
    env::Entry,
    record::Version,
    ring::Ring,
    time::Micros,
    types::{Key, NodeId},
};
use kv::node::Ports as _;
use rustc_hash::FxHashMap;
use sim_engine::{
    Violation,
    low_level::{
        invariant::{HasInvariants, Invariant, StepContext},
        log::StoryEvent,
        world::{INVARIANT, host::Hosts},
    },
};

use self::{
    clock_floor::HighWaterMarks,
    drops::{DropCause, check_removal_known, check_safe_to_drop},
    exchanges::Exchanges,
    hints::Hints,
    lead::Lead,
    purges::{PendingPurge, PendingPurges, is_purged},
    quorum_durability::QuorumDurability,
    ring_history::Rings,
    versions::{check_offset, check_purgeable, check_recovered_records, check_version},
};
use crate::{
    coverage::Sometimes,
    properties::{
        durability::AllCrashed,
        expiry::Deadlines,
        no_resurrection::{Collected, is_old_owner},
    },
    scenario::Cluster,
    system::{Answer, Done, Running, Store, inspect, journal_view::newest, records},
    text::{actions, as_text::AsText as _},
};

impl HasInvariants for Store {
    type Watch = StoreWatch;
    const DURABILITY: &str = "P10";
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
    expiry_times: Deadlines,
    high_water_marks: HighWaterMarks,
    lead: Lead,
    exchanges: Exchanges,
    /// The journal length that must be durable before a node sends anything, so that its incarnation is persisted. A
    /// node's entry is removed at its first output.
    incarnation_positions: FxHashMap<NodeId, usize>,
}

impl Invariant<Store> for StoreWatch {
    fn new(setup: &Cluster, first: &Arc<Ring>) -> (Self, Option<Violation>) {
        let (rings, violation) = Rings::new(first);
        let invariants = Self {
            rings,
            seen: FxHashMap::default(),
            all_crashed: Vec::new(),
            collected: Collected::default(),
            pending_purges: BTreeMap::new(),
            hints: Hints::new(setup.config.hint_for),
            quorum_durability: QuorumDurability::default(),
            expiry_times: Deadlines::default(),
            high_water_marks: HighWaterMarks::default(),
            lead: Lead::default(),
            exchanges: Exchanges::default(),
            incarnation_positions: FxHashMap::default(),
        };
        (invariants, violation)
    }

    /// Checks P2: a node starts with exactly the records in its journal.
    fn started(
        &mut self,
        context: &mut StepContext<'_, Store>,
        node: u32,
    ) -> Result<(), Violation> {
        let id = NodeId(node);
        status::annotate(context, node);
        self.lead.started(context);

        let entries = context.hosts.entries(node, 0);
        if let Some(entries) = &entries {
            let has_hints = self.hints.started(id, entries);
            if has_hints {
                context.tally.sometimes(Sometimes::HintsRecovered);
            }
        }
        self.high_water_marks.started(id, entries.as_deref().unwrap_or_default());

        // The last such entry is this start's incarnation, which must be durable before any output.
        let is_start = |entry: &Entry| matches!(entry, Entry::Opened(_));
        let start = entries.as_ref().and_then(|entries| entries.iter().rposition(is_start));
        self.incarnation_positions.insert(id, start.map_or(0, |at| at + 1));

        // A crash may have undone writes and purges, so P2 starts again from what the journal has.
        let recovered = entries.map(|entries| newest(&entries)).unwrap_or_default();
        let versions = recovered.iter().map(|(key, record)| (key.clone(), record.version));
        let versions: BTreeMap<Key, Version> = versions.collect();
        for crash in &mut self.all_crashed {
            crash.started(id, &versions);
        }
        self.seen.insert(id, versions.into_iter().collect());
        self.pending_purges.remove(&id);

        if context.hosts.says_something(node) {
            self.check_incarnation_durable(context.hosts, id)?;
        }
        check_recovered_records(id, &records(context.hosts, id), &recovered)?;
        self.exchanges.started(context, id)
    }

    /// Checks a step: its exchanges, outputs and clock measurement, and its journal entries, which begin at
    /// `from`.
    fn stepped(
        &mut self,
        context: &mut StepContext<'_, Store>,
        node: u32,
        from: usize,
    ) -> Result<(), Violation> {
        let id = NodeId(node);
        let hosts = context.hosts;
        let Some(entries) = hosts.entries(node, from) else { return Ok(()) };
        let Some(running) = hosts.node(node) else { return Ok(()) };

        self.lead.stepped(context, node);
        let latest_time = self.lead.latest_time(context, running.node.ports().now());
        self.hints.latest_time = latest_time;
        self.expiry_times.peak_lead = self.lead.peak;

        self.exchanges.check(context, &self.rings, id, latest_time)?;
        if hosts.says_something(node) {
            self.check_outputs(context, id)?;
        }
        if let Some((peer, ahead_us)) = running.measured {
            check_offset(context, id, peer, ahead_us)?;
            self.high_water_marks.check_measurement(context, id, peer, ahead_us)?;
        }

        if entries.is_empty() {
            self.check_touched(context, id, running)
        } else {
            self.check_appended(context, id, running, &entries, from + entries.len())
        }
    }

    /// Records the values, rings and purges that have become durable on a node.
    fn synced(
        &mut self,
        context: &mut StepContext<'_, Store>,
        node: u32,
        from: usize,
        upto: usize,
    ) -> Result<(), Violation> {
        let id = NodeId(node);
        let hosts = context.hosts;
        let Some(entries) = hosts.entries(node, from) else { return Ok(()) };

        let mut first_ring = None;
        for entry in &entries[..upto - from] {
            self.expiry_times.wrote(entry)?;
            if let Entry::Collected(slot, horizon, _) = entry {
                self.collected.record_horizon(context.at_us, *slot, *horizon);
            }
            if let Entry::Ring(ring) = entry {
                first_ring.get_or_insert(ring.epoch());
                self.check_durable_ring(context, id, ring)?;
            }
        }

        self.hints.synced(id, first_ring);

        let pending_purges = self.pending_purges.entry(id).or_default();
        for purge in pending_purges.extract_if(.., |purge| purge.durable_at <= upto) {
            self.collected.note(context.at_us, &purge.key, purge.version);
        }
        Ok(())
    }

    /// Checks a reply to a client: the coordinator's clock, the expiry time, and the durability of its
    /// version.
    fn answered(
        &mut self,
        context: &mut StepContext<'_, Store>,
        op: &Done,
        answer: &Answer,
    ) -> Result<(), Violation> {
        if op.action.is_write() {
            self.high_water_marks.check_write(context, &self.rings, op)?;
        }

        // Skip a conditional command: its reply pairs the value before it with the version after it.
        if !op.action.is_conditional() {
            let was_expired = self.expiry_times.check(context, op, answer)?;
            if was_expired {
                context.tally.sometimes(Sometimes::Over);
            }
            self.expiry_times.check_stays_expired(context, op, answer)?;
        }

        let is_purged = is_purged(&self.collected, &self.pending_purges);
        self.quorum_durability.check(context.hosts, &self.rings, &is_purged, (op, answer))
    }
}

impl StoreWatch {
    /// Returns the purged tombstones, including those whose purge is not yet durable.
    pub fn collected(&self, now_us: u64) -> Collected {
        let mut collected = self.collected.clone();
        for purge in self.pending_purges.values().flatten() {
            collected.note(now_us, &purge.key, purge.version);
        }
        collected
    }

    /// Returns the highest lead that a correction of the clocks has given the versions.
    pub(crate) fn peak_lead(&self) -> Micros {
        self.lead.peak
    }

    /// Checks the entries that a step has appended. They are durable once the journal is up to `durable_at`.
    fn check_appended(
        &mut self,
        context: &mut StepContext<'_, Store>,
        id: NodeId,
        running: &Running,
        entries: &[Entry],
        durable_at: usize,
    ) -> Result<(), Violation> {
        let hosts = context.hosts;
        let mut dropped_keys: Vec<&Key> = Vec::new();
        let mut purged_keys: Vec<&Key> = Vec::new();
        let mut changed_keys: Vec<&Key> = Vec::new();
        for entry in entries {
            if let Entry::Record(key, record) = entry {
                self.expiry_times.check_discard(context, id, key, record)?;
            }

            match entry {
                Entry::Dropped(_, keys) => dropped_keys.extend(keys),
                Entry::Collected(_, _, keys) => purged_keys.extend(keys),
                // The version of the touched key is checked below, by `check_touched`.
                Entry::Record(key, _) if running.touched.as_ref() == Some(key) => {
                    self.check_owns(hosts, id, key)?;
                }
                Entry::Record(key, _) => changed_keys.push(key),
                Entry::Ring(_) => status::annotate(context, id.0),
                Entry::Hint(..) | Entry::HintsDropped(..) => {
                    self.hints.wrote((hosts, &self.rings), id, entry)?;
                }
                _ => {}
            }
        }

        // P2 no longer applies to a discarded record, so these go before the versions are compared.
        let dropped = self.take_seen(id, &dropped_keys);
        let purged = self.take_seen(id, &purged_keys);

        for key in changed_keys {
            let holds = running.node.inspect_key(key, |shard| shard.version(key));
            self.check_held(context, id, key, holds)?;
        }
        self.check_touched(context, id, running)?;

        for (key, version) in dropped {
            check_safe_to_drop(hosts, &self.rings, id, DropCause::Handover, &key, version)?;
        }
        for (key, version) in purged {
            self.check_purge(hosts, id, PendingPurge { durable_at, key, version })?;
        }
        Ok(())
    }

    /// Removes and returns the newest versions that a node has held of some keys.
    fn take_seen(&mut self, id: NodeId, keys: &[&Key]) -> Vec<(Key, Version)> {
        let seen = self.seen.entry(id).or_default();
        keys.iter().filter_map(|&key| seen.remove_entry(key)).collect()
    }

    /// Checks the version of the key of a node's last step, if that had one.
    fn check_touched(
        &mut self,
        context: &StepContext<'_, Store>,
        id: NodeId,
        running: &Running,
    ) -> Result<(), Violation> {
        let Some(key) = &running.touched else { return Ok(()) };
        self.check_held(context, id, key, running.holds)
    }

    /// Checks and records a ring that has become durable on a node.
    fn check_durable_ring(
        &mut self,
        context: &mut StepContext<'_, Store>,
        id: NodeId,
        ring: &Arc<Ring>,
    ) -> Result<(), Violation> {
        self.quorum_durability.has_ring(id, context.at_us);

        // Log the ring first, so that a story shows it even if it is illegal.
        let is_new = self.rings.at(ring.epoch()).is_none();
        if is_new {
            context.log.tell(context.at_us, || StoryEvent::Said("ring", actions::ring(ring)));
        }
        for event in self.rings.take(ring)? {
            context.tally.sometimes(event);
        }

        if is_new {
            let is_purged = is_purged(&self.collected, &self.pending_purges);
            self.quorum_durability.ring_decided(context.hosts, &is_purged, ring)?;
        }
        Ok(())
    }

    /// Checks a purge that a node has appended to its journal, and keeps it until it is durable.
    fn check_purge(
        &mut self,
        hosts: &Hosts<Store>,
        id: NodeId,
        purge: PendingPurge,
    ) -> Result<(), Violation> {
        // An incoming replica that discards leftovers is not purging tombstones.
        if !is_old_owner(hosts, id, &purge.key) {
            return Ok(());
        }

        check_purgeable(hosts, id, &purge.key, purge.version)?;
        check_safe_to_drop(hosts, &self.rings, id, DropCause::Purge, &purge.key, purge.version)?;
        self.pending_purges.entry(id).or_default().push(purge);
        Ok(())
    }

    /// Checks P2, P11 no-resurrection and P14 for the version of a key that a node now holds, and remembers it.
    fn check_held(
        &mut self,
        context: &StepContext<'_, Store>,
        id: NodeId,
        key: &Key,
        holds: Option<Version>,
    ) -> Result<(), Violation> {
        let seen = self.seen.entry(id).or_default();
        let before = seen.get_mut(key);
        check_version(context, &self.lead, id, key, before.as_deref().copied(), holds)?;

        match (before, holds) {
            (Some(before), Some(version)) => *before = version,
            (None, Some(version)) => drop(seen.insert(key.clone(), version)),
            (_, None) => {}
        }

        self.collected.check((context.hosts, self.rings.last()), id, key, holds)
    }

    /// Checks that a node stores a write only in a slot that it owns. Otherwise its ack would count for a copy that no
    /// read consults.
    fn check_owns(&self, hosts: &Hosts<Store>, id: NodeId, key: &Key) -> Result<(), Violation> {
        let owns = |ring: &Ring| ring.owners(ring.slot_of(key.as_str())).position(id).is_some();
        if owns(self.rings.last()) {
            return Ok(());
        }

        // The shard may still be on an earlier ring.
        let epoch = inspect(hosts, id, |node| node.inspect_key(key, |shard| shard.epoch()));
        let Some(ring) = epoch.and_then(|epoch| self.rings.at(epoch)) else { return Ok(()) };
        if owns(ring) {
            return Ok(());
        }

        let message = format!(
            "misplaced write: {id} stored a write but is not a replica at {}",
            ring.epoch()
        );
        Err(Violation::new(INVARIANT, message).about(key.as_str()))
    }

    /// Runs the checks that apply when a node sends messages or replies.
    fn check_outputs(
        &mut self,
        context: &mut StepContext<'_, Store>,
        id: NodeId,
    ) -> Result<(), Violation> {
        let hosts = context.hosts;
        if self.incarnation_positions.contains_key(&id) {
            self.check_incarnation_durable(hosts, id)?;
        }

        // A node that reports its part of a ring change as done must have the data of its new slots.
        let is_purged = is_purged(&self.collected, &self.pending_purges);
        let was_checked =
            self.quorum_durability.check_report(hosts, self.rings.last(), &is_purged, id)?;
        if was_checked {
            context.tally.sometimes(Sometimes::ReportChecked);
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
    pub(crate) fn all_crash(&mut self, at_us: u64, nodes: impl Iterator<Item = NodeId>) {
        let kept = BTreeMap::new();
        let away = nodes.collect();
        self.all_crashed.push(AllCrashed { at_us, kept, away });
    }

    /// Records that a node has lost its disk and will never restart.
    pub(crate) fn never_starts(&mut self, node: NodeId) {
        for crash in &mut self.all_crashed {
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
        check_removal_known(hosts, id)?;
        for (key, record) in records(hosts, id) {
            check_safe_to_drop(hosts, &self.rings, id, DropCause::Release, &key, record.version)?;
        }
        Ok(())
    }
}
