//! What a traced run reports about its stalls. That only reads, so an explained run is the same as any other.

mod accesses;
pub(crate) mod conflicts;
mod event_loops;
pub(crate) mod event_order;
mod progress;
pub(crate) mod state;
pub(crate) mod variables;
