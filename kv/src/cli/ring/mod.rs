//! Commands that show, change and plan the ring.

pub(super) mod membership;
pub(super) mod plan;
pub(super) mod status;
pub mod svg;
