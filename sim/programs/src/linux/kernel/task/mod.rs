//! Threads and processes. The program sees only ids of ours.

mod family;
pub(crate) mod process;
pub(crate) mod scheduler;
pub(crate) mod signals;
pub(crate) mod table;
pub(crate) mod thread;
