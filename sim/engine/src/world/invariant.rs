//! Step invariants: checks that run after every step, and fail the run immediately.

use crate::{
    check::violation::Violation,
    events::log::Log,
    interface::system::{RecordedOperationOf, System},
    record::tally::Tally,
    world::host::Hosts,
};

/// A system with step invariants.
pub trait HasInvariants: System {
    /// The invariant checker. Use `()` for none.
    type Watch: Invariant<Self>;
    /// The name of the property that is violated if a node's own journal loses durable entries.
    const DURABILITY: &str = "durability";
}

/// The context passed to an invariant checker.
pub struct StepContext<'a, S: System> {
    /// Microseconds since the run began.
    pub at_us: u64,
    /// The cluster configuration.
    pub setup: &'a S::Setup,
    /// The nodes and their journals.
    pub hosts: &'a Hosts<S>,
    /// The run's counters, for coverage events.
    pub tally: &'a mut Tally,
    /// The event log, for adding lines to the story.
    pub log: &'a mut Log<S>,
}

/// An invariant checker, which observes every step of a run.
pub trait Invariant<S: System>: Sized {
    /// Creates the checker before any node starts. Also returns a violation if the initial state already has one.
    fn new(setup: &S::Setup, birth: &S::Birth) -> (Self, Option<Violation>);

    /// Checks a node that has just started and recovered its journal.
    ///
    /// # Errors
    ///
    /// Returns the violation if an invariant does not hold.
    fn started(&mut self, context: &mut StepContext<'_, S>, node: u32) -> Result<(), Violation> {
        let _ = (context, node);
        Ok(())
    }

    /// Checks a node after a step. The entries that the step appended start at journal index `from`.
    ///
    /// # Errors
    ///
    /// Returns the violation if an invariant does not hold.
    fn stepped(
        &mut self,
        context: &mut StepContext<'_, S>,
        node: u32,
        from: usize,
    ) -> Result<(), Violation> {
        let _ = (context, node, from);
        Ok(())
    }

    /// Checks a node after its journal entries `from..upto` have become durable.
    ///
    /// # Errors
    ///
    /// Returns the violation if an invariant does not hold.
    fn synced(
        &mut self,
        context: &mut StepContext<'_, S>,
        node: u32,
        from: usize,
        upto: usize,
    ) -> Result<(), Violation> {
        let _ = (context, node, from, upto);
        Ok(())
    }

    /// Checks the successful result with which `operation` is about to complete.
    ///
    /// # Errors
    ///
    /// Returns the violation if an invariant does not hold.
    fn answered(
        &mut self,
        context: &mut StepContext<'_, S>,
        operation: &RecordedOperationOf<S>,
        answer: &S::Answer,
    ) -> Result<(), Violation> {
        let _ = (context, operation, answer);
        Ok(())
    }
}

impl<S: System> Invariant<S> for () {
    fn new(_: &S::Setup, _: &S::Birth) -> (Self, Option<Violation>) {
        ((), None)
    }
}
