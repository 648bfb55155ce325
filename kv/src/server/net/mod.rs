//! Socket helpers.

pub(super) mod accept;
pub(super) mod dial;
pub(super) mod framing;
pub(super) mod peer_auth;
