//! The two events of an event loop whose order a stall has decided.
//!
//! The *early* event is the last that a loop gets during a stall, preferably a timer. The *late* one is its first input after that stall.
//!
//! A loop keeps its timers to itself, and shows the next one only as the timeout of its wait. If the loop's own thread stalls, that
//! wait does not time out: the loop finds the timer due, and its next wait has another deadline.

use std::{collections::BTreeSet, fmt, ops::RangeInclusive, rc::Weak};

use litemap::LiteMap;

use crate::{abi::Id, kernel::file::description::Description};

const MILLISECOND_NS: u64 = 1_000_000;
/// A loop rounds both its clock and its timeout to milliseconds, so the deadlines of two waits for one timer may differ by this much.
const ROUNDING_NS: u64 = 2 * MILLISECOND_NS;

#[derive(Clone, PartialEq)]
pub(crate) enum LoopEvent {
    /// A wait has timed out. The length is in milliseconds, from the first wait for that timer.
    Timeout(u64),
    /// The loop has stalled beyond the deadline of a timer with this length.
    DueTimer(u64),
    /// The loop has stalled, and may have set a timer for which it has never waited.
    UnseenTimer,
    /// An event of an internet socket, as a clause: `the reply on the connection to 127.0.0.1:80 arrives`.
    Network(String),
    /// Another thread of its process has woken it, which is this one if that is known.
    WakeUp(Option<Id>),
    /// Any other input, as a clause.
    Local(String),
}

impl LoopEvent {
    pub(crate) fn is_timer(&self) -> bool {
        matches!(self, Self::Timeout(_) | Self::DueTimer(_) | Self::UnseenTimer)
    }
}

impl fmt::Display for LoopEvent {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Timeout(length) => write!(f, "a timer of {length} ms fires"),
            Self::DueTimer(length) => write!(f, "a timer of {length} ms is due"),
            Self::UnseenTimer => f.write_str("any timer that has become due fires"),
            Self::WakeUp(Some(thread)) => write!(f, "the result of thread {thread} arrives"),
            Self::WakeUp(None) => f.write_str("the result of another thread arrives"),
            Self::Network(clause) | Self::Local(clause) => f.write_str(clause),
        }
    }
}

pub(crate) struct LoopTimer {
    pub(crate) length_ms: u64,
    /// The uptimes at which it may be due. A loop may have computed its timeout before a stall, or after that.
    deadlines: RangeInclusive<u64>,
}

impl LoopTimer {
    /// Returns the timer of a wait that begins now. The loop has stalled for some time since its previous one.
    fn new(now: u64, timeout: u64, stalled: u64) -> Self {
        let deadline = now.saturating_add(timeout);
        Self {
            length_ms: timeout / MILLISECOND_NS,
            deadlines: deadline - stalled.min(now)..=deadline,
        }
    }

    /// Returns whether a later wait may be for the rest of this timer.
    fn may_continue_as(&self, next: &Self) -> bool {
        next.length_ms <= self.length_ms
            && *self.deadlines.start() <= next.deadlines.end() + ROUNDING_NS
            && *next.deadlines.start() <= self.deadlines.end() + ROUNDING_NS
    }

    fn may_be_due(&self, now: u64) -> bool {
        *self.deadlines.start() <= now
    }
}

#[derive(Default)]
pub(crate) struct EventLoop {
    pub(crate) epoll: Weak<Description>,
    /// Whether its stack has no frames, as in JavaScript. Its events are then all that a report can name, so even vague ones count.
    pub(crate) is_opaque: bool,
    pub(crate) timer: Option<LoopTimer>,
    /// The uptime at which it was last in a wait.
    pub(crate) latest_attempt: u64,
    /// The thread whose stall has last held it up between two waits: its own, or one for which it has waited in another way.
    holder: Option<Id>,
    /// The length of that stall, until a timeout reflects it.
    stalled: u64,
}

