//! The terms in which a search follows the single tests of a command.

use std::time::Duration;

/// The directory that holds a runner's plug-ins and reports. Every node has `/dev/shm` in memory, also in an image.
pub const SUPPORT_DIRECTORY: &str = "/dev/shm/orrery-sim";
/// The file to which a plug-in writes its events. It exists only in a watched run.
pub const EVENTS_FILE: &str = "/dev/orrery-sim-events";

/// The totals of a machine since its start.
#[derive(Clone, Copy, Default)]
pub struct Usage {
    pub uptime: Duration,
    /// The part of that in which some thread has run.
    pub busy: Duration,
    /// The numbers of the threads and processes that have started, of their system calls, and of those that have waited.
    pub threads: u64,
    pub calls: u64,
    pub waits: u64,
    /// The number of the threads that have not ended.
    pub live_threads: usize,
    /// The number of requests for random bytes.
    pub random_draws: u64,
}

/// A period in which one thread has run or stalled.
#[derive(Clone)]
pub struct Span {
    pub(crate) thread: u32,
    /// The thread's description, such as `thread 1002 (worker)`.
    pub label: String,
    /// Its uptimes.
    pub start: Duration,
    pub end: Duration,
    pub is_stall: bool,
}
