//! The faults of a plan.

use serde::{Deserialize, Serialize};

use crate::{
    input::{
        fault::FaultKind,
        scenario::sense::{MAX_US, Sense, within},
    },
    util::text::nodes,
};

/// A fault of any kind, timed to the microsecond. It begins before any other event of its time.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
#[non_exhaustive]
pub struct PlannedFault {
    /// The start time, in microseconds.
    pub at_us: u64,
    /// The duration, in microseconds. Every fault ends at the latest when the run heals.
    pub for_us: u64,
    /// The kind of fault.
    pub kind: PlannedKind,
}

impl PlannedFault {
    /// Creates a fault that begins at `at_us` and lasts `for_us` microseconds.
    pub fn new(at_us: u64, for_us: u64, kind: impl Into<PlannedKind>) -> Self {
        Self { at_us, for_us, kind: kind.into() }
    }

    pub(super) fn check(&self) -> Sense {
        within("a fault's at_us", self.at_us, 0..=MAX_US)?;
        within("a fault's for_us", self.for_us, 0..=MAX_US)?;
        self.kind.basic().map_or(Ok(()), FaultKind::check)
    }
}

/// A kind of fault, with its parameters: the extensible successor of [`FaultKind`].
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(test, derive(strum::EnumCount))]
#[non_exhaustive]
pub enum PlannedKind {
    /// A kind that a scenario can hold too.
    Basic(FaultKind),
    /// Messages from the first set of nodes to the second queue up, and all arrive when the fault ends.
    Clog(Vec<u32>, Vec<u32>),
    /// No fsync of the node completes until the fault ends. The node keeps running.
    StalledFsync(u32),
}

impl From<FaultKind> for PlannedKind {
    fn from(kind: FaultKind) -> Self {
        Self::Basic(kind)
    }
}

impl PlannedKind {
    pub(crate) const CLOG: &str = "clogged link";
    pub(crate) const STALLED_FSYNC: &str = "stalled fsync";

    /// Returns the name used in logs and tables.
    pub fn name(&self) -> &'static str {
        match self {
            Self::Basic(kind) => kind.name(),
            Self::Clog(..) => Self::CLOG,
            Self::StalledFsync(_) => Self::STALLED_FSYNC,
        }
    }

    pub(crate) fn basic(&self) -> Option<&FaultKind> {
        if let Self::Basic(kind) = self { Some(kind) } else { None }
    }

    /// Returns the nodes that the fault names explicitly.
    pub(crate) fn nodes(&self) -> Vec<u32> {
        match self {
            Self::Basic(kind) => kind.nodes(),
            Self::Clog(from, to) => [&from[..], to].concat(),
            Self::StalledFsync(node) => vec![*node],
        }
    }

    /// Describes the start of the fault, for a story.
    pub(crate) fn beginning(&self) -> String {
        match self {
            Self::Basic(kind) => kind.beginning(),
            Self::Clog(from, to) => {
                format!("clogged link: messages from {} to {} queue up", nodes(from), nodes(to))
            }
            Self::StalledFsync(node) => format!("n{node}'s fsyncs stall"),
        }
    }

    /// Describes the end of the fault, for a story.
    pub(crate) fn ending(&self) -> String {
        match self {
            Self::Basic(kind) => kind.ending(),
            Self::Clog(from, to) => format!("the clog from {} to {} ends", nodes(from), nodes(to)),
            Self::StalledFsync(node) => format!("the stall of n{node}'s fsyncs ends"),
        }
    }
}
