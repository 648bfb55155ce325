//! The stalls of single threads, as on a busy machine.
//!
//! Computing takes no simulated time, so the window between two statements has no width. A stall gives it one. As in DataCollider
//! (Erickson et al., "Effective Data-Race Detection for the Kernel", 2010), a seed puts breakpoints on a sample of a program's points,
//! and a thread that reaches one may be delayed there.
//!
//! A breakpoint at which no thread stalls leaves no trace: it moves no clock, and draws nothing from the scheduler. So the list of a run's
//! stalls repeats that run, and a shorter list is a simpler run.

pub(crate) mod breakpoints;
pub(crate) mod conflicts;
pub(crate) mod delays;
pub(crate) mod event_order;
pub(crate) mod explanation;
pub(crate) mod lines;
pub(crate) mod listed;
pub(crate) mod odds;
pub(crate) mod passes;
pub(crate) mod sites;
pub(crate) mod source;
mod strategy;
pub(crate) mod variables;
