//! Server settings and limits.

pub mod connection_limits;
pub(super) mod fatal;
pub(super) mod identity;
pub(super) mod options;
pub(crate) mod redundancy;
pub(crate) mod ring_settings;
pub(super) mod settings;
pub(super) mod tls_options;
