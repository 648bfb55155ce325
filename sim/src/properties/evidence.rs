//! What a run of the store shows when it is over: plain values, so that each property is tested by hand too.

use crate::text::as_text::AsText as _;
use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
};

use harness::world::{World, host::Hosts};
use kv::{
    core::{
        env::Entry,
        record::{Record, Version},
        ring::Ring,
        types::{Key, NodeId, Slot, Value},
    },
    node::config::NodeConfig,
};
use rustc_hash::{FxHashMap, FxHashSet};

use super::durability::AllCrashed;
use crate::{
    scenario::Action,
    system::{
        Answer, Done, Outcome, Store, history::History, inspect, journal_view::OnDisk, records,
        version, written_at,
    },
};

/// What the properties look at.
#[derive(Clone, Debug)]
pub struct Evidence {
    /// What clients did. A read that found nothing, or a deletion, counts as having found the last one that was
    /// collected before it ended; and one that found a value to be over, as having found that.
    pub history: History,
    /// Those reads, and the versions that they told.
    pub told: BTreeMap<usize, Option<Version>>,
    /// The nodes' settings.
    pub config: NodeConfig,
    /// Whether the ring changed.
    pub ring_changes: bool,
    /// The ring at the end.
    pub ring: Arc<Ring>,
    /// What each node that runs holds in the end.
    pub held: BTreeMap<NodeId, BTreeMap<Key, Record>>,
    /// What was on each disk that was lost for good, and on those of nodes that find nobody.
    pub disks_lost: BTreeMap<NodeId, OnDisk>,
    /// How many owners each slot has at least, on any ring.
    pub least_owners: usize,
    /// The tombstones that were collected, each with the key's greatest version that owners held for certain.
    pub collected: BTreeMap<Key, Version>,
    /// What nodes had after all of them had crashed at once.
    pub all_crashed: Vec<AllCrashed>,
    /// All records that were ever written somewhere, as the journals have them: nobody else knows the version of
    /// a write whose client was not answered.
    pub written: BTreeMap<(Key, Version), Option<Value>>,
}

impl Evidence {
    /// What a run shows.
    pub fn of(
        world: &World<Store>,
        history: &[Done],
        (first, ring): (&Arc<Ring>, &Arc<Ring>),
        disks_lost: BTreeMap<NodeId, OnDisk>,
    ) -> Self {
        let (hosts, mut collected) = (&world.hosts, world.watch.collected(world.at()));
        // Who has forgotten later tombstones of the slot, and holds nothing, need not keep this one either.
        let deletes = history.iter().filter(|done| matches!(done.action, Action::Delete(..)));
        let forgotten = deletes.filter_map(|done| {
            let ((_, version), key) = (written_at(done)?, done.action.key());
            let since = collected.since(ring.slot_of(key), version)?;
            Some((version, key, since.max(done.returned_us?)))
        });
        let forgotten: BTreeSet<(Version, &str, u64)> = forgotten.collect();
        for (version, key, at_us) in forgotten {
            collected.note(at_us, &Key::trusted(key), version);
        }
        let running = hosts.nodes().filter(|node| hosts.node(*node).is_some()).map(NodeId);
        let written = written(hosts);
        let as_found = history.iter().map(|done| as_written(collected.as_found(done), &written));
        let as_found: Vec<Done> = as_found.collect();
        let versions = history.iter().map(version).zip(as_found.iter().map(version));
        let told = versions.enumerate().filter(|(_, (told, found))| told != found);
        Self {
            told: told.map(|(place, (told, _))| (place, told)).collect(),
            history: as_found.into(),
            config: world.setup().config.clone(),
            ring_changes: ring.epoch() > first.epoch(),
            ring: ring.clone(),
            held: running.map(|node| (node, records(hosts, node))).collect(),
            disks_lost,
            least_owners: world.watch.rings.least_owners(),
            collected: collected.last(),
            all_crashed: world.watch.all_crashed.clone(),
            written,
        }
    }

