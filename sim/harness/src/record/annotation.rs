//! Annotations: structured events that only stories and reports show. They affect neither the log's hash nor its text.

use serde::{Deserialize, Serialize};

use super::log::{Happened, Log};
use crate::system::System;

/// The label under which an annotation is stored as a [`Happened::Said`], with JSON as its text.
const LABEL: &str = "annotation";

/// An event about one node, for the reader of a story or report.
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
}

impl Annotation {
    /// Returns the annotation that an event holds, if any.
    pub fn of<S: System>(event: &Happened<S>) -> Option<Self> {
        let Happened::Said(LABEL, json) = event else { return None };
        serde_json::from_str(json).ok()
    }

    /// Wraps the annotation as a story event.
    pub fn into_event<S: System>(self) -> Happened<S> {
        Happened::Said(LABEL, serde_json::to_string(&self).expect("an annotation is plain data"))
    }
}

impl<S: System> Log<S> {
    /// Records an annotation at `at` microseconds into the run. It is built only if the log keeps its text.
    pub fn annotate(&mut self, at: u64, annotation: impl FnOnce() -> Annotation) {
        self.tell(at, || annotation().into_event());
    }
}
