//! The stalls of single threads, as on a busy machine.
//!
//! Computing takes no simulated time, so the window between two statements has no width. A stall gives it one. As in DataCollider
//! (Erickson et al., "Effective Data-Race Detection for the Kernel", 2010), a seed puts breakpoints on a sample of a program's points,
//! and a thread that reaches one may be delayed there.
//!
//! A breakpoint at which no thread stalls leaves no trace: it moves no clock, and draws nothing from the scheduler. So the list of a run's
//! stalls repeats that run, and a shorter list is a simpler run.

pub(crate) mod explanation;
mod holds;
pub(crate) mod places;
pub(crate) mod stalls;
pub(crate) mod state;
pub(crate) mod watch;
