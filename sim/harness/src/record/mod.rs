//! What a run records: its history, event log, counters and trace.

pub mod history;
pub mod log;
pub mod tally;
pub mod trace;
