//! The results of a run that do not depend on the system: its history, its counters, and its use of the host.

pub(crate) mod costs;
pub(crate) mod cpu_time;
pub(crate) mod fault_log;
pub mod history;
pub(crate) mod host_reads;
pub(crate) mod live_status;
pub(crate) mod omission;
pub mod tally;
pub(crate) mod wait_loops;
