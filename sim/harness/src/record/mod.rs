//! The results of a run that do not depend on the system: its history and its counters.

pub mod history;
pub mod tally;
