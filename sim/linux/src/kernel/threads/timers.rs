//! POSIX timers, which send signals.

use libc::{SIGEV_NONE, SIGEV_THREAD_ID, c_int, clockid_t};

use crate::{
    abi::{Id, SignalEvent, SignalInfo},
    kernel::{
        clock::{Clock, Timer},
        pending::SignalQueue,
    },
};

pub(crate) struct PosixTimer {
    pub(crate) clock_id: clockid_t,
    pub(crate) timer: Timer,
    event: SignalEvent,
    /// The number of expiries that its latest signal stands for, beyond the first.
    overruns: u32,
}

impl PosixTimer {
    pub(crate) fn new(clock_id: clockid_t, event: SignalEvent) -> Self {
        Self { clock_id, timer: Timer::default(), event, overruns: 0 }
    }

    pub(crate) fn overruns(&self) -> u32 {
        self.overruns
    }

    /// Returns the thread that alone gets its signal, if there is one.
    pub(super) fn thread(&self) -> Option<Id> {
        (self.event.notification == SIGEV_THREAD_ID).then_some(self.event.thread)
    }

    /// Moves it past the present, and returns the signal to send. That replaces an earlier one in the `queue` of its
    /// receiver, which counts as an overrun.
    pub(super) fn fire(
        &mut self,
        id: c_int,
        clock: &mut Clock,
        queue: &mut SignalQueue,
    ) -> Option<SignalInfo> {
        let before = self.timer.expiries();
        if !self.timer.fire(clock) || self.event.notification == SIGEV_NONE {
            return None;
        }

        let unseen = if queue.remove_timer(id) { u64::from(self.overruns) + 1 } else { 0 };
        let overruns = unseen + self.timer.expiries() - before - 1;
        self.overruns = overruns.min(c_int::MAX as u64) as u32;
        Some(SignalInfo::of_timer(id, &self.event, self.overruns))
    }
}
