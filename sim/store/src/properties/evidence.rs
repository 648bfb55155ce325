//! Evidence of a finished run. It consists of plain values, so that tests can build it by hand for each checker.
//!
//! The checkers compare versions and values, which purges and expiry erase. So the evidence *credits* a read that
//! found no value with the tombstone or the expired value behind that result. A slot's *GC horizon* is the
//! timestamp up to which its tombstones may have been purged.

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
};

use kv::{
    core::{
        env::Entry,
        quorum::Level,
        record::{Record, Version},
        ring::Ring,
        types::{Key, NodeId, Slot, Value},
    },
    node::config::NodeConfig,
};
use rustc_hash::{FxHashMap, FxHashSet};
use sim_engine::low_level::world::{World, host::Hosts};

use super::{durability::AllCrashed, no_resurrection::Collected};
use crate::{
    exemptions::Exemption,
    scenario::{Action, conditional},
    system::{
        Answer, Done, Outcome, Store, history::History, inspect, journal_view::OnDisk, records,
        version, written_at,
    },
    text::as_text::AsText as _,
};

/// The value of each record in any journal, or `None` for a tombstone.
type Written = BTreeMap<(Key, Version), Option<Value>>;

/// The input of the property checkers.
#[derive(Clone, Debug)]
pub struct Evidence {
    /// The clients' operations. A read that returned nothing or a tombstone is credited with the newest tombstone that
    /// was purged before it completed. A read of an expired value is credited with that value.
    pub history: History,
    /// The versions that those reads actually returned, by history index.
    pub told: BTreeMap<usize, Option<Version>>,
    /// The nodes' configuration. If all clocks have been ahead, its drift bound includes their error.
    pub config: NodeConfig,
    /// Whether the ring changed.
    pub ring_changes: bool,
    /// The ring at the end of the run.
    pub ring: Arc<Ring>,
    /// The records of each running node at the end of the run.
    pub held: BTreeMap<NodeId, BTreeMap<Key, Record>>,
    /// The contents of each permanently lost disk, and of the disks of stranded nodes.
    pub disks_lost: BTreeMap<NodeId, OnDisk>,
    /// The minimum number of replicas of a slot, over all rings.
    pub least_owners: usize,
    /// The newest purged tombstone of each key.
    pub collected: BTreeMap<Key, Version>,
    /// The state that nodes recovered after each crash of all nodes.
    pub all_crashed: Vec<AllCrashed>,
    /// Every record in any journal. Only the journals have the version of a write whose client got no reply.
    pub written: BTreeMap<(Key, Version), Option<Value>>,
}

impl Evidence {
    /// Gathers the evidence of a finished run, which began on the ring `first` and ended on `ring`.
    pub fn of(
        world: &World<Store>,
        history: &[Done],
        (first, ring): (&Arc<Ring>, &Arc<Ring>),
        disks_lost: BTreeMap<NodeId, OnDisk>,
    ) -> Self {
        let history: Vec<Done> = history.iter().map(mask_conditional).collect();
        let hosts = &world.hosts;

        let mut collected = world.watch.collected(world.at());
        let mut written = journaled_values(hosts);
        add_unstored_writes(hosts, ring, &history, &mut written, &mut collected);

        // Credit each read with the purged tombstone or the expired value behind its result. Where that changes its
        // version, keep the one that the client got.
        let mut credited_history: Vec<Done> = Vec::new();
        let mut returned_versions = BTreeMap::new();
        for (index, op) in history.iter().enumerate() {
            let with_tombstone = collected.as_found(op);
            let credited = as_written(with_tombstone, &written);
            if version(&credited) != version(op) {
                returned_versions.insert(index, version(op));
            }
            credited_history.push(credited);
        }

        let mut config = world.setup().config.clone();
        if config.max_clock_drift.0 > 0 {
            config.max_clock_drift.0 += world.watch.peak_lead().0;
        }

        let running = hosts.nodes().filter(|node| hosts.node(*node).is_some()).map(NodeId);
        Self {
            told: returned_versions,
            history: credited_history.into(),
            config,
            ring_changes: ring.epoch() > first.epoch(),
            ring: ring.clone(),
            held: running.map(|node| (node, plain_records(hosts, node))).collect(),
            disks_lost,
            least_owners: world.watch.rings.least_owners(),
            collected: collected.last(),
            all_crashed: world.watch.all_crashed.clone(),
            written,
        }
    }

    /// Returns whether a version is at or below its slot's GC horizon. The replicas then reject it from a former
    /// replica.
    pub(crate) fn is_beyond_horizon(&self, key: &str, version: Version) -> bool {
        let slot = self.ring.slot_of(key);
        let of_slot =
            self.collected.iter().filter(|(other, _)| self.ring.slot_of(other.as_str()) == slot);
        let horizon = of_slot.map(|(_, purged)| purged.timestamp).max();
        horizon >= Some(version.timestamp)
    }

