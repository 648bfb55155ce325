//! A thread, and the state of its call.

use std::rc::Rc;

use libc::{SCHED_OTHER, c_int};

use super::{choices::Choices, pace::Pace, wait_loops::Stretch};
use crate::{
    abi::{Fd, Id, RobustList, SignalSet, Timespec, UserPtr},
    kernel::{
        clock::TIMER_SLACK_NS, credentials::Credentials, file::description::Description,
        fs::locks::AwaitedRange, memory::address_space::SharedAddress, pending::SignalQueue,
    },
    platform::Tracee,
    trace::TracedCall,
};

pub(crate) const MAX_NAME_BYTES: usize = 15;
/// The priority of a thread that has yielded. No draw gives it.
pub(super) const YIELDED: u64 = 0;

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

/// The order of runnable threads before their priorities. Only the threads of a traced JVM differ in it.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Precedence {
    Normal,
    /// It may be reporting a line, which must not let another thread overtake it.
    Reporter,
    /// It serves such reports. That takes no time, and never stalls.
    Agent,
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
    /// It has spun or has yet to start, and is not in a call.
    Preempted,
    /// It is stalled, and is not in a call.
    Stalled,
}

/// The call that a thread has just ended.
#[derive(Clone, Copy)]
pub(crate) enum EndedCall {
    /// It is new.
    Start,
    Call {
        number: u64,
        has_waited: bool,
    },
}

/// The state that a call keeps between its attempts.
#[derive(Clone, Copy, Default)]
pub(crate) struct Progress {
    /// The wait in which it was last parked. A first attempt has none.
    pub(crate) parked: Option<Wait>,
    /// The uptime at which it times out, in nanoseconds.
    pub(crate) deadline: Option<u64>,
    /// How much later that is than it has asked for.
    pub(crate) latency: u64,
    /// The bytes that a blocking transfer has moved.
    pub(crate) transferred: usize,
    /// The offset at which a write to a file has ended.
    pub(crate) end_offset: u64,
    /// Whether an fsync has taken effect, and only waits.
    pub(crate) is_synced: bool,
    /// The range that it waits to lock for its process.
    pub(crate) awaited_range: Option<AwaitedRange>,
    /// The signals that are blocked during the wait, if they are not the thread's own.
    pub(crate) wait_mask: Option<SignalSet>,
    /// Whether its process has stopped during the wait.
    pub(crate) was_stopped: bool,
    /// Where the rest of a sleep is written if a signal interrupts it.
    pub(crate) remaining: UserPtr<Timespec>,
}

impl Progress {
    /// Returns the rest of its timeout, if it has one. A program that waits again for that must not wait ever longer.
    pub(crate) fn time_left(&self, now: u64) -> Option<u64> {
        self.deadline.map(|deadline| deadline.saturating_sub(now + self.latency))
    }
}

/// The attributes that a new thread inherits. Those of scheduling only read back, because the seed decides the order.
#[derive(Clone)]
pub(crate) struct ThreadAttributes {
    pub(crate) credentials: Credentials,
    pub(crate) name: String,
    /// Whether the program has set the name.
    is_name_chosen: bool,
    pub(crate) blocked: SignalSet,
    pub(crate) niceness: c_int,
    pub(crate) policy: c_int,
    pub(crate) cores: u64,
    pub(crate) io_priority: c_int,
    /// In nanoseconds. Any timer may be late, so it only reads back.
    pub(crate) timer_slack: u64,
}

impl ThreadAttributes {
    /// Returns those of a first thread, which may run on the cores of this mask.
    pub(super) fn new(cores: u64, credentials: Credentials) -> Self {
        Self {
            credentials,
            name: String::new(),
            is_name_chosen: false,
            blocked: SignalSet::default(),
            niceness: 0,
            policy: SCHED_OTHER,
            cores,
            io_priority: 0,
            timer_slack: TIMER_SLACK_NS,
        }
    }

    /// Takes the name of an executed file.
    pub(crate) fn name_after(&mut self, path: &str) {
        self.set_name(path.rsplit('/').next().unwrap_or(path));
        self.is_name_chosen = false;
    }

    pub(crate) fn set_name(&mut self, name: &str) {
        self.name = name[..name.floor_char_boundary(MAX_NAME_BYTES)].into();
        self.is_name_chosen = true;
    }

    pub(crate) fn chosen_name(&self) -> Option<&str> {
        self.is_name_chosen.then_some(&self.name)
    }
}

pub(crate) struct Thread {
    pub(crate) tracee: Tracee,
    pub(crate) attributes: ThreadAttributes,
    pub(crate) progress: Progress,
    /// The number of its calls.
    pub(crate) calls: u64,
    /// Its latest call, until the chance of a stall after that has passed.
    pub(crate) ended_call: Option<EndedCall>,
    /// The breakpoint whose pass has been counted, and whose instruction is next.
    pub(crate) at_breakpoint: Option<u64>,
    /// The end of a stall for which its runtime keeps it suspended.
    pub(crate) suspended_until: Option<u64>,
    pub(crate) precedence: Precedence,
    pub(crate) stretch: Stretch,
    /// In a traced run, its latest call, until its own code runs again.
    pub(crate) traced_call: Option<Box<TracedCall>>,
    /// The description on which its call waits. Closing the descriptor does not end that wait.
    pub(crate) held: Option<(Fd, Rc<Description>)>,
    /// The futex that is cleared when it ends.
    pub(crate) exit_futex: UserPtr<Id>,
    pub(crate) robust_list: UserPtr<RobustList>,
    /// The time since boot at which it was created, in nanoseconds. A main thread has that of its process instead.
    pub(crate) started: u64,

