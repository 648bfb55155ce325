//! The capacity rule: a ring change may start only if every member that gains slots has the memory for them.
//!
//! A member holds its old and its new slots until the change completes. That is its *peak*. Members report only the
//! size of their whole dataset, so a slot counts as large as the average slot of its fullest replica.
//!
//! A peak may reach 90% of the member's limit, which leaves room for writes and for uneven slots. If the member takes
//! over from one that is fuller, it may become as full as that one, up to its limit. Otherwise a nearly full cluster
//! could neither grow nor replace a member.

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
};

use super::{Change, MemberState, Owners, Ring, ranges::ranges};
use crate::core::types::{Epoch, NodeId};

/// The percentage of its limit up to which a change may fill a member.
pub(crate) const MAX_FILL_PERCENT: u64 = 90;
const MAX_FILL: f64 = MAX_FILL_PERCENT as f64 / 100.0;
/// The fraction of its limit by which a member may end up fuller than the one that it takes over from. A replacement
/// can have a few more slots than its predecessor.
const FILL_TOLERANCE: f64 = 0.01;
/// The fill at which advice aims. It leaves room for the estimates to change while the members restart.
const ADVISED_FILL: f64 = MAX_FILL - 2.0 * FILL_TOLERANCE;

/// A member's report on its memory.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub(crate) struct MemoryReport {
    /// The size of its dataset, without hints.
    pub(crate) bytes: u64,
    /// The limit on that size, or zero for none.
    pub(crate) limit: u64,
    /// The epoch of the ring to which the slot counts refer.
    pub(crate) epoch: Epoch,
    pub(crate) slots_to_pull: usize,
    pub(crate) slots_to_hand_over: usize,
}

/// A node's view of the members' memory. The default has no limits, so every change fits.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash)]
pub(crate) struct MemoryUse {
    /// The reports of this node and of its connected peers.
    pub(crate) reports: BTreeMap<NodeId, MemoryReport>,
    /// The last limit that each member has reported.
    pub(crate) limits: BTreeMap<NodeId, u64>,
    /// The limits of the processes that request to join, by instance id.
    pub(crate) joiner_limits: BTreeMap<u64, u64>,
    /// The limit that is assumed of a member that has never reported one.
    pub(crate) default_limit: u64,
    /// The members that the failure detector reports as down.
    pub(crate) down: BTreeSet<NodeId>,
}

/// The most memory that a member uses during a change.
#[derive(Clone, Copy, Debug, Default, PartialEq)]
pub(crate) struct Peak {
    /// The size of its old and its new slots.
    pub(crate) bytes: u64,
    /// The size of the slots that it has yet to drop after an earlier change.
    leftover_bytes: u64,
    /// Its limit, or zero for none.
    pub(crate) limit: u64,
    /// The most that the change may bring it to, or `None` if it gains no slot or has no limit.
    allowed_bytes: Option<u64>,
}

/// The reason that a change does not fit.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Overflow {
    /// The member that would be the fullest, with its peak and its limit in bytes.
    pub(crate) member: NodeId,
    pub(crate) peak: u64,
    pub(crate) limit: u64,
    /// All members that would be too full or nearly so, and a limit that suffices for each of them.
    pub(crate) members: BTreeSet<NodeId>,
    pub(crate) sufficient_limit: u64,
    /// The members that would gain slots but are down. The peaks include their eviction, without which the change
    /// cannot end.
    pub(crate) also_evicted: BTreeSet<NodeId>,
    /// Whether the change may fit once the members have finished the transfers of the last one.
    pub(crate) is_provisional: bool,
}

/// Estimates of the members' memory, for the changes of one ring.
pub(crate) struct Forecast<'a> {
    ring: &'a Ring,
    memory: &'a MemoryUse,
    /// The bytes per slot of each member whose report shows which slots it holds.
    densities: BTreeMap<NodeId, f64>,
    /// The bytes per slot where no replica has such a report.
    max_density: f64,
}

impl Ring {
    /// Returns the number of slots of which each member is an old or a new replica.
    pub(crate) fn held_slots(&self) -> BTreeMap<NodeId, usize> {
        let mut counts = BTreeMap::from_iter(self.states().keys().map(|id| (id, 0)));
        for (owners, slots) in self.set_sizes() {
            for id in owners.all() {
                *counts.entry(*id).or_default() += slots;
            }
        }
        counts
    }

