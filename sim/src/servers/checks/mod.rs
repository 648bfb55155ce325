//! Checks that only the full-server simulation needs.

pub(super) mod pipeline_order;
pub(super) mod scan;
pub(super) mod version_inference;
