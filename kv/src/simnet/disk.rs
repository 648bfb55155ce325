//! The fault settings of a simulated host's disk.

use std::time::Duration;

/// The latency and faults of a host's disk.
#[derive(Clone, Copy, Debug, Default)]
pub struct Disk {
    /// The latency of an fsync.
    pub sync_time: Duration,
    /// Whether the disk is full.
    pub is_full: bool,
    /// The number of fsyncs that will still fail.
    pub failures: u32,
    /// One fsync in this many fails, until `failures` is used up.
    pub fails_one_in: u32,
    /// Whether the disk was ever full or failed an fsync, which can explain a process's exit.
    pub had_faults: bool,
}
