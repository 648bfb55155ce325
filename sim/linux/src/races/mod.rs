//! The search for races: the stalls of single threads, as on a busy machine, and their explanations.
//!
//! Computing takes no simulated time, so the window between two statements has no width. A stall gives it one. As in DataCollider
//! (Erickson et al., "Effective Data-Race Detection for the Kernel", 2010), a seed puts breakpoints on a sample of a program's points,
//! and a thread that reaches one may be delayed there.
//!
//! A breakpoint at which no thread stalls leaves no trace: it moves no clock, and draws nothing from the scheduler. So the list of a run's
//! stalls repeats that run, and a shorter list is a simpler run.
//!
//! | Modules | Contents |
//! | --- | --- |
//! | `places` | For each kind of place, whether a thread that passes one stalls |
//! | `stalling` | The start of a stall, and its description |
//! | `holds` | The length of the stall of a late thread |
//! | `state` | `Races`, which holds all state |
//! | `explanation`, `tasks`, `watch` | What other threads do during a stall; the state of each thread and process; the notes on single tests |
//! | `stalls` | Counts, odds and breakpoints |

pub(crate) mod explanation;
mod holds;
pub(crate) mod places;
mod stalling;
pub(crate) mod stalls;
pub(crate) mod state;
mod tasks;
pub(crate) mod watch;
