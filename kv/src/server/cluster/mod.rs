//! Peer transport and membership.

pub(super) mod advertise;
pub(super) mod bootstrap;
pub(super) mod capacity;
pub(super) mod clock_skew;
pub(super) mod dialer;
mod feedback;
mod flow_control;
pub(super) mod handshake;
pub(super) mod join;
pub(super) mod joiner;
pub(super) mod membership_log;
pub(super) mod migration;
pub(super) mod relocation;
pub(super) mod transport;
pub(super) mod zones;