    pub(super) process: Id,
    pub(super) state: State,
    /// Whether a signal has stopped its process. It then gets no turn in any state.
    is_stopped: bool,
    /// The number of its calls that have waited.
    waits: u64,
    pub(super) choices: Choices,
    /// The runnable thread with the highest priority runs.
    pub(super) priority: u64,
    pub(super) pace: Pace,
    /// The simulated duration of its calls, in nanoseconds.
    pub(super) cpu_time: u64,

    /// The signals that were sent to this thread, rather than to its process.
    pub(super) pending: SignalQueue,
}

impl Thread {
    pub(super) fn new(
        tracee: Tracee,
        process: Id,
        attributes: ThreadAttributes,
        choices: Choices,
    ) -> Self {
        let mut thread = Self {
            tracee,
            attributes,
            progress: Progress::default(),
            calls: 0,
            ended_call: Some(EndedCall::Start),
            at_breakpoint: None,
            suspended_until: None,
            precedence: Precedence::Normal,
            stretch: Stretch::default(),
            traced_call: None,
            held: None,
            exit_futex: UserPtr::NULL,
            robust_list: UserPtr::NULL,
            started: 0,
            process,
            state: State::Resuming,
            is_stopped: false,
            waits: 0,
            choices,
            priority: YIELDED,
            pace: Pace::default(),
            cpu_time: 0,
            pending: SignalQueue::default(),
        };
        thread.draw_priority();
        thread
    }

    pub(super) fn draw_priority(&mut self) {
        self.priority = YIELDED + 1 + self.choices.draw_below(u64::MAX);
    }

    /// Returns the key by which the greatest runnable thread runs.
    pub(super) fn rank(&self) -> (Precedence, u64) {
        (if self.priority == YIELDED { Precedence::Normal } else { self.precedence }, self.priority)
    }

    /// Notes that it is not reporting a line.
    pub(crate) fn end_report(&mut self) {
        if self.precedence == Precedence::Reporter {
            self.precedence = Precedence::Normal;
        }
    }

    /// Returns the uptime at which its stall ends, if it has one.
    pub(super) fn end_of_stall(&self) -> Option<u64> {
        let is_parked = self.state == State::Parked(Wait::Stalled);
        self.suspended_until.or(self.progress.deadline.filter(|_| is_parked))
    }

    pub(crate) fn cpu_time(&self) -> u64 {
        self.cpu_time
    }

    pub(crate) fn process(&self) -> Id {
        self.process
    }

    /// Returns whether its call has begun to wait.
    pub(crate) fn is_waiting(&self) -> bool {
        self.progress.parked.is_some()
    }

    pub(crate) fn is_runnable(&self) -> bool {
        !self.is_stopped && !matches!(self.state, State::Parked(_))
    }

    pub(crate) fn is_stopped(&self) -> bool {
        self.is_stopped
    }

    /// A thread that stops leaves its wait, so that it takes no wake-up from another process. It tries its call again later.
    pub(super) fn set_stopped(&mut self, is_stopped: bool) {
        self.is_stopped = is_stopped;
        self.progress.was_stopped |= self.is_waiting();
        self.interrupt_wait();
    }

    pub(crate) fn waits(&self) -> u64 {
        self.waits
    }

    pub(crate) fn pending_signals(&self) -> SignalSet {
        self.pending.set()
    }

    pub(crate) fn is_calling(&self) -> bool {
        self.state == State::Calling
    }

    pub(crate) fn park(&mut self, wait: Wait) {
        self.state = State::Parked(wait);
        if self.progress.parked.replace(wait).is_none() {
            self.waits += 1;
            self.choices.count_wait();
            self.draw_priority();
        }
    }

    /// Moves it back before the breakpoint that it has executed, so that it runs the original instruction next.
    pub(crate) fn return_to_breakpoint(&mut self, address: u64) {
        self.tracee.rewind_breakpoint();
        self.at_breakpoint = Some(address);
    }

    /// Makes its own code next.
    pub(crate) fn leave_call(&mut self) {
        self.state = State::Resuming;
        self.progress = Progress::default();
    }

    /// Returns the signals that it blocks at present.
    pub(super) fn mask(&self) -> SignalSet {
        self.progress.wait_mask.unwrap_or(self.attributes.blocked).blockable()
    }

    /// Ends its wait, so that it accepts a signal. Returns false, and does nothing, if it blocks that.
    pub(super) fn wake_for(&mut self, number: c_int) -> bool {
        if self.mask().contains(number) {
            return false;
        }

        self.interrupt_wait();
        true
    }

    fn interrupt_wait(&mut self) {
        if matches!(self.state, State::Parked(Wait::Futex { .. } | Wait::Sleep | Wait::Change)) {
            self.state = State::Calling;
        }
    }
}
