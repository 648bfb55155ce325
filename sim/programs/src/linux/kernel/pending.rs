//! Signals that have been sent, and not yet accepted.

use crate::linux::abi::{SignalInfo, SignalSet};

/// The pending signals of a thread or of a process, oldest first.
#[derive(Default)]
pub(crate) struct SignalQueue(Vec<SignalInfo>);

impl SignalQueue {
    /// Adds a signal, unless one with its number is pending.
    pub(crate) fn push(&mut self, info: SignalInfo) {
        if self.0.iter().all(|other| other.number != info.number) {
            self.0.push(info);
        }
    }

    fn take(&mut self, set: SignalSet) -> Option<SignalInfo> {
        self.0.extract_if(.., |info| set.contains(info.number)).next()
    }
}

/// The signals that one thread may accept.
pub(crate) struct PendingSignals<'a> {
    pub(crate) of_thread: &'a mut SignalQueue,
    pub(crate) of_process: &'a mut SignalQueue,
}

impl PendingSignals<'_> {
    pub(crate) fn set(&self) -> SignalSet {
        let all = self.of_thread.0.iter().chain(&self.of_process.0);
        all.fold(SignalSet::default(), |set, info| set.with(info.number))
    }

    /// Removes the oldest that is in a set. The thread's own come first.
    pub(crate) fn take(&mut self, set: SignalSet) -> Option<SignalInfo> {
        self.of_thread.take(set).or_else(|| self.of_process.take(set))
    }
}