    /// Returns the slots' replicas in this ring and in another, as runs of slots, each with its length.
    fn paired_with<'a>(
        &'a self,
        other: &'a Ring,
    ) -> Vec<(&'a Arc<Owners>, &'a Arc<Owners>, usize)> {
        let mut ends = [&*self.range_ends, &*other.range_ends].concat();
        ends.sort();
        ends.dedup();

        let mut runs: Vec<(&Arc<Owners>, &Arc<Owners>, usize)> = Vec::new();
        for (slot, slots) in ranges(&ends) {
            let ours = self.owners(slot);
            let theirs = other.owners(slot);
            match runs.last_mut() {
                Some((before, after, length))
                    if Arc::ptr_eq(before, ours) && Arc::ptr_eq(after, theirs) =>
                {
                    *length += slots;
                }
                _ => runs.push((ours, theirs, slots)),
            }
        }
        runs
    }
}

impl<'a> Forecast<'a> {
    pub(crate) fn new(ring: &'a Ring, memory: &'a MemoryUse) -> Self {
        let mut densities = BTreeMap::new();
        let mut uncertain_density: f64 = 0.0;

        let held = if memory.reports.is_empty() { BTreeMap::new() } else { ring.held_slots() };
        for (id, slots) in held {
            let Some(report) = memory.reports.get(&id) else { continue };
            let is_joining = ring.states().get(id) == Some(MemberState::Joining);
            let stored_slots = slots.saturating_sub(report.slots_to_pull);
            if stored_slots == 0 || is_joining {
                continue;
            }

            let density = report.bytes as f64 / stored_slots as f64;
            if report.epoch == ring.epoch() && report.slots_to_hand_over == 0 {
                densities.insert(id, density);
            } else {
                uncertain_density = uncertain_density.max(density);
            }
        }

        let max_density = densities.values().copied().reduce(f64::max).unwrap_or(uncertain_density);
        Self { ring, memory, densities, max_density }
    }

    /// Estimates the size of this many slots, wherever they are.
    pub(crate) fn bytes(&self, slots: usize) -> u64 {
        (self.max_density * slots as f64) as u64
    }

    /// Returns whether every member could hold all data, so that no change needs to be checked.
    pub(crate) fn fits_any_change(&self) -> bool {
        let MemoryUse { reports, limits, joiner_limits, default_limit, .. } = self.memory;
        let largest = reports.values().map(|report| report.bytes).max().unwrap_or(0);
        let bound = largest.saturating_add(self.bytes(self.ring.size().into())) as f64;

        let mut limits = limits.values().chain(joiner_limits.values()).chain([default_limit]);
        limits.all(|limit| *limit == 0 || bound <= MAX_FILL * *limit as f64)
    }

    /// Checks that a successor of the ring may be decided.
    ///
    /// # Errors
    ///
    /// A member that gains slots would be too full.
    pub(crate) fn check(&self, next: &Ring) -> Result<(), Overflow> {
        let mut peaks = self.peaks(next);
        let mut possible_peaks = Vec::from_iter(peaks.clone());

        // The change waits for the members that gain slots. If some are down, it can end only by evicting them.
        let mut also_evicted = self.gainers(next);
        also_evicted.retain(|id| self.memory.down.contains(id) && self.ring.has(*id));
        let evictions = also_evicted.iter().copied().map(Change::Evict).collect();
        if let Some(without_them) = next.after(&evictions, false) {
            for (id, peak) in self.peaks(&without_them) {
                possible_peaks.push((id, peak));
                if peak.is_too_high() {
                    peaks.insert(id, peak);
                }
            }
        }

        peaks.retain(|_, peak| peak.is_too_high());
        let fullest =
            peaks.iter().max_by(|(_, one), (_, other)| one.fill().total_cmp(&other.fill()));
        let Some((member, peak)) = fullest else { return Ok(()) };

        // A member may fit only because it takes over from a fuller one, whose limit the operator is about to raise. So the
        // advice also covers those that only just fit.
        possible_peaks
            .retain(|(_, peak)| peak.allowed_bytes.is_some() && peak.fill() > ADVISED_FILL);
        let highest = possible_peaks.iter().map(|(_, peak)| peak.total_bytes()).max().unwrap_or(0);

        let fits_without_leftovers =
            peaks.values().all(|peak| Some(peak.bytes) <= peak.allowed_bytes);
        // A member drops a slot only once all of its new replicas have confirmed it.
        let is_handing_over = |report: &MemoryReport| {
            report.epoch == self.ring.epoch() && report.slots_to_hand_over > 0
        };
        let is_stuck = self.memory.down.iter().any(|id| self.ring.has(*id))
            && self.memory.reports.values().any(is_handing_over);

        Err(Overflow {
            member: *member,
            peak: peak.total_bytes(),
            limit: peak.limit,
            members: possible_peaks.iter().map(|(id, _)| *id).collect(),
            sufficient_limit: (highest as f64 / ADVISED_FILL) as u64,
            also_evicted,
            is_provisional: !is_stuck && (fits_without_leftovers || self.densities.is_empty()),
        })
    }

