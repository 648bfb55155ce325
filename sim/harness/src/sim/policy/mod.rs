//! The search of a cluster, as far as it depends on the kinds of its nodes.

pub(crate) mod interface;
mod rust;

use sim_engine::record::tally::{Tally, Topic};

use self::{interface::Policy, rust::RustPolicy};
use super::simulation::Simulation;
use crate::verdict::{
    auditor::{FILES, TIMERS},
    failure::Failure,
};

/// The default number of aimed runs for nodes that set timers or use files. These give faults more to hit.
const MORE_AIMED_RUNS: u32 = 6;

impl Simulation {
    pub(super) fn policy(&self) -> Box<dyn Policy + '_> {
        match self.search {
            Some(search) => (search.policy)(self),
            None => Box::new(RustPolicy { sim: self }),
        }
    }

    /// Returns a copy with the settings that it must measure before a sweep.
    pub(super) fn rehearsed(&self) -> Result<Self, Box<Failure>> {
        self.search.map_or_else(|| Ok(self.clone()), |search| (search.rehearse)(self))
    }

    /// Returns the number of runs that each seed has, unless one fails.
    pub fn min_runs_per_seed(&self) -> u64 {
        1 + u64::from(self.aimed_run_count(&Tally::default()))
    }

    /// Returns the number of a seed's aimed runs. The default grows as soon as one has shown timers or files.
    pub fn aimed_run_count(&self, tally: &Tally) -> u32 {
        let needs_more = [TIMERS, FILES].iter().any(|event| tally.count(Topic::Event, event) > 0);
        self.aimed_runs.unwrap_or(if needs_more { MORE_AIMED_RUNS } else { 1 })
    }
}
