//! Dispatch to the node simulation or the full-server simulation.
//!
//! A *scenario* is the input of a run. A *plan* adds further faults, some of which are *aimed*: the run decides when they
//! strike. A *drill* is a final fault on full servers. A *sweep* runs many seeds.

mod guard;
pub mod nodes;

use std::thread;

use kv::core::quorum::Level;
use sim_engine::low_level::tally::CoverageAssertion;

pub use crate::scenario::World;
use crate::{
    coverage,
    generate::edge_cases::{self, lost_messages},
    scenario::{Plan, Scenario, healthy::is_healthy},
    servers,
    system::Verdict,
};

impl World {
    /// Adapts a scenario to this simulation by removing the parts that it does not support.
    /// A scenario that moves to full servers also draws their settings and a drill.
    pub fn fit(self, mut scenario: Scenario) -> Scenario {
        match self {
            Self::Node => {
                scenario.cluster.world = self;
                scenario
            }
            Self::Full => servers::fit(scenario),
        }
    }

    /// Like [`World::fit`], and adds edge cases: unusual keys, long outages, the loss of one kind of message, graceful
    /// stops and stray files.
    pub fn fit_with_edge_cases(self, scenario: Scenario) -> Scenario {
        let mut scenario = self.fit(edge_cases::add(scenario, self));
        match self {
            // A scenario in which nothing goes wrong stays that way.
            Self::Node if is_healthy(&scenario) => {}
            Self::Node => {
                // A trial run shows which messages occur, so that the loss can hit some.
                let traffic = nodes::traffic_of(&scenario);
                scenario.cluster.tuning.lost_messages = lost_messages::draw(&scenario, &traffic);
            }
            Self::Full => edge_cases::add_to_servers(&mut scenario),
        }
        scenario
    }

    /// Runs a scenario, and reports a panic as an invariant violation. `keep_text` retains the event log and the events
    /// for a story.
    pub fn run(self, scenario: &Scenario, keep_text: bool) -> Verdict {
        match self {
            Self::Node => nodes::run_caught(scenario, keep_text),
            Self::Full => run_servers(scenario, keep_text),
        }
    }

    /// Like [`World::run`], for a plan. Full servers run only its scenario.
    pub fn run_plan(self, plan: &Plan, keep_text: bool) -> Verdict {
        match self {
            Self::Node => nodes::run_plan(plan, keep_text),
            Self::Full => run_servers(plan, keep_text),
        }
    }

    /// Returns a plan that lists the faults that `plan` aims, and so can be saved and shrunk.
    pub fn pinned(self, plan: &Plan) -> Plan {
        sim_engine::low_level::run::pinned(plan, || self.run_plan(plan, true))
    }

    /// Returns the coverage assertions of a sweep. If clients use only one level, omits those that need another.
    pub fn gates(self, only: Option<Level>) -> Vec<CoverageAssertion> {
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

/// Runs a scenario with full servers. Each run gets its own thread.
fn run_servers(scenario: &Scenario, keep_text: bool) -> Verdict {
    let run = || guard::guarded(World::Full, scenario, || servers::run_here(scenario, keep_text));
    thread::scope(|scope| scope.spawn(run).join().expect("panics are caught"))
}
