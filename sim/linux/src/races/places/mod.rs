//! The kinds of place at which a thread can stall. In each, the mode decides whether a pass is drawn or looked up in the list.

mod call_sites;
mod calls;
mod generated;
pub(crate) mod instructions;
pub(crate) mod lines;
