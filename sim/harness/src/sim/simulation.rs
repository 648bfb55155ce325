//! The options of a simulation, apart from the type of its nodes. The other modules here run it.

use std::time::Duration;

use crate::node::{boxed_node::NodeType, checks::Checks, failure::Output, workload::Workload};

/// The content of a [`Sim`](crate::Sim).
#[derive(Clone)]
pub(super) struct Simulation {
    pub(super) workload: Workload,
    pub(super) checks: Checks,
    pub(super) output: Output,
    pub(super) seeds: u64,
    pub(super) aimed_runs: Option<u32>,
    /// The names of the `sometimes` assertions that must be evaluated.
    pub(super) reached: Vec<&'static str>,
    pub(super) shrink_for: Duration,
    /// Whether a sweep goes on after a failure.
    pub(super) keeps_going: bool,
}

impl Simulation {
    /// Creates a simulation with the defaults.
    pub(super) fn new(node_type: NodeType) -> Self {
        Self {
            workload: Workload::default(),
            checks: Checks::new(node_type),
            output: Output::of_current_test(),
            seeds: 200,
            aimed_runs: None,
            reached: Vec::new(),
            shrink_for: Duration::from_secs(20),
            keeps_going: false,
        }
    }
}
