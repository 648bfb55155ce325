//! The limits on keys and values, for threads that take no lock.
//!
//! A node's state machines adopt a ring one by one. While the ring raises the limits, a command may run under either.

use super::atomic::{AtomicU64, Ordering};
use crate::core::types::Limits;

/// A lower and an upper bound on the limits of a node's state machines.
pub(crate) struct LimitBounds {
    lower: AtomicU64,
    upper: AtomicU64,
}

/// Neither limit ever falls, so the later of two pairs has the larger encoding.
fn encode(Limits { key, value }: Limits) -> u64 {
    (key as u64) << u32::BITS | value as u64
}

fn decode(bits: u64) -> Limits {
    Limits { key: (bits >> u32::BITS) as usize, value: bits as u32 as usize }
}

impl LimitBounds {
    pub(crate) fn new(limits: Limits) -> Self {
        Self { lower: AtomicU64::new(encode(limits)), upper: AtomicU64::new(encode(limits)) }
    }

    /// Call this before any state machine has the higher limits.
    pub(crate) fn begin_raise(&self, limits: Limits) {
        self.upper.fetch_max(encode(limits), Ordering::AcqRel);
    }

    /// Call this once every state machine has them.
    pub(crate) fn complete_raise(&self, limits: Limits) {
        self.lower.fetch_max(encode(limits), Ordering::AcqRel);
    }

    pub(crate) fn lower(&self) -> Limits {
        decode(self.lower.load(Ordering::Acquire))
    }

    pub(crate) fn upper(&self) -> Limits {
        decode(self.upper.load(Ordering::Acquire))
    }
}
