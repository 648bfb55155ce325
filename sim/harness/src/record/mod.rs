//! Records of a run: its history, event log, counters and step trace.

pub mod annotation;
pub mod history;
pub mod log;
pub mod tally;
pub mod trace;
