//! What each step of a node is held against: P2, P14, who owns which slot, and that nobody drops what others
//! lack.

mod clock_floor;
pub mod hints;
pub mod ownership;
pub mod quorum_durability;
pub mod ring_history;

use crate::text::as_text::AsText as _;
use std::{collections::BTreeMap, sync::Arc};

use harness::{
    log::Happened,
    violation::Violation,
    watch::{Scene, Watch, Watched},
    world::{INVARIANT, clock::ClockSpec, host::Hosts},
};
use kv::core::{
    env::Entry,
    record::{Record, Version},
    ring::{MemberState, Ring},
    types::{Key, NodeId},
};
use rustc_hash::FxHashMap;

use self::{clock_floor::Floors, hints::Hints, quorum_durability::Answers, ring_history::Rings};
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
        journal_view::{had, newest},
        records,
    },
    text::{
        actions,
        versions::{relative_ms, shown, true_time},
    },
};

impl Watched for Store {
    type Watch = StoreWatch;
    const DURABILITY: &str = "P10";
}

/// Up to which entry a node's journal has to be safe before it has forgotten this tombstone.
type Collecting = BTreeMap<NodeId, Vec<(usize, Key, Version)>>;

/// Whether an owner forgot a tombstone of a key that is no older than a version, or is about to.
fn is_forgotten(collected: &Collected, collecting: &Collecting) -> impl Fn(&Key, Version) -> bool {
    move |key, version| {
        let mut others = collecting.values().flatten();
        collected.has(key, version) || others.any(|(_, of, known)| of == key && *known >= version)
    }
}

/// What looks at each step.
pub struct StoreWatch {
    /// The rings that some node has for certain.
    pub rings: Rings,
    /// The newest version of each key that each node's store held.
    seen: FxHashMap<NodeId, FxHashMap<Key, Version>>,
    /// Each crash of all nodes, and what they had when they started again.
    pub all_crashed: Vec<AllCrashed>,
    /// The tombstones that were collected for certain.
    collected: Collected,
    /// Those that a node may still remember after a crash: up to which entry its journal has to be safe.
    collecting: Collecting,
    /// What each node keeps for others.
    hints: Hints,
    /// What a majority has to have when clients are answered.
    answers: Answers,
    /// Until when values are there.
    deadlines: Deadlines,
    /// The times that the nodes' journals prove to have passed.
    floors: Floors,
    /// How much of its journal has to be safe before a node may say anything: which start of it this is. Those that
    /// have said something are not here.
    opened: FxHashMap<NodeId, usize>,
}

impl Watch<Store> for StoreWatch {
    fn new(setup: &Cluster, first: &Arc<Ring>) -> (Self, Option<Violation>) {
        let (rings, violation) = Rings::new(first);
        let (seen, all_crashed) = (FxHashMap::default(), Vec::new());
        let (collected, hints) = (Collected::default(), Hints::new(setup.config.hint_for));
        let (collecting, answers) = (BTreeMap::new(), Answers::default());
        let (deadlines, opened) = (Deadlines::default(), FxHashMap::default());
        let watch = Self {
            rings,
            seen,
            all_crashed,
            collected,
            collecting,
            hints,
            answers,
            deadlines,
            floors: Floors::default(),
            opened,
        };
        (watch, violation)
    }

    /// P2: a node that starts holds what its journal kept.
    fn started(&mut self, scene: &mut Scene<'_, Store>, node: u32) -> Result<(), Violation> {
        let id = NodeId(node);
        let entries = scene.hosts.entries(node, 0);
        if entries.as_ref().is_some_and(|entries| self.hints.started(id, entries)) {
            scene.tally.sometimes(Sometimes::HintsRecovered);
        }
        self.floors.started(id, entries.as_deref().unwrap_or_default());
        let is_start = |entry: &Entry| matches!(entry, Entry::Opened(_));
        let start = entries.as_ref().and_then(|entries| entries.iter().rposition(is_start));
        self.opened.insert(id, start.map_or(0, |at| at + 1));
        let kept = entries.map(|entries| newest(&entries)).unwrap_or_default();
        let versions = kept.iter().map(|(key, record)| (key.clone(), record.version));
        let versions: BTreeMap<Key, Version> = versions.collect();
        self.all_crashed.iter_mut().for_each(|crash| crash.started(id, &versions));
        self.seen.insert(id, versions.into_iter().collect());
        self.collecting.remove(&id);
        if scene.hosts.says_something(node) {
            self.check_start_is_safe(scene.hosts, id)?;
        }
        let held = records(scene.hosts, id);
        if held == kept {
            return Ok(());
        }
        let differs = |key: &&Key| held.get(*key) != kept.get(*key);
        let key = held.keys().chain(kept.keys()).find(differs).expect("they differ");
        let of =
            |records: &BTreeMap<Key, Record>| shown(records.get(key).map(|record| record.version));
        let (held, kept) = (of(&held), of(&kept));
        let what =
            format!("after a restart {id} holds {held} of the key, and its journal has {kept}");
        Err(Violation::new("P2", what).about(key.as_str()))
    }

