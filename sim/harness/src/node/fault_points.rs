//! Fault points: places at which the code under test asks whether to take a rare but legal path.
//!
//! Source: `BUGGIFY` in Zhou et al., "FoundationDB: A Distributed Unbundled Transactional Key Value Store" (2021).

use std::collections::BTreeMap;

use sim_engine::{
    record::tally::{Tally, Topic},
    util::random::derive_seed,
};
use xxhash_rust::xxh3::xxh3_64;

/// The prefix under which a tally counts the calls of a point as checks, and its firings as events.
pub(crate) const FAULT_POINT: &str = "fault point ";
/// The chances with which an enabled point fires, in percent. Each run has one for each point.
const PERCENTS: [u64; 3] = [5, 25, 50];

#[derive(Default)]
struct Counts {
    calls: u64,
    firings: u64,
}

/// The fault points of one run.
#[derive(Default)]
pub(crate) struct FaultPoints {
    seed: u64,
    /// The points that are enabled. With `None`, the seed enables each with a chance of one half.
    enabled: Option<Vec<String>>,
    /// Whether the run is in its time of faults.
    pub(crate) is_active: bool,
    counts: BTreeMap<&'static str, Counts>,
}

impl FaultPoints {
    pub(crate) fn new(seed: u64, enabled: Option<Vec<String>>) -> Self {
        Self { seed, enabled, ..Self::default() }
    }

    /// Returns whether a point fires at this call. Each has a stream of its own, so disabling one leaves the others alone.
    pub(crate) fn fires(&mut self, name: &'static str) -> bool {
        // Draw 0 decides whether the point is enabled, draw 1 its chance, and the later draws one call each.
        let draw = |index| derive_seed([self.seed, xxh3_64(name.as_bytes()), index]);
        let is_enabled = match &self.enabled {
            Some(names) => names.iter().any(|enabled| enabled == name),
            None => draw(0) % 2 == 0,
        };
        let percent = PERCENTS[draw(1) as usize % PERCENTS.len()];

        let counts = self.counts.entry(name).or_default();
        counts.calls += 1;
        let fires = self.is_active && is_enabled && draw(1 + counts.calls) % 100 < percent;
        counts.firings += u64::from(fires);
        fires
    }

    pub(crate) fn add_to(&self, tally: &mut Tally) {
        for (name, Counts { calls, firings }) in &self.counts {
            tally.add_checks(format!("{FAULT_POINT}{name}"), *calls);
            tally.add_many(Topic::Event, format!("{FAULT_POINT}{name}"), *firings);
        }
    }
}

/// Iterates over the points that were called, each with the number of its firings.
pub(crate) fn firings(tally: &Tally) -> impl Iterator<Item = (&str, u64)> {
    tally.checks().filter_map(|(name, _)| {
        Some((name.strip_prefix(FAULT_POINT)?, tally.count(Topic::Event, name)))
    })
}
