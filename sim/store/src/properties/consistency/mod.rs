//! The guarantees of the consistency levels.

pub(crate) mod conditional;
pub mod key_spec;
pub mod linearizability;
pub mod monotonic_reads;
pub mod one_all_overlap;
pub mod quorum_visibility;
pub mod session_guarantees;
pub mod write_order;
