//! The result of a run.

use std::time::Duration;

use derive_where::derive_where;

use crate::{
    check::violation::Violation,
    events::{annotation::Annotation, log::StoryEvents, trace::RecordedStep},
    input::{network::Sent, plan::PlannedFault},
    interface::system::RecordedOperationOf,
    record::tally::Tally,
    run::property::HasProperties,
};

/// The result of a run.
#[derive_where(Default)]
pub struct Verdict<S: HasProperties> {
    /// The first violation, if any.
    pub violation: Option<Violation>,
    /// The hash of the event log.
    pub hash: u64,
    /// The text of the event log, if the run had `keep_text`.
    pub text: Option<String>,
    /// The events for the story, if the run had `keep_text`.
    pub told: StoryEvents<S>,
    /// The number of events in the log.
    pub events: u64,
    /// The run's counters.
    pub tally: Tally,
    /// The history of client operations.
    pub history: Vec<RecordedOperationOf<S>>,
    /// Each node's final state for the violation's key.
    pub held: Vec<(u32, S::Held)>,
    /// The length of the run, in microseconds of simulated time.
    pub simulated_us: u64,
    /// The time from healing to convergence in microseconds, if the cluster converged.
    pub converged_us: Option<u64>,
    /// The CPU time that the run used on other threads.
    pub cpu_beside: Duration,
    /// Each node's inputs and effects, if [`Run::record_steps`](super::Run::record_steps) was called.
    pub trace: Vec<RecordedStep<S>>,
    /// The fate of each message that no partition dropped, if the run had `keep_text`.
    pub sent: Vec<Sent>,
}

impl<S: HasProperties> Verdict<S> {
    /// Iterates over the planned and aimed faults that began, if the run had `keep_text`.
    pub fn planned_faults(&self) -> impl Iterator<Item = PlannedFault> {
        self.told.iter().filter_map(|(_, event)| match Annotation::of(event)? {
            Annotation::FaultBegan(fault) => Some(fault),
            _ => None,
        })
    }
}
