//! Commands that show, change and plan the ring.

mod admin_client;
pub(super) mod limits;
pub(super) mod membership;
pub(super) mod plan;
pub(super) mod rebalance;
pub(super) mod status;
pub mod svg;
