//! Annotations: structured events that only stories and reports show. They affect neither the log's hash nor its text.

use serde::{Deserialize, Serialize};

use super::log::{Log, StoryEvent};
use crate::{
    input::{
        fault::FaultKind,
        plan::{PlannedFault, SiteFault},
    },
    interface::system::System,
};

/// The label under which an annotation is stored as a [`StoryEvent::Said`], with JSON as its text.
const LABEL: &str = "annotation";

/// An event for the reader of a story or report.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub enum Annotation {
    /// A remark by a node.
    Note {
        /// The node.
        node: u32,
        /// The remark.
        text: String,
    },
    /// A change of a node's status, such as its role and term.
    Status {
        /// The node.
        node: u32,
        /// The new status.
        text: String,
    },
    /// An entry appended to a node's journal. It is not durable until an [`Annotation::Fsync`] covers its position.
    Append {
        /// The node.
        node: u32,
        /// The entry's 1-based position. After a crash, new entries reuse the positions of lost ones.
        position: u64,
        /// The entry, as [`System::show_entry`] formats it.
        text: String,
    },
    /// A completed fsync of a node's journal.
    Fsync {
        /// The node.
        node: u32,
        /// The position up to which the entries are now durable.
        upto: u64,
    },
    /// An entry that compaction removes from a node's own journal. If it is live, an [`Annotation::Append`] follows.
    Compacted {
        /// The node.
        node: u32,
        /// The entry, as [`System::show_entry`] formats it.
        text: String,
    },
    /// A message whose fate the scenario's network schedule decides. After shrinking, the failure depends on that fate.
    Necessary {
        /// The id of the message, whose [`StoryEvent::Sent`] precedes this annotation.
        message: u64,
    },
    /// The start of a planned or aimed fault. If its kind is basic, a [`StoryEvent::FaultBegan`] follows.
    FaultBegan(PlannedFault),
    /// A node has reached the site at which this fault has waited.
    SiteReached(SiteFault),
    /// The end of a fault whose kind is not basic.
    FaultEnded(FaultKind),
    /// The operator has compared the replicas, and they agree.
    Converged,
    /// A node's state when the run ends.
    FinalState {
        /// The node.
        node: u32,
        /// Its status, and what it waits for.
        text: String,
    },
    /// Entries that a crash leaves on the disk, although no fsync has covered them.
    WriteBack {
        /// The node.
        node: u32,
        /// The position up to which the entries are now durable.
        upto: u64,
    },
    /// An edge of the cycle of dependencies that a checker has found.
    Dependency {
        /// The history index of the operation that must come first.
        from: usize,
        /// That of the operation that must follow.
        to: usize,
        /// The short name of the reason.
        kind: String,
    },
    /// A line that a program has written to its outputs.
    Log {
        /// The node.
        node: u32,
        /// The line.
        text: String,
    },
    /// The delay of one thread of a program.
    Stall {
        /// The node.
        node: u32,
        /// The thread, the length and the place.
        text: String,
    },
    /// The crash of a program between two file operations.
    CrashPoint {
        /// The node.
        node: u32,
        /// Whether only the process dies.
        is_kill: bool,
        /// The operation that it does not reach.
        operation: String,
    },
    /// A program's own words for an operation that has not succeeded.
    OperationError {
        /// The history index of the operation.
        operation: usize,
        /// The error.
        text: String,
    },
    /// A stall that a program's seed has drawn.
    DrawnStall {
        /// The node.
        node: u32,
        /// The line with which a plan lists it.
        line: String,
        /// The time since the program has started, in microseconds.
        uptime_us: u64,
    },
    /// A server has referred an operation to another node.
    Redirection {
        /// The history index of the operation.
        operation: usize,
        /// That node.
        node: u32,
    },
    /// A stall that the plan lists has begun.
    ListedStall {
        /// The node.
        node: u32,
        /// The line with which the plan lists it.
        line: String,
    },
    /// A part of the plan that has not happened. These are the last events of a run of nodes that passes.
    Omission {
        /// The time at which it was due, in microseconds.
        at_us: u64,
        /// The fault, the step or the requests.
        what: String,
        /// The reason.
        reason: String,
    },
    /// The fault that the [`Annotation::Omission`] after it describes.
    OmittedFault(FaultKind),
}

impl Annotation {
    /// Returns the annotation that an event holds, if any.
    pub fn of<S: System>(event: &StoryEvent<S>) -> Option<Self> {
        let StoryEvent::Said(LABEL, json) = event else { return None };
        serde_json::from_str(json).ok()
    }

    /// Wraps the annotation as a story event.
    pub fn into_event<S: System>(self) -> StoryEvent<S> {
        StoryEvent::Said(LABEL, serde_json::to_string(&self).expect("an annotation is plain data"))
    }
}

impl<S: System> Log<S> {
    /// Records an annotation at `at` microseconds into the run. It is built only if the log keeps its text.
    pub fn annotate(&mut self, at: u64, annotation: impl FnOnce() -> Annotation) {
        self.tell(at, || annotation().into_event());
    }
}
