//! The counts and the draws that decide on stalls. They read no thread of the kernel, and hold none.

pub(crate) mod breakpoints;
pub(crate) mod delays;
pub(crate) mod lines;
pub(crate) mod listed;
pub(crate) mod odds;
pub(crate) mod passes;
pub(crate) mod sites;
mod strategy;
