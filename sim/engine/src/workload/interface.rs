//! The trait of a workload, and the specifications as workloads.

use std::{fmt::Debug, hash::Hash, marker::PhantomData};

use derive_where::derive_where;
use serde::{Serialize, de::DeserializeOwned};

use super::anomaly::Anomaly;
use crate::{
    check::{
        linearizability::{self, DEFAULT_BUDGET, Entry, Verdict},
        spec::Spec,
    },
    record::history::{Outcome, RecordedOperation},
    util::random::Random,
};

/// The property that a history violates if the specification cannot explain it.
pub const LINEARIZABILITY: &str = "linearizability";
/// Reported if the checker ran out of its budget, so that an unchecked history never counts as a pass.
pub const UNDECIDED: &str = "linearizability undecided";

/// An operation in a history of the workload `W`.
pub type OperationOf<W> = RecordedOperation<<W as Workload>::Request, <W as Workload>::Response>;

/// The requests that clients make, and the check of their history.
#[diagnostic::on_unimplemented(
    message = "`{Self}` is not a workload",
    note = "choose one from `harness::workload` or `harness::specs`, or implement `harness::workload::Workload`"
)]
pub trait Workload: Send + Sync + 'static {
    /// A client request. Scenario files store it.
    type Request: Clone + Debug + Eq + Hash + Serialize + DeserializeOwned + Send + Sync + 'static;
    /// The response to a request.
    type Response: Clone + Debug + Eq + Hash + Send + Sync + 'static;

    /// Generates a request. `unique` is a small positive number that differs for each request of a run; derive written
    /// values from it, so that a read identifies its write.
    fn next_request(&self, random: &mut Random, unique: u64) -> Self::Request;

    /// Like [`next_request`](Self::next_request), which is its default, for a request that may refer to the `earlier` ones of its
    /// plan. The newest comes first.
    fn next_request_after(
        &self,
        earlier: &mut dyn Iterator<Item = &Self::Request>,
        random: &mut Random,
        unique: u64,
    ) -> Self::Request {
        let _ = earlier;
        self.next_request(random, unique)
    }

    /// Returns the names of its operations, if a user has defined them. Each must succeed in a sweep, none is a final request
    /// unless it is listed as one, and only the user's checks know their results.
    #[doc(hidden)]
    fn own_operations(&self) -> Vec<String> {
        Vec::new()
    }

    /// Returns the requests that read the entire state once the faults have healed. Their client is
    /// [`AUDITOR`](crate::low_level::history::AUDITOR). By default there are none, and a generated request runs
    /// instead.
    fn final_requests(&self) -> Vec<Self::Request> {
        Vec::new()
    }

    /// Returns the further final request that reads back what an operation of the run has acknowledged, if it needs one.
    #[doc(hidden)]
    fn final_request_after(
        &self,
        request: &Self::Request,
        response: &Self::Response,
    ) -> Option<Self::Request> {
        let _ = (request, response);
        None
    }

    /// Checks a history, whose operations are in the order of their invocations. Shrinking removes operations, so the
    /// check must be sound for any subset of the requests.
    ///
    /// # Errors
    ///
    /// Returns the first anomaly. A history that is malformed or cannot be decided is an error too.
    fn check_history(&self, history: &[OperationOf<Self>]) -> Result<(), Anomaly>;

    /// As `Spec::rotate_keys`.
    #[doc(hidden)]
    fn rotate_keys_of(&self, request: &mut Self::Request, generation: u32) {
        let _ = (request, generation);
    }

    /// Gives a request those arguments of an earlier one that could have been drawn for it too.
    #[doc(hidden)]
    fn reuse_arguments(&self, request: &mut Self::Request, earlier: &Self::Request) {
        let _ = (request, earlier);
    }

    /// As `Spec::read_back`.
    #[doc(hidden)]
    fn read_back_of(request: &Self::Request) -> Option<Self::Request> {
        let _ = request;
        None
    }

    /// Passes the specification to `visitor`, if the workload is one.
    #[doc(hidden)]
    fn visit_spec<V: SpecVisitor>(visitor: V) -> Option<V::Output> {
        let _ = visitor;
        None
    }
}

/// A function of the type of a specification.
#[doc(hidden)]
pub trait SpecVisitor {
    type Output;

    fn visit<S: Spec>(self) -> Self::Output;
}

impl<S: Spec> Workload for S {
    type Request = S::Request;
    type Response = S::Response;

    fn next_request(&self, random: &mut Random, unique: u64) -> S::Request {
        S::generate(random, unique)
    }

    fn final_requests(&self) -> Vec<S::Request> {
        S::final_reads()
    }

    fn check_history(&self, history: &[OperationOf<S>]) -> Result<(), Anomaly> {
        // A failed operation had no effect, and is left out. One with an unknown outcome gets no completion, so it may
        // take effect at any later time, or never.
        let mut history_indices = Vec::new();
        let mut entries = Vec::new();
        for (index, op) in history.iter().enumerate() {
            if !matches!(op.outcome, Outcome::Failed(_)) {
                let completion = op.returned.zip(op.outcome.answer());
                history_indices.push(index);
                entries.push(Entry::<S> { request: &op.action, invoked: op.invoked, completion });
            }
        }

        match linearizability::check(&entries, DEFAULT_BUDGET) {
            Verdict::Linearizable => Ok(()),
            Verdict::Violation { window, explanation, .. } => {
                let operations = window.into_iter().map(|entry| history_indices[entry]);
                Err(Anomaly::new(LINEARIZABILITY, explanation).with_operations(operations))
            }
            Verdict::Undecided { key } => {
                let message = format!(
                    "the checker took {DEFAULT_BUDGET} steps on the key {key:?} without a verdict"
                );
                Err(Anomaly::new(UNDECIDED, message))
            }
        }
    }

    fn visit_spec<V: SpecVisitor>(visitor: V) -> Option<V::Output> {
        Some(visitor.visit::<S>())
    }
}

/// The `Spec` of a node that serves the requests of the workload `W`, which has no sequential specification. Pass the
/// workload itself to `Sim::workload`.
#[derive_where(Clone, Debug, Default, PartialEq, Eq, Hash)]
pub struct Requests<W>(PhantomData<fn() -> W>);

impl<W: Workload> Spec for Requests<W> {
    type Request = W::Request;
    type Response = W::Response;

    const IS_SEQUENTIAL: bool = false;

    fn apply(&mut self, _: &W::Request) -> W::Response {
        panic!("`Requests` only names the types of a workload, and has no state")
    }

    fn generate(_: &mut Random, _: u64) -> W::Request {
        panic!(
            "`Requests` only names the types of a workload; pass the workload to `Sim::workload`"
        )
    }
}