impl EventLoop {
    /// Learns the next timer from the timeout of a new wait. Returns the timer that has become due in this stall of the loop, if any.
    fn begin_wait(
        &mut self,
        now: u64,
        timeout: Option<u64>,
        stall: Option<&RangeInclusive<u64>>,
    ) -> Option<LoopEvent> {
        let stalled = std::mem::take(&mut self.stalled);
        let next = timeout
            .filter(|timeout| *timeout > 0)
            .map(|timeout| LoopTimer::new(now, timeout, stalled));

        let is_same = |(timer, next): (&LoopTimer, &LoopTimer)| timer.may_continue_as(next);
        let mut due = None;
        if !self.timer.as_ref().zip(next.as_ref()).is_some_and(is_same) {
            due = self.timer.take_if(|timer| timer.may_be_due(now));

            // A poll says nothing about a timer that is not yet due.
            if timeout != Some(0) {
                self.timer = next;
            }
        }

        // A timeout from before the stall is for a timer that only fires after this wait.
        let is_stale = self.timer.as_ref().is_some_and(|timer| timer.may_be_due(now));
        let may_have_unseen = self.is_opaque && stalled >= MILLISECOND_NS && !is_stale;

        let due =
            due.filter(|timer| stall.is_some_and(|stall| stall.contains(timer.deadlines.start())));
        due.map(|timer| LoopEvent::DueTimer(timer.length_ms))
            .or(may_have_unseen.then_some(LoopEvent::UnseenTimer))
    }
}

/// A stall whose two events have not been reported.
pub(crate) struct OpenStall {
    pub(crate) process: Id,
    pub(crate) uptimes: RangeInclusive<u64>,
    /// Whether the thread was registering descriptors, which a loop does after it has computed its timeout.
    pub(crate) precedes_wait: bool,
    /// The thread of a loop, and its early event.
    pub(crate) early: Option<(Id, LoopEvent)>,
}

impl OpenStall {
    fn length(&self) -> u64 {
        self.uptimes.end() - self.uptimes.start()
    }

    /// Offers an early event. The input that follows a timer is mostly its effect, and so does not replace it.
    pub(crate) fn offer(&mut self, thread: Id, event: &LoopEvent) {
        let has_timer = self.early.as_ref().is_some_and(|(_, early)| early.is_timer());
        if !has_timer || event.is_timer() {
            self.early = Some((thread, event.clone()));
        }
    }
}

/// Both maps are by thread.
#[derive(Default)]
pub(crate) struct EventOrder {
    pub(crate) loops: LiteMap<Id, EventLoop>,
    pub(crate) delays: LiteMap<Id, OpenStall>,
    /// The epolls on which a thread other than the main one has waited, by the numbers of their descriptions.
    pub(crate) shared_epolls: BTreeSet<u64>,
}

impl EventOrder {
    /// Notes that the loop of a main thread has run its due timers, and goes on to a wait with this timeout.
    pub(crate) fn begin_iteration(&mut self, id: Id, now: u64, timeout: Option<u64>) {
        let Some(own) = self.loops.get_mut(&id) else { return };

        let is_between_waits = |delay: &OpenStall| {
            delay.process == id
                && own.latest_attempt <= *delay.uptimes.start()
                && *delay.uptimes.end() <= now
        };
        let held = self.delays.iter().filter(|(_, delay)| is_between_waits(delay));
        if let Some((holder, delay)) = held.max_by_key(|(_, delay)| delay.length()) {
            own.holder = Some(*holder);
            if delay.precedes_wait && *holder == id {
                // This wait belongs to the time before the stall. Only the next one follows the timers.
                own.begin_wait(*delay.uptimes.start(), timeout, None);
                own.stalled = delay.length();
                return;
            }
            own.stalled = delay.length();
        }

        let delay = own.holder.and_then(|holder| self.delays.get_mut(&holder));
        let timer = own.begin_wait(now, timeout, delay.as_ref().map(|delay| &delay.uptimes));
        if let Some((delay, timer)) = delay.zip(timer) {
            delay.offer(id, &timer);
        }
    }
}
