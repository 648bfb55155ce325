//! Eras, or pause generations: the numbered periods between a node's pauses.

use super::detector::{PauseDetector, Times};
use crate::{
    core::{
        time::Micros,
        types::{Epoch, Incarnation},
    },
    node::sync::atomic::{AtomicU64, Ordering},
};

/// A pause generation: the period between two pauses of a node. Unique across the node's incarnations.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Era(pub u64);

impl Era {
    const PAUSES_BITS: u32 = 32;

    /// Returns the number of pauses between the node's start and this era.
    pub fn pauses(self) -> u64 {
        self.0 & ((1 << Self::PAUSES_BITS) - 1)
    }
}

/// A detected pause.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Pause {
    /// The era that starts when the pause ends.
    pub era: Era,
    /// An approximate lower bound on its length.
    pub length: Micros,
}

/// A node's pause detector and its current era.
pub(crate) struct Pauses {
    pub(crate) detector: PauseDetector,
    pub(crate) era: AtomicU64,
    /// The latest era in which a majority confirmed that this node's ring is current, and that ring's epoch.
    pub(crate) confirmed: AtomicU64,
    pub(crate) confirmed_epoch: AtomicU64,
}

impl Pauses {
    pub(crate) fn new(threshold: Micros, incarnation: Incarnation, times: Times) -> Self {
        let first = u64::from(incarnation.0) << Era::PAUSES_BITS;
        Self {
            detector: PauseDetector::new(threshold, times),
            era: AtomicU64::new(first),
            // The first era follows no pause, so it needs no confirmation.
            confirmed: AtomicU64::new(first),
            confirmed_epoch: AtomicU64::new(0),
        }
    }

    #[inline]
    pub(crate) fn era(&self) -> Era {
        Era(self.era.load(Ordering::Acquire))
    }

    /// Returns whether a shard at `epoch` may coordinate requests from `era`.
    #[inline]
    pub(crate) fn admits(&self, era: Era, epoch: Epoch) -> bool {
        era == self.era()
            && era.0 == self.confirmed.load(Ordering::Acquire)
            && epoch.0 >= self.confirmed_epoch.load(Ordering::Acquire)
    }
}
