//! What a traced run reports about its stalls. That only reads, so an explained run is the same as any other.

mod accesses;
mod conflicts;
mod event_loops;
mod event_order;
mod lines;
mod progress;
pub(super) mod state;
pub(crate) mod variables;
