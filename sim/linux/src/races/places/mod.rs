//! The kinds of place at which a thread can stall.

mod call_sites;
pub(crate) mod instructions;
pub(crate) mod lines;