    /// Whether a version is as old as the tombstones that its slot's owners have collected: then they refuse it from who
    /// was no owner any more.
    pub fn is_beyond_horizon(&self, key: &str, version: Version) -> bool {
        is_beyond_horizon(&self.collected, &self.ring, key, version)
    }

    /// The version of each key that its owners hold in the end: the last of them, where they differ. That of a tombstone
    /// which was collected is held by those who hold nothing.
    pub fn last_versions(&self) -> BTreeMap<String, Version> {
        let collected = self.collected.iter();
        let mut last: BTreeMap<String, Version> =
            collected.map(|(key, version)| (key.as_str().to_string(), *version)).collect();
        for (node, records) in &self.held {
            for (key, record) in records {
                if self.ring.owners(self.ring.slot_of(key.as_str())).position(*node).is_some() {
                    last.insert(key.as_str().to_string(), record.version);
                }
            }
        }
        last
    }
}

fn is_beyond_horizon(
    collected: &BTreeMap<Key, Version>,
    ring: &Ring,
    key: &str,
    version: Version,
) -> bool {
    let slot = ring.slot_of(key);
    let of_slot = collected.iter().filter(|(of, _)| ring.slot_of(of.as_str()) == slot);
    of_slot.map(|(_, last)| last.timestamp).max() >= Some(version.timestamp)
}

fn written(hosts: &Hosts<Store>) -> BTreeMap<(Key, Version), Option<Value>> {
    let mut written = FxHashMap::default();
    for node in hosts.nodes() {
        for entry in hosts.entries(node, 0).iter().flat_map(|entries| entries.iter()) {
            if let Entry::Record(key, record) = entry {
                // A value that was over may be appended again as a tombstone.
                let known: &mut Option<Value> =
                    written.entry((key.clone(), record.version)).or_default();
                *known = known.take().or_else(|| record.value.clone());
            }
        }
    }
    written.into_iter().collect()
}

/// The same operation. But a read that was told of a value that it is over counts as having found it.
fn as_written(mut done: Done, written: &BTreeMap<(Key, Version), Option<Value>>) -> Done {
    let key = Key::trusted(done.action.key());
    if let Outcome::Ok(Answer::Found(Some(record))) = &mut done.outcome
        && record.value.is_none()
    {
        record.value = written.get(&(key, record.version)).cloned().flatten();
    }
    done
}

/// What those owners of some slot that count disagree about, if anything: by their digests, which cost less than their records.
pub fn difference(
    hosts: &Hosts<Store>,
    ring: &Ring,
    counts: impl Fn(&NodeId) -> bool,
) -> Option<String> {
    let members = ring.members().keys().copied();
    let digests: BTreeMap<NodeId, BTreeMap<Slot, u64>> = members
        .map(|node| {
            let of = |shard| inspect(hosts, node, |n| n.inspect(shard, |shard| shard.digests()));
            let shards = inspect(hosts, node, |node| node.shards()).unwrap_or(0);
            (node, (0..shards).filter_map(of).flatten().collect())
        })
        .collect();
    for slot in digests.values().flat_map(BTreeMap::keys) {
        let owners = ring.owners(*slot).all();
        let owners: Vec<&NodeId> = owners.iter().filter(|owner| counts(owner)).collect();
        let digest = |node: &NodeId| digests[node].get(slot).copied().unwrap_or(0);
        if let Some(other) = owners.iter().find(|node| digest(node) != digest(owners[0])) {
            return Some(format!("{} and {other} differ in {slot}", owners[0]));
        }
    }
    None
}

/// The keys of a history.
pub fn keys(history: &[Done]) -> BTreeSet<String> {
    let keys: FxHashSet<&str> = history.iter().map(|done| done.action.key()).collect();
    keys.into_iter().map(str::to_string).collect()
}
