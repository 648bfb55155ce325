//! Commands that describe or change the node: INFO, RING, CLUSTER and health checks.

pub(super) mod cluster;
pub(super) mod health;
pub(super) mod info;
pub(super) mod introspection;
pub(super) mod readiness;
pub(super) mod ring;
pub(super) mod vitals;
