//! Checks that only the full-server simulation needs.

pub(super) mod compatibility;
pub(super) mod durability;
mod healed;
pub(super) mod pipeline_order;
mod resends;
pub(super) mod scan;
mod verdict;
pub(super) mod version_inference;
