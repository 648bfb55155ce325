//! What a scenario runs on.

pub mod nodes;

use harness::tally::Gate;
use kv::core::quorum::Level;

pub use crate::scenario::World;
use crate::{coverage, scenario::Scenario, servers, system::Verdict};

impl World {
    /// Leaves out of a scenario what this world has no part for.
    pub fn fit(self, mut scenario: Scenario) -> Scenario {
        match self {
            Self::Node => {
                scenario.cluster.world = self;
                scenario
            }
            Self::Full => servers::fit(scenario),
        }
    }

    /// Runs a scenario; a panic is a violated invariant. `keep_text`: keep the log's text, and what a story tells.
    pub fn run(self, scenario: &Scenario, keep_text: bool) -> Verdict {
        match self {
            Self::Node => nodes::run_caught(scenario, keep_text),
            Self::Full => servers::run_caught(scenario, keep_text),
        }
    }

    /// What a sweep must have seen. Where clients use one level only, what happens at others only is left out.
    pub fn gates(self, only: Option<Level>) -> Vec<Gate> {
        match self {
            Self::Node => coverage::gates(only),
            Self::Full => servers::gates(only),
        }
    }

    /// What no sweep is asked for, and why not.
    pub fn never(self) -> Vec<(&'static str, &'static str)> {
        match self {
            Self::Node => coverage::never(),
            Self::Full => Vec::new(),
        }
    }

    /// The flag that makes the same choice again.
    pub fn flag(self) -> &'static str {
        match self {
            Self::Node => "",
            Self::Full => " --world full",
        }
    }
}
