//! What the disk of a machine is like.

use std::time::Duration;

/// What the disk of a machine is like.
#[derive(Clone, Copy, Debug, Default)]
pub struct Disk {
    /// How long it takes to make safe what was written.
    pub sync_time: Duration,
    /// There is no room for anything new.
    pub is_full: bool,
    /// So many syncs will fail.
    pub failures: u32,
    /// One sync in so many fails, as long as any will.
    pub fails_one_in: u32,
    /// It was full, or a sync failed: a process may have ended for that.
    pub had_faults: bool,
}