    /// Returns the version of each key that its replicas hold at the end; if they differ, that of the highest node id.
    /// If no replica holds the key, its purged tombstone counts.
    pub(crate) fn last_versions(&self) -> BTreeMap<String, Version> {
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

/// Returns a node's records, without the keys of conditional commands.
fn plain_records(hosts: &Hosts<Store>, node: NodeId) -> BTreeMap<Key, Record> {
    let mut records = records(hosts, node);
    records.retain(|key, _| !conditional::is_conditional_key(key.as_str()));
    records
}

/// A write that counts as purged, although no replica may have stored it.
#[derive(PartialEq, Eq, PartialOrd, Ord)]
struct ImpliedPurge<'a> {
    version: Version,
    key: &'a str,
    at_us: u64,
}

/// Adds the acknowledged writes that the journals may lack. A replica that has purged newer tombstones of the slot, and
/// holds nothing for the key, need not store a tombstone or an expired value.
fn add_unstored_writes(
    hosts: &Hosts<Store>,
    ring: &Ring,
    history: &[Done],
    written: &mut Written,
    collected: &mut Collected,
) {
    let mut purges = BTreeSet::new();
    for op in history {
        let Some((_, version)) = written_at(op) else { continue };
        let key = op.action.key();
        // This is when the slot's GC horizon reached the version, if it ever did.
        let horizon_at = collected.since(ring.slot_of(key), version);

        let is_like_delete = match &op.action {
            Action::Delete(..) => true,
            Action::PutFor(_, value, ttl_ms, _) => {
                // One replica may acknowledge the value without storing it, and another store it later.
                let record = (Key::trusted(key), version);
                let was_below_horizon = horizon_at.is_some_and(|at| Some(at) <= op.returned_us);
                let may_be_unstored = was_below_horizon || !written.contains_key(&record);

                written.entry(record).or_insert_with(|| Some(Value::trusted(value)));
                may_be_unstored && may_have_expired(hosts, op, *ttl_ms)
            }
            Action::Put(..) | Action::Get(..) | Action::List(_) | Action::Conditional(..) => false,
        };

        // Such a write counts as purged once it is both acknowledged and below the GC horizon.
        if is_like_delete
            && let Some(horizon_at) = horizon_at
            && let Some(returned_us) = op.returned_us
        {
            purges.insert(ImpliedPurge { version, key, at_us: horizon_at.max(returned_us) });
        }
    }

    // The set yields the oldest versions first.
    for ImpliedPurge { version, key, at_us } in purges {
        if !written.contains_key(&(Key::trusted(key), version)) {
            Exemption::WriteBelowHorizon.take();
        }
        collected.note(at_us, &Key::trusted(key), version);
    }
}

/// Returns whether a write's TTL may have run out, by the clock of any node, before the write was acknowledged.
fn may_have_expired(hosts: &Hosts<Store>, op: &Done, ttl_ms: u64) -> bool {
    // A missing reading rules nothing out. A clock has none for a time before its last jump.
    let Some(returned_us) = op.returned_us else { return true };
    let Some(written_us) = hosts.wall_us(op.node, op.invoked_us) else { return true };
    let expiry_ms = written_us / 1_000 + ttl_ms;

    hosts.nodes().any(|node| {
        let has_jumped = hosts.wall_us(node, op.invoked_us).is_none();
        let at_reply_us = hosts.wall_us(node, returned_us);
        has_jumped || at_reply_us.is_none_or(|wall_us| wall_us / 1_000 >= expiry_ms)
    })
}

/// Returns the value of each record in any journal.
fn journaled_values(hosts: &Hosts<Store>) -> Written {
    let mut written = FxHashMap::default();
    for node in hosts.nodes() {
        let Some(entries) = hosts.entries(node, 0) else { continue };
        for entry in entries.iter() {
            let Entry::Record(key, record) = entry else { continue };

            // An expired value may be appended again as a tombstone, which must not replace it here.
            let known: &mut Option<Value> =
                written.entry((key.clone(), record.version)).or_default();
            if known.is_none() {
                known.clone_from(&record.value);
            }
        }
    }
    written.into_iter().collect()
}

/// Credits a read of an expired value with the value that was written.
fn as_written(mut op: Done, written: &Written) -> Done {
    let key = Key::trusted(op.action.key());
    if let Outcome::Ok(Answer::Found(Some(record))) = &mut op.outcome
        && record.value.is_none()
    {
        record.value = written.get(&(key, record.version)).cloned().flatten();
    }
    op
}

/// Describes a slot whose replicas differ, if any, considering only the nodes that pass the filter. Compares digests,
/// which is cheaper than comparing records.
pub fn difference(
    hosts: &Hosts<Store>,
    ring: &Ring,
    include: impl Fn(&NodeId) -> bool,
) -> Option<String> {
    let members = ring.members().keys().copied();
    let digests: BTreeMap<NodeId, _> =
        members.map(|node| (node, digests_of(hosts, node))).collect();

    for slot in digests.values().flat_map(BTreeMap::keys) {
        let replicas = ring.owners(*slot).all();
        let mut included = replicas.iter().filter(|replica| include(replica));
        let Some(first) = included.next() else { continue };

        // A node lists no digest for an empty slot.
        let digest = |node: &NodeId| digests[node].get(slot).copied().unwrap_or(0);
        if let Some(other) = included.find(|node| digest(node) != digest(first)) {
            return Some(format!("{first} and {other} differ in {slot}"));
        }
    }
    None
}

/// Returns a node's digest of each slot, or none if it is not running.
fn digests_of(hosts: &Hosts<Store>, id: NodeId) -> BTreeMap<Slot, u64> {
    let digests = inspect(hosts, id, |node| {
        let shards = 0..node.shards();
        shards.flat_map(|shard| node.inspect(shard, |shard| shard.digests())).collect()
    });
    digests.unwrap_or_default()
}

/// Returns the keys of a history.
pub fn keys(history: &[Done]) -> BTreeSet<String> {
    let keys: FxHashSet<&str> = history.iter().map(|op| op.action.key()).collect();
    keys.into_iter().map(str::to_string).collect()
}

/// Turns an operation on a key of conditional commands, which P19 checks, into a failed read, so that no index changes.
fn mask_conditional(op: &Done) -> Done {
    if op.action.is_conditional() {
        Done {
            action: Action::Get(op.action.key().into(), Level::One),
            outcome: Outcome::Failed("conditional"),
            ..op.clone()
        }
    } else {
        op.clone()
    }
}