    fn stepped(
        &mut self,
        scene: &mut Scene<'_, Store>,
        node: u32,
        from: usize,
    ) -> Result<(), Violation> {
        let id = NodeId(node);
        let hosts = scene.hosts;
        let Some(entries) = hosts.entries(node, from) else { return Ok(()) };
        let Some(running) = hosts.node(node) else { return Ok(()) };
        if hosts.says_something(node) {
            self.check_said(scene, id)?;
        }
        if let Some((peer, ahead_us)) = running.measured {
            check_offset(scene, id, peer, ahead_us)?;
            self.floors.check_measurement(scene, id, (peer, ahead_us))?;
        }
        let touched = running.touched.as_ref().map(|key| (key, running.holds));
        if entries.is_empty() {
            return touched.map_or(Ok(()), |held| self.check_held(scene, id, held));
        }
        let (mut dropped, mut changed): (Vec<&Key>, Vec<&Key>) = (Vec::new(), Vec::new());
        let mut collected: Vec<&Key> = Vec::new();
        for entry in entries.iter() {
            match entry {
                Entry::Dropped(_, keys) => dropped.extend(keys),
                Entry::Collected(_, _, keys) => collected.extend(keys),
                Entry::Record(key, _) if running.touched.as_ref() == Some(key) => {
                    self.check_owns(hosts, id, key)?;
                }
                Entry::Record(key, _) => changed.push(key),
                Entry::Opened(_)
                | Entry::Ring(_)
                | Entry::Member(_)
                | Entry::ClockFloor(_)
                | Entry::Acceptor(..) => {}
                Entry::Hint(..) | Entry::HintsOver(..) => {
                    self.hints.wrote((hosts, &self.rings), id, entry)?;
                }
            }
        }
        // A replica that is one no more may forget.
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
            self.check_given_up(hosts, id, "dropped", &key, version)?;
        }
        for (key, version) in collected {
            // What a new owner forgets of before is no tombstone that was collected.
            if is_old_owner(hosts, id, &key) {
                check_was_over(hosts, id, &key, version)?;
                self.check_given_up(hosts, id, COLLECTED, &key, version)?;
                let upto = from + entries.len();
                self.collecting.entry(id).or_default().push((upto, key, version));
            }
        }
        Ok(())
    }

    /// Values and rings that a node has for certain now, and tombstones that it has forgotten for certain.
    fn synced(
        &mut self,
        scene: &mut Scene<'_, Store>,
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
                self.collected.rose(scene.at_us, *slot, *horizon);
            }
            let Entry::Ring(ring) = entry else { continue };
            first_ring.get_or_insert(ring.epoch());
            self.answers.has_ring(NodeId(node), scene.at_us);
            if self.rings.at(ring.epoch()).is_none() {
                let said = || Happened::Said("ring", actions::ring(ring));
                scene.log.tell(scene.at_us, said);
            }
            let is_new = self.rings.at(ring.epoch()).is_none();
            for happened in self.rings.take(ring)? {
                scene.tally.sometimes(happened);
            }
            if is_new {
                let is_forgotten = is_forgotten(&self.collected, &self.collecting);
                self.answers.moved(hosts, &is_forgotten, ring)?;
            }
        }
        self.hints.synced(NodeId(node), first_ring);
        let collecting = self.collecting.entry(NodeId(node)).or_default();
        for (_, key, version) in collecting.extract_if(.., |(needed, ..)| *needed <= upto) {
            self.collected.note(scene.at_us, &key, version);
        }
        Ok(())
    }

    fn answered(
        &mut self,
        scene: &mut Scene<'_, Store>,
        done: &Done,
        answer: &Answer,
    ) -> Result<(), Violation> {
        if let Answer::Written(_) = answer {
            self.floors.check_write(scene, &self.rings, done)?;
        }
        if self.deadlines.check(scene, done, answer)? {
            scene.tally.sometimes(Sometimes::Over);
        }
        let is_forgotten = is_forgotten(&self.collected, &self.collecting);
        self.answers.check(scene.hosts, &self.rings, &is_forgotten, (done, answer))
    }
}

