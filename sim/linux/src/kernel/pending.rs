//! Signals that have been sent, and not yet accepted.

use libc::{SI_TIMER, c_int};

use crate::abi::{FIRST_REALTIME_SIGNAL, MAX_PENDING_SIGNALS, SignalInfo, SignalSet};

/// The pending signals of a thread or of a process, oldest first.
#[derive(Default)]
pub(crate) struct SignalQueue(Vec<SignalInfo>);

impl SignalQueue {
    /// Adds a signal. A standard one merges with a pending one of its number, whereas real-time signals queue up.
    pub(crate) fn push(&mut self, info: SignalInfo) {
        let queues_up = info.number >= FIRST_REALTIME_SIGNAL && !self.is_full();
        if queues_up || self.0.iter().all(|other| other.number != info.number) {
            self.0.push(info);
        }
    }

    pub(crate) fn is_full(&self) -> bool {
        self.0.len() >= MAX_PENDING_SIGNALS
    }

    /// Removes the pending signal of a POSIX timer, and returns whether there was one.
    pub(crate) fn remove_timer(&mut self, id: c_int) -> bool {
        self.0
            .extract_if(.., |info| info.code == SI_TIMER && info.sender == id.cast_unsigned())
            .count()
            > 0
    }

    pub(crate) fn discard(&mut self, number: c_int) {
        self.0.retain(|info| info.number != number);
    }

    pub(crate) fn set(&self) -> SignalSet {
        self.0.iter().fold(SignalSet::default(), |set, info| set.with(info.number))
    }

    pub(crate) fn take(&mut self, set: SignalSet) -> Option<SignalInfo> {
        let lowest =
            self.0.iter().map(|info| info.number).filter(|number| set.contains(*number)).min()?;
        self.0.extract_if(.., |info| info.number == lowest).next()
    }
}

/// The signals that one thread may accept.
pub(crate) struct PendingSignals<'a> {
    pub(crate) of_thread: &'a mut SignalQueue,
    pub(crate) of_process: &'a mut SignalQueue,
}

impl PendingSignals<'_> {
    pub(crate) fn set(&self) -> SignalSet {
        self.of_thread.set().union(self.of_process.set())
    }

    /// Removes the oldest with the lowest number that is in a set. The thread's own come first.
    pub(crate) fn take(&mut self, set: SignalSet) -> Option<SignalInfo> {
        self.of_thread.take(set).or_else(|| self.of_process.take(set))
    }
}
