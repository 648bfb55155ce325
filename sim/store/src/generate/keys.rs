//! Key placement. Keys are chosen by slot, with a bias for the slots at which off-by-one errors show.
//!
//! A key of the form `{tag}name` gets its slot from the hash tag alone, so the right tag puts it in any slot.

use std::{collections::BTreeMap, sync::LazyLock};

use kv::core::{
    ring::{RING_SIZE, Ring, slot_of},
    store::GROUP_SLOTS,
};
use sim_engine::{Random, low_level::swarm::pick};

use crate::scenario::{Cluster, Operation};

/// The share of the seeds whose keys move to boundary slots.
const MOVED_SHARE: f64 = 0.5;
/// The share of the seeds with a *crowded* slot: one with many keys, which get half of the operations.
const CROWDED_SHARE: f64 = 0.06;

/// For each slot, the lowest number that hashes to it.
static TAGS: LazyLock<Vec<u32>> = LazyLock::new(|| {
    let mut tags = vec![None; usize::from(RING_SIZE)];
    let mut missing = tags.len();
    let mut number = 0_u32;

    while missing > 0 {
        let slot = slot_of(&number.to_string(), RING_SIZE);
        let tag = &mut tags[usize::from(slot.0)];
        if tag.is_none() {
            *tag = Some(number);
            missing -= 1;
        }
        number += 1;
    }
    tags.into_iter().flatten().collect()
});

/// Returns a key in a slot, on any ring whose size is a power of two.
pub(crate) fn in_slot(slot: u16, name: &str) -> String {
    format!("{{{}}}{name}", TAGS[usize::from(slot)])
}

/// The source of slots for a cluster's keys.
#[derive(Debug)]
pub(crate) struct Slots {
    /// The number of slots in the ring.
    size: u16,
    /// The slots at which the members' ranges end.
    tokens: Vec<u16>,
}

impl Slots {
    /// Forms a ring of the cluster's initial members to learn their tokens.
    pub(crate) fn of(cluster: &Cluster) -> Self {
        let addresses: Vec<String> = (0..cluster.nodes).map(|node| format!("n{node}:1")).collect();
        let replication = 1;
        let ring =
            Ring::form(&addresses, replication, cluster.slots).expect("the cluster is valid");
        let tokens = ring.members().values().flat_map(|member| &member.tokens);
        Self { size: cluster.slots, tokens: tokens.map(|token| token.0).collect() }
    }

    /// Draws a slot: usually the first or last one of the ring, of a digest group, or of a token's range.
    pub(crate) fn draw(&self, random: &mut Random) -> u16 {
        let any = random.random_range(0..u32::from(self.size)) as u16;
        let first = match random.random_range(0..4) {
            // The start of the ring.
            0 => 0,
            // The start of a digest group.
            1 => any - any % GROUP_SLOTS,
            // The start of the range that follows a token.
            2 => pick(&self.tokens, random) + 1,
            _ => any,
        };

        // The slot before the first of one range is the last of another. The ring wraps around at both ends.
        let steps_back = if random.random_bool(0.5) { 1 } else { 0 };
        (first + self.size - steps_back) % self.size
    }
}

/// In some seeds, moves the keys to boundary slots, and in some spreads the operations over many keys of one slot.
pub(super) fn place(operations: &mut [Operation], cluster: &Cluster, random: &mut Random) {
    let is_moved = random.random_bool(MOVED_SHARE);
    let is_crowded = random.random_bool(CROWDED_SHARE);
    if !is_moved && !is_crowded {
        return;
    }

    let slots = Slots::of(cluster);
    // Maps each original slot to the one that its keys move to.
    let mut new_slots = BTreeMap::new();
    let crowded_slot = slots.draw(random);
    let crowd_size = pick(&[20, 200], random);

    for operation in operations {
        // A value must identify its write. The empty value does so only under its original key, so it stays out of the
        // crowded slot, where keys merge.
        let written_value: Option<&str> = operation.action.written().flatten();
        let is_unique = written_value != Some("");
        let key = operation.action.key_mut();

        if is_crowded && is_unique && random.random_bool(0.5) {
            let name = random.random_range(0..crowd_size).to_string();
            *key = in_slot(crowded_slot, &name);
        } else if is_moved && !key.is_empty() {
            // Keys that share a slot stay together.
            let old_slot = slot_of(key, RING_SIZE);
            let new_slot = *new_slots.entry(old_slot).or_insert_with(|| slots.draw(random));
            let untagged = key.replace(['{', '}'], "");
            let moved = in_slot(new_slot, &untagged);
            if moved.len() <= cluster.config.limits.key {
                *key = moved;
            }
        }
    }
}
