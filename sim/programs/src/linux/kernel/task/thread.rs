//! A thread, and the state of its call.

use libc::c_int;

use crate::linux::{
    abi::{Id, SignalInfo, SignalSet, Timespec, UserPtr},
    kernel::{memory::address_space::SharedAddress, pending::SignalQueue},
    platform::Tracee,
};

/// The use of a thread's next turn.
#[derive(Clone, Copy, Debug, PartialEq)]
pub(super) enum State {
    /// Its own code is next.
    Resuming,
    /// Its call is yet to be tried, or tried again.
    Calling,
    /// It gets no turn until something wakes it.
    Parked(Wait),
}

/// The identity of a futex. Processes may map a shared one at different addresses.
#[derive(Clone, Copy, Debug, PartialEq)]
pub(crate) enum FutexKey {
    Private { process: Id, address: u64 },
    Shared(SharedAddress),
}

/// The wait of a parked thread.
#[derive(Clone, Copy, Debug, PartialEq)]
pub(crate) enum Wait {
    /// For a wake-up of a futex, with a mask that shares one of `bits`.
    Futex { key: FutexKey, bits: u32 },
    /// For its deadline, or a signal.
    Sleep,
    /// For any change of a descriptor, a lock, a child or the pending signals.
    Change,
    /// For an fsync, which no signal interrupts.
    Disk,
    /// For the child of its vfork to execute a program or to end.
    Vfork(Id),
    /// It has spun, and is not in a call.
    Preempted,
}

/// The state that a call keeps between its attempts.
#[derive(Clone, Copy, Default)]
pub(crate) struct Progress {
    /// The wait in which it was last parked. A first attempt has none.
    pub(crate) parked: Option<Wait>,
    /// The uptime at which it times out, in nanoseconds.
    pub(crate) deadline: Option<u64>,
    /// The bytes that a blocking transfer has moved.
    pub(crate) transferred: usize,
    /// Whether an fsync has taken effect, and only waits.
    pub(crate) is_synced: bool,
    /// The signals that are blocked during the wait, if they are not the thread's own.
    pub(crate) wait_mask: Option<SignalSet>,
    /// Where the rest of a sleep is written if a signal interrupts it.
    pub(crate) remaining: UserPtr<Timespec>,
}

/// A signal whose handler runs when its thread resumes.
pub(super) struct Delivery {
    pub(super) info: SignalInfo,
    pub(super) wait_mask: SignalSet,
}

pub(crate) struct Thread {
    pub(crate) tracee: Tracee,
    pub(crate) progress: Progress,
    /// The futex that is cleared when it ends.
    pub(crate) exit_futex: UserPtr<Id>,

    pub(super) process: Id,
    pub(super) state: State,
    /// The runnable thread with the highest priority runs.
    pub(super) priority: u32,
    /// How often it has been preempted since its last call.
    pub(super) spins: u32,
    /// The number of calls in a row that have only polled, or read a clock.
    pub(super) idle_calls: u32,

    /// The signals that were sent to this thread, rather than to its process.
    pub(super) pending: SignalQueue,
    pub(super) delivery: Option<Delivery>,
}

impl Thread {
    pub(super) fn new(tracee: Tracee, process: Id, priority: u32) -> Self {
        Self {
            tracee,
            progress: Progress::default(),
            exit_futex: UserPtr::NULL,
            process,
            state: State::Resuming,
            priority,
            spins: 0,
            idle_calls: 0,
            pending: SignalQueue::default(),
            delivery: None,
        }
    }

    pub(crate) fn process(&self) -> Id {
        self.process
    }

    pub(crate) fn is_calling(&self) -> bool {
        self.state == State::Calling
    }

    pub(crate) fn park(&mut self, wait: Wait) {
        self.state = State::Parked(wait);
        self.progress.parked = Some(wait);
    }

    /// Makes its own code next.
    pub(crate) fn leave_call(&mut self) {
        self.state = State::Resuming;
        self.progress = Progress::default();
    }

    pub(crate) fn has_delivery(&self) -> bool {
        self.delivery.is_some()
    }

    /// Raises the real signal of the handler that it is to run, if there is one.
    pub(crate) fn deliver(&mut self) {
        if let Some(Delivery { info, wait_mask }) = self.delivery.take() {
            self.tracee.raise(&info, wait_mask);
        }
    }

    /// Returns the signals that it blocks at present.
    pub(super) fn mask(&mut self) -> SignalSet {
        self.progress.wait_mask.unwrap_or_else(|| self.tracee.blocked_signals())
    }

    /// Ends its wait, so that it accepts a signal. Returns false, and does nothing, if it blocks that.
    pub(super) fn wake_for(&mut self, number: c_int) -> bool {
        if self.mask().contains(number) {
            return false;
        }

        if matches!(self.state, State::Parked(Wait::Futex { .. } | Wait::Sleep | Wait::Change)) {
            self.state = State::Calling;
        }
        true
    }
}
