//! Background repair: hinted handoff and anti-entropy.

pub(super) mod anti_entropy;
pub(super) mod digest_tree;
pub(super) mod hinted_handoff;
