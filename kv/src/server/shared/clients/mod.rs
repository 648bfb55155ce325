//! The state that client connections share.

pub mod connections;
pub mod limit;
pub mod lobby;
pub mod memory;
pub mod pause_counter;
pub mod throttle;
