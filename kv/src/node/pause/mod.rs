//! Detection of process pauses.

pub mod detector;
pub(super) mod era;
