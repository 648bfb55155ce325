//! The parts of a plan that have not happened in its run.

use crate::input::fault::FaultKind;

/// The reason for an entry whose time comes too late.
pub const AFTER_HEALING: &str = "the faults heal first";
/// The reason for an entry that needs a running node.
pub const NODE_DOWN: &str = "the node is down";
/// The reason for an entry that the test rules out.
pub const NOT_PERMITTED: &str = "the roles of the test do not allow it";

/// A part of a plan that has not happened.
pub struct Omission {
    /// The time at which it was due, in microseconds.
    pub at_us: u64,
    pub subject: Subject,
    pub reason: &'static str,
}

pub enum Subject {
    Fault(FaultKind),
    /// The description of an action, an administrative step, or some requests.
    Work(String),
}
