//! The early release of large results.
//!
//! A result is a copy of the entire value, even if only its expiry time has changed. It leaves the register in the slot's next
//! round, and an idle slot has one only after a batch's lifetime. A pass over many keys would thus hold most of the data twice.
//! So once the registers are large, a proposer follows each round that leaves a large result with one that has no batch. That
//! is the round that an empty batch would cause, and it keeps pace with the commands because each pays for its own.

use super::{proposers::Proposer, state::Registers};

/// The size of a node's register contents above which its proposers release results early. Below it, the commands on a few hot
/// keys do not wait for additional rounds.
pub(super) const MAX_IDLE_CONTENT_BYTES: usize = 4 * 1024 * 1024;
/// Smaller results are not worth a round: in all slots together they take 16 MiB.
const MIN_RELEASED_BYTES: usize = 1024;

impl Registers {
    /// Returns whether a proposer must run a round only to drop its results. At rest they are all on a majority, so one
    /// round drops them all.
    pub(super) fn must_release_results(&self, proposer: &Proposer) -> bool {
        let must_release = self.content_bytes > knob!(MAX_IDLE_CONTENT_BYTES)
            && proposer.is_at_rest()
            && proposer.contents.pending_bytes() >= knob!(MIN_RELEASED_BYTES);
        if must_release {
            probe!(crate::knobs::reach("registers: results were released early"));
        }
        must_release
    }
}