impl StoreWatch {
    /// The tombstones that were collected, with those of the last moment.
    pub fn collected(&self, now_us: u64) -> Collected {
        let mut collected = self.collected.clone();
        for (_, key, version) in self.collecting.values().flatten() {
            collected.note(now_us, key, *version);
        }
        collected
    }
}

/// P2 and P14 of what a node holds of a key now.
fn check_version(
    scene: &Scene<'_, Store>,
    id: NodeId,
    key: &Key,
    seen: Option<Version>,
    holds: Option<Version>,
) -> Result<(), Violation> {
    if holds < seen {
        let what = format!("{id} went back from {} to {}", shown(seen), shown(holds));
        return Err(Violation::new("P2", what).about(key.as_str()));
    }
    let drift = scene.setup.config.max_clock_drift;
    let bound = true_time(scene.at_us).plus(drift);
    if let Some(version) = holds.filter(|version| version.timestamp > bound && drift.0 > 0) {
        let (version, bound) = (shown(version), relative_ms(bound));
        let what =
            format!("{id} stores {version}, which is after true time and the bound, {bound} ms");
        return Err(Violation::new("P14", what).about(key.as_str()));
    }
    Ok(())
}

/// P14 rests on this: a measured offset is off by half a round trip at most, and no round trip counts that is longer than a
/// quarter of the drift bound. Nothing is checked where one of the two clocks has just jumped.
fn check_offset(
    scene: &Scene<'_, Store>,
    id: NodeId,
    peer: NodeId,
    ahead_us: i64,
) -> Result<(), Violation> {
    let round_trip_us = scene.setup.config.max_clock_drift.0 / 4;
    let before_us = scene.at_us.saturating_sub(2 * round_trip_us);
    let wall_us = |node: NodeId| scene.hosts.wall_us(node.0, before_us);
    let Some((ours, theirs)) = wall_us(id).zip(wall_us(peer)) else { return Ok(()) };
    let true_us = theirs.wrapping_sub(ours).cast_signed();
    // Both clocks are coarse, and drifted meanwhile.
    let blur = |clock: &ClockSpec| {
        clock.tick_us + clock.drift_ppm.unsigned_abs() * 2 * round_trip_us / 1_000_000
    };
    let blur_us = || 4 * scene.setup.clocks.iter().map(blur).max().unwrap_or(1);
    let beyond_us = ahead_us.abs_diff(true_us).saturating_sub(round_trip_us / 2);
    if beyond_us == 0 || beyond_us <= blur_us() {
        return Ok(());
    }
    let (measured, truth) = (ahead_us / 1_000, true_us / 1_000);
    let what = format!(
        "{id} measures {peer}'s clock at {measured:+} ms from its own, but it is at {truth:+} ms"
    );
    Err(Violation::new("P14", what))
}

/// What an owner forgets for good was deleted, or its deadline was there.
fn check_was_over(
    hosts: &Hosts<Store>,
    id: NodeId,
    key: &Key,
    version: Version,
) -> Result<(), Violation> {
    let entries = hosts.entries(id.0, 0);
    let written = entries.iter().flat_map(|entries| entries.iter().rev());
    let value = written.into_iter().find_map(|entry| match entry {
        Entry::Record(of, record) if of == key && record.version == version => {
            Some(record.value.clone())
        }
        _ => None,
    });
    match value.flatten().is_some_and(|value| value.deadline().is_none()) {
        true => {
            let what = format!("{id} forgot {}, a value that nobody had deleted", shown(version));
            Err(Violation::new(INVARIANT, what).about(key.as_str()))
        }
        false => Ok(()),
    }
}

