//! Counters and measurements.

pub(super) mod commands;
pub(super) mod histogram;
pub(super) mod meter;
pub(super) mod ops_per_sec;
pub(super) mod process;
pub(super) mod requests;
pub(super) mod slowlog;
