//! The parts of a plan that have not happened in its run.

use crate::input::fault::FaultKind;

/// The reason for an entry whose time comes too late.
pub(crate) const AFTER_HEALING: &str = "the faults heal first";
/// The reason for an entry that needs a running node.
pub(crate) const NODE_DOWN: &str = "the node is down";
/// The reason for an entry that the test rules out.
pub(crate) const NOT_PERMITTED: &str = "the roles of the test do not allow it";

/// A part of a plan that has not happened.
pub(crate) struct Omission {
    /// The time at which it was due, in microseconds.
    pub(crate) at_us: u64,
    pub(crate) subject: Subject,
    pub(crate) reason: &'static str,
}

pub(crate) enum Subject {
    Fault(FaultKind),
    /// The description of an action, an administrative step, or some requests.
    Work(String),
}