impl StoreWatch {
    /// P2, P11 and P14 of what a node holds of a key now.
    fn check_held(
        &mut self,
        scene: &Scene<'_, Store>,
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

    /// A node stores a write only in a slot that it owns. Nobody would read it elsewhere, and its acknowledgement would count.
    fn check_owns(&self, hosts: &Hosts<Store>, id: NodeId, key: &Key) -> Result<(), Violation> {
        let owns = |ring: &Ring| ring.owners(ring.slot_of(key.as_str())).position(id).is_some();
        if owns(self.rings.last()) {
            return Ok(());
        }
        let epoch = inspect(hosts, id, |node| node.inspect_key(key, |shard| shard.epoch()));
        match epoch.and_then(|epoch| self.rings.at(epoch)).filter(|ring| !owns(ring)) {
            None => Ok(()),
            Some(ring) => {
                let what = format!("{id} stores a write, but is no owner at {}", ring.epoch());
                Err(Violation::new(INVARIANT, what).about(key.as_str()))
            }
        }
    }

    /// Messages or answers leave a node.
    fn check_said(&mut self, scene: &mut Scene<'_, Store>, id: NodeId) -> Result<(), Violation> {
        let hosts = scene.hosts;
        if self.opened.contains_key(&id) {
            self.check_start_is_safe(hosts, id)?;
        }
        let is_forgotten = is_forgotten(&self.collected, &self.collecting);
        if self.answers.check_report(hosts, self.rings.last(), &is_forgotten, id)? {
            scene.tally.sometimes(Sometimes::ReportChecked);
        }
        Ok(())
    }

    /// A node that spoke and forgot that it had started would use the same numbers again for other things.
    fn check_start_is_safe(&mut self, hosts: &Hosts<Store>, id: NodeId) -> Result<(), Violation> {
        let needed = self.opened.remove(&id).unwrap_or_default();
        match hosts.durable_entries(id.0).is_some_and(|safe| safe.len() >= needed) {
            true => Ok(()),
            false => {
                let what = format!("{id} says something, and may forget that it started");
                Err(Violation::new(INVARIANT, what))
            }
        }
    }

    /// All nodes crash at once.
    pub fn all_crash(&mut self, at_us: u64, nodes: impl Iterator<Item = NodeId>) {
        let (kept, away) = (BTreeMap::new(), nodes.collect());
        self.all_crashed.push(AllCrashed { at_us, kept, away });
    }

    /// A node's disk is lost: it never starts again.
    pub fn never_starts(&mut self, node: NodeId) {
        self.all_crashed.iter_mut().for_each(|crash| crash.gone(node));
        self.answers.lost(node);
    }

    /// The others can do without a node: whatever it still holds, it might forget.
    ///
    /// # Errors
    ///
    /// It holds something that an owner lacks.
    pub fn released(&self, hosts: &Hosts<Store>, id: NodeId) -> Result<(), Violation> {
        records(hosts, id).into_iter().try_for_each(|(key, record)| {
            self.check_given_up(hosts, id, "was released with", &key, record.version)
        })
    }

    /// Nobody drops what others lack: a node forgets a record when it is no owner, and each owner, old and new
    /// (but for those evicted), has had that version, or a newer one, for certain.
    fn check_given_up(
        &self,
        hosts: &Hosts<Store>,
        id: NodeId,
        how: &str,
        key: &Key,
        version: Version,
    ) -> Result<(), Violation> {
        let epoch = inspect(hosts, id, |node| node.inspect_key(key, |shard| shard.epoch()));
        let Some(epoch) = epoch else { return Ok(()) };
        let why = match self.rings.at(epoch) {
            None => Some(format!("nobody has a ring of {epoch} for certain")),
            Some(ring) => {
                let owners = ring.owners(ring.slot_of(key.as_str())).all();
                let is_evicted =
                    |owner: &NodeId| ring.members()[owner].state == MemberState::Evicted;
                let may_be_owner = how == COLLECTED;
                let lacks = |owner: &&NodeId| match **owner == id {
                    true => !may_be_owner,
                    false => !is_evicted(owner) && !had(hosts, **owner, key, ring, version),
                };
                owners.iter().find(lacks).map(|owner| format!("its owner {owner} lacks it"))
            }
        };
        let Some(why) = why else { return Ok(()) };
        let what = format!("{id} {how} {}, but {why}", shown(version));
        Err(Violation::new(INVARIANT, what).about(key.as_str()))
    }
}
