//! Counters and measurements.

pub(super) mod ops_per_sec;
pub(super) mod process;
pub(super) mod requests;
pub(super) mod slowlog;
