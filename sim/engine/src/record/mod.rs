//! The results of a run that do not depend on the system: its history, its counters, and its use of the host.

pub mod costs;
pub mod cpu_time;
pub mod fault_log;
pub mod history;
pub mod host_reads;
pub mod live_status;
pub mod omission;
pub mod tally;
pub mod wait_loops;
