//! The disks of a scenario.

/// The configuration of the nodes' simulated disks, including their fault rates.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Disks {
    /// The sector size in bytes. Each sector is written independently.
    pub sector_bytes: usize,
    /// The maximum number of failed fsyncs before the faults heal. After each, the process exits and restarts.
    pub sync_fails: u32,
    /// One fsync in this many fails, until `sync_fails` is used up. At least 1.
    pub sync_fails_one_in: u32,
    /// The maximum number of startups that a power failure interrupts before the faults heal.
    pub cut_starts: u32,
}
