//! The copies of messages that late duplicates deliver, and by which resets find their connections.

use std::collections::BTreeMap;

use crate::input::{fault::FaultKind, plan::PlannedFault};

/// The last message on a link by a certain time.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct CopyKey {
    pub(super) from: u32,
    pub(super) to: u32,
    pub(super) sent_us: u64,
}

/// The copies of the messages that faults refer to.
pub(crate) struct Copies<M>(BTreeMap<CopyKey, Option<M>>);

impl<M: Clone> Copies<M> {
    pub(super) fn for_faults(faults: &[PlannedFault]) -> Self {
        let mut copies = Self(BTreeMap::new());
        for fault in faults {
            if let FaultKind::LateDuplicate { from, to, sent_us }
            | FaultKind::ConnectionReset { from, to, sent_us } = fault.kind
            {
                copies.expect(CopyKey { from, to, sent_us });
            }
        }
        copies
    }

    /// Keeps a copy of a message that has yet to be sent.
    pub(super) fn expect(&mut self, key: CopyKey) {
        self.0.entry(key).or_default();
    }

    pub(super) fn get(&self, key: CopyKey) -> Option<&M> {
        self.0.get(&key)?.as_ref()
    }

    /// Records a message that is sent at the time `at`.
    #[inline]
    pub(super) fn record(&mut self, from: u32, to: u32, at: u64, message: &M) {
        if self.0.is_empty() {
            return;
        }

        // Each later message overwrites the copy, so that a key ends up with the last one up to its time.
        let key = |sent_us| CopyKey { from, to, sent_us };
        for (_, copy) in self.0.range_mut(key(at)..=key(u64::MAX)) {
            *copy = Some(message.clone());
        }
    }
}
