//! Data movement for slots that change owners.

pub(super) mod handover;
pub(super) mod pull;
