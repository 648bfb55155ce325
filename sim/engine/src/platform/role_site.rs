//! The sites of a role's program, as counters of a tally. A run reports those that it has passed, and later runs aim at them.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize, de::DeserializeOwned};

use super::topology::Topology;
use crate::{
    input::plan::CodeSite,
    record::tally::{SITE, Tally},
    util::sort,
    world::site_state::{Occasion, Pass, PassRecord},
};

/// The prefixes of the counters that only probes have: the time of a site's first pass, and the length of a wake.
const FIRST_PASS_US: &str = "first pass: ";
const WAKE_US: &str = "wake: ";

/// The event that counts the microseconds for which the long probe has recorded sites.
pub const RECORDED_US: &str = "microseconds with recorded sites";

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct RoleSite {
    pub role: usize,
    pub occasion: Occasion,
    pub site: CodeSite,
}

impl RoleSite {
    fn of(Pass { node, site, occasion }: Pass, topology: &Topology) -> Self {
        Self { role: topology.role_of(node).expect("every host has a role"), occasion, site }
    }

    /// Records the sites that a run has passed, each with its number of faults.
    pub fn count(passed: &BTreeMap<Pass, PassRecord>, topology: &Topology, tally: &mut Tally) {
        for (pass, record) in passed {
            add(SITE, Self::of(*pass, topology), record.faults, tally);
        }
    }

    /// Iterates over the sites of a tally, each with its number of faults.
    pub fn all(tally: &Tally) -> impl Iterator<Item = (Self, u64)> {
        read(SITE, tally)
    }

    /// Records the time at which the first node of its role has passed each site.
    pub fn time(passed: &BTreeMap<Pass, PassRecord>, topology: &Topology, tally: &mut Tally) {
        let mut times = BTreeMap::new();
        for (pass, record) in passed {
            let first_us = times.entry(Self::of(*pass, topology)).or_insert(u64::MAX);
            *first_us = record.first_us.min(*first_us);
        }
        for (site, first_us) in times {
            add(FIRST_PASS_US, site, first_us, tally);
        }
    }

    /// Iterates over the sites that a run has timed, each with its time in microseconds.
    pub fn times(tally: &Tally) -> impl Iterator<Item = (Self, u64)> {
        read(FIRST_PASS_US, tally)
    }
}

/// Records the length of the wake of each cause, in microseconds.
pub fn record_wakes(wakes: &BTreeMap<Occasion, u64>, tally: &mut Tally) {
    for (cause, length_us) in wakes {
        add(WAKE_US, cause, *length_us, tally);
    }
}

pub fn wakes(tally: &Tally) -> BTreeMap<Occasion, u64> {
    sort::map(read(WAKE_US, tally))
}

fn add(prefix: &str, key: impl Serialize, value: u64, tally: &mut Tally) {
    let key = ron::to_string(&key).expect("a key is plain data");
    tally.add_checks(format!("{prefix}{key}"), value);
}

fn read<K: DeserializeOwned>(prefix: &str, tally: &Tally) -> impl Iterator<Item = (K, u64)> {
    tally.checks().filter_map(move |(name, value)| {
        Some((ron::from_str(name.strip_prefix(prefix)?).ok()?, value))
    })
}
