//! Threads and processes. The program sees only ids of ours.

pub(crate) mod choices;
mod family;
mod job_control;
pub(crate) mod limits;
mod pace;
pub(crate) mod process;
pub(crate) mod scheduler;
pub(crate) mod signals;
pub(crate) mod table;
pub(crate) mod thread;
pub(crate) mod timers;
pub(crate) mod wait_loops;