    /// Returns the peak of each member of a successor of the ring.
    pub(crate) fn peaks(&self, next: &Ring) -> BTreeMap<NodeId, Peak> {
        let runs = self.ring.paired_with(next);

        // A member that has yet to catch up will hold as much of each slot as its fullest replica does.
        let mut held = BTreeMap::<NodeId, f64>::new();
        for (before, _, slots) in &runs {
            for id in before.all() {
                *held.entry(*id).or_default() += self.density_of(before) * *slots as f64;
            }
        }

        // For each member that gains slots: their size, and the fill of the fullest member that loses one of them.
        let mut gained = BTreeMap::<NodeId, (f64, f64)>::new();
        for (before, after, slots) in &runs {
            let losers = before.all().iter().filter(|id| !after.is_new(**id));
            let fills = losers.map(|id| fill(held[id], self.limit_of(*id, self.ring)));
            let loser_fill = fills.fold(0.0, f64::max);

            for id in after.all().iter().filter(|id| before.position(**id).is_none()) {
                let (bytes, max_loser_fill) = gained.entry(*id).or_default();
                *bytes += self.density_of(before) * *slots as f64;
                *max_loser_fill = max_loser_fill.max(loser_fill);
            }
        }

        let peak_of = |id: NodeId| {
            let predecessor_bytes = self.predecessors(id, next).filter_map(|it| held.get(&it));
            let held = held.get(&id).copied().unwrap_or(0.0);
            let reported = self.memory.reports.get(&id).map_or(0, |report| report.bytes);
            let limit = self.limit_of(id, next);
            let gain = gained.get(&id).copied();

            let allowed_bytes = gain.filter(|_| limit > 0).map(|(_, loser_fill)| {
                let max_fill = (loser_fill + FILL_TOLERANCE).clamp(MAX_FILL, 1.0);
                let inherited =
                    predecessor_bytes.map(|bytes| bytes + FILL_TOLERANCE * limit as f64);
                inherited.fold(max_fill * limit as f64, f64::max) as u64
            });
            Peak {
                bytes: (held + gain.map_or(0.0, |(bytes, _)| bytes)).round() as u64,
                leftover_bytes: reported.saturating_sub(held.round() as u64),
                limit,
                allowed_bytes,
            }
        };
        next.states().keys().map(|id| (id, peak_of(id))).collect()
    }

    /// Iterates over the members that a joiner replaces with at least their memory limit. It may hold what they did, which
    /// in a full cluster is slightly above that limit.
    fn predecessors(&self, joiner: NodeId, next: &Ring) -> impl Iterator<Item = NodeId> {
        self.ring.states().keys().filter(move |id| {
            !self.ring.has(joiner)
                && next.states().get(*id) == Some(MemberState::Evicted)
                && (1..=self.limit_of(joiner, next)).contains(&self.limit_of(*id, self.ring))
        })
    }

    /// Returns the members to which a successor of the ring gives further slots.
    fn gainers(&self, next: &Ring) -> BTreeSet<NodeId> {
        let mut gainers = BTreeSet::new();
        for (before, after, _) in self.ring.paired_with(next) {
            gainers.extend(after.all().iter().filter(|id| before.position(**id).is_none()));
        }
        gainers
    }

    /// Estimates the size of one slot with these replicas.
    fn density_of(&self, owners: &Owners) -> f64 {
        let densities = owners.members(owners.old()).filter_map(|id| self.densities.get(&id));
        densities.copied().reduce(f64::max).unwrap_or(self.max_density)
    }

    /// Returns the limit of a member of `ring`, which is this forecast's ring or a successor.
    fn limit_of(&self, id: NodeId, ring: &Ring) -> u64 {
        let MemoryUse { limits, joiner_limits, default_limit, .. } = self.memory;
        let requested = || joiner_limits.get(&ring.members()[&id].instance);
        // A joiner that has named no limit has none.
        let assumed = if self.ring.has(id) { *default_limit } else { 0 };
        limits.get(&id).or_else(requested).copied().unwrap_or(assumed)
    }
}

impl Peak {
    fn total_bytes(&self) -> u64 {
        self.bytes.saturating_add(self.leftover_bytes)
    }

    fn fill(&self) -> f64 {
        fill(self.total_bytes() as f64, self.limit)
    }

    fn is_too_high(&self) -> bool {
        self.allowed_bytes.is_some_and(|allowed| self.total_bytes() > allowed)
    }
}

/// Returns a size as a fraction of a limit, or zero if there is no limit.
fn fill(bytes: f64, limit: u64) -> f64 {
    if limit == 0 { 0.0 } else { bytes / limit as f64 }
}

#[cfg(test)]
pub(crate) mod tests;
