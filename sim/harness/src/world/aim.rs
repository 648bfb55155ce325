//! Aimed faults: those that hit a node right after a step of a rare kind, such as a vote, an election or a commit.
//!
//! Faults at random times seldom fall into the short window after such a step. The kind of a step is a hash of the variant
//! names in its input, messages and journal entries, so the system need not say which steps matter.

use std::{
    fmt::{Debug, Write as _},
    hash::{BuildHasher as _, Hash, Hasher as _},
    ops::Range,
};

use rustc_hash::{FxBuildHasher, FxHashMap, FxHasher};

use crate::{
    input::{
        fault::{FaultKind, FaultName},
        plan::{Aiming, PlannedFault},
    },
    util::{random::Random, variants},
};

/// The number of names that identify a value. Later ones describe its payload.
const NAMES: usize = 2;
/// The share of a run's steps up to which a kind is rare.
const RARE_SHARE: f64 = 0.04;
/// The steps that a run is assumed to have taken before it starts, so that a kind is rare on its first occurrence.
const PRIOR_STEPS: u64 = 20;
/// The least weight of a crash with unsynced entries, relative to a fault at a rare step.
const UNSYNCED_WEIGHT: f64 = 0.1;
/// The duration of a restart, short enough to meet messages in flight, and of other faults, in microseconds.
const RESTART_US: Range<u64> = 1..2_000;
const OUTAGE_US: Range<u64> = 150_000..400_000;
/// Beyond an initial burst, faults are on average at least this far apart, in microseconds.
const MIN_INTERVAL_US: u64 = 100_000;
const BURST: u64 = 5;

/// The choice of aimed faults in one run.
pub(crate) struct Aim {
    random: Random,
    aiming: Aiming,
    /// A buffer for `Debug` output.
    text: String,
    /// The hashes that make up the kind of the current step.
    features: Vec<u64>,
    /// For each kind, its number of steps, and whether this run targets it.
    kinds: FxHashMap<u64, (u64, bool)>,
    steps: u64,
    faults: u64,
    /// The faults that the run has yet to schedule.
    pub(crate) chosen: Vec<PlannedFault>,
}

impl Aim {
    pub(crate) fn new(seed: u64, aiming: &Aiming) -> Option<Self> {
        (!aiming.faults.is_empty()).then(|| Self {
            random: Random::new(seed, "aim"),
            aiming: aiming.clone(),
            text: String::new(),
            features: Vec::new(),
            kinds: FxHashMap::default(),
            steps: 0,
            faults: 0,
            chosen: Vec::new(),
        })
    }

    /// Adds the variant names of a value to the kind of the current step. `role` distinguishes inputs from outputs.
    pub(super) fn observe(&mut self, role: &str, value: &dyn Debug) {
        self.text.clear();
        let _ = write!(self.text, "{value:?}");
        let mut hasher = FxHasher::default();
        role.hash(&mut hasher);
        variants::names(&self.text).take(NAMES).for_each(|name| name.hash(&mut hasher));
        self.features.push(hasher.finish());
    }

    /// Adds a name to the kind of the current step.
    pub(super) fn mark(&mut self, name: &str) {
        self.features.push(FxBuildHasher.hash_one(name));
    }

    /// Ends a step of `node` at the time `at`, and may aim a fault at it.
    pub(super) fn end_step(&mut self, at: u64, node: u32, has_effect: bool, is_unsynced: bool) {
        self.features.sort_unstable();
        self.features.dedup();
        let kind = FxBuildHasher.hash_one(&self.features);
        self.features.clear();
        self.steps += 1;
        let (random, Aiming { faults, target_percent, hit_percent }) =
            (&mut self.random, &self.aiming);
        let (count, is_target) = self
            .kinds
            .entry(kind)
            .or_insert_with(|| (0, random.random_range(0..100) < *target_percent));
        *count += 1;
        if !*is_target || !has_effect || self.faults >= BURST + at / MIN_INTERVAL_US {
            return;
        }
        let name = faults[random.random_range(0..faults.len())];
        // The weight falls steeply, so that heartbeats attract next to nothing. `powi` may differ between platforms.
        let rarity = ((self.steps + PRIOR_STEPS) as f64 * RARE_SHARE / *count as f64).min(1.0);
        let least = if is_unsynced && name == FaultName::Crash { UNSYNCED_WEIGHT } else { 0.0 };
        let weight = (rarity * rarity * rarity * rarity).max(least);
        if !random.random_bool(weight * f64::from(*hit_percent) / 100.0) {
            return;
        }
        let (kind, duration) = match name {
            FaultName::Crash if random.random_bool(0.85) => {
                (FaultKind::Crash(vec![node]), RESTART_US)
            }
            FaultName::Crash => (FaultKind::Crash(vec![node]), OUTAGE_US),
            FaultName::Pause => (FaultKind::Pause(node), OUTAGE_US),
            _ => (FaultKind::Partition(vec![node]), OUTAGE_US),
        };
        self.faults += 1;
        self.chosen.push(PlannedFault::new(at + 1, random.random_range(duration), kind));
    }
}
