//! Coordination of client requests: writes, reads with read repair, and scans.

pub(super) mod batch;
pub(super) mod fast_path;
pub(super) mod get;
pub(super) mod put;
mod read_repair;
pub(super) mod scan;
mod zone_local;
