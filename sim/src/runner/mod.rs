//! Dispatch to the node simulation or the full-server simulation.

pub mod nodes;

use harness::tally::Gate;
use kv::core::quorum::Level;

pub use crate::scenario::World;
use crate::{
    coverage,
    scenario::{Plan, Scenario, TunedScenario, tuned, untuned},
    servers,
    system::Verdict,
};

impl World {
    /// Adapts a scenario to this simulation by removing the parts that it does not support.
    pub fn fit(self, mut scenario: Scenario) -> Scenario {
        match self {
            Self::Node => {
                scenario.cluster.world = self;
                scenario
            }
            Self::Full => untuned(&servers::fit_untuned(tuned(&scenario))),
        }
    }

    /// Like [`World::fit`], but also draws server settings and a drill for a scenario that moves to full servers.
    pub fn fit_tuned(self, mut scenario: TunedScenario) -> TunedScenario {
        match self {
            Self::Node => {
                scenario.cluster.world = self;
                scenario
            }
            Self::Full => servers::fit(scenario),
        }
    }

    /// Runs a scenario, and reports a panic as an invariant violation. `keep_text` retains the event log and the events
    /// for a story.
    pub fn run(self, scenario: &Scenario, keep_text: bool) -> Verdict {
        self.run_tuned(&tuned(scenario), keep_text)
    }

    /// Like [`World::run`], with the scenario's tuning and drill.
    pub fn run_tuned(self, scenario: &TunedScenario, keep_text: bool) -> Verdict {
        match self {
            Self::Node => nodes::run_caught(scenario, keep_text),
            Self::Full => servers::run_caught(scenario, keep_text),
        }
    }

    /// Like [`World::run_tuned`], for a plan. Full servers run only its scenario.
    pub fn run_plan(self, plan: &Plan, keep_text: bool) -> Verdict {
        match self {
            Self::Node => nodes::run_plan(plan, keep_text),
            Self::Full => servers::run_caught(plan, keep_text),
        }
    }

    /// Returns a plan that lists the faults that `plan` aims, and so can be saved and shrunk.
    pub fn pinned(self, plan: &Plan) -> Plan {
        harness::run::pinned(plan, || self.run_plan(plan, true))
    }

    /// Returns the coverage assertions of a sweep. If clients use only one level, omits those that need another.
    pub fn gates(self, only: Option<Level>) -> Vec<Gate> {
        match self {
            Self::Node => coverage::gates(only),
            Self::Full => servers::gates(only),
        }
    }

    /// Returns the events that are exempt from coverage assertions, with the reasons.
    pub fn never(self) -> Vec<(&'static str, &'static str)> {
        match self {
            Self::Node => coverage::never(),
            Self::Full => Vec::new(),
        }
    }

    /// Returns the command-line flag that selects this simulation.
    pub fn flag(self) -> &'static str {
        match self {
            Self::Node => "",
            Self::Full => " --world full",
        }
    }
}
