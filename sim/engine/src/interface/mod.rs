//! The low-level interface between a system under test and the simulator.

pub mod ideal_journal;
pub mod journal;
pub mod segment;
pub mod system;
