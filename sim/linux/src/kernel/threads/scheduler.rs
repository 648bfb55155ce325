//! The scheduler, which runs one thread at a time.
//!
//! The runnable thread with the highest priority runs. Priorities are random, and a thread draws a new one at some of its calls,
//! as in PCT (Burckhardt et al., "A Randomized Scheduler with Probabilistic Guarantees of Finding Bugs", 2010). So a switch can
//! come before and after each call, and elsewhere only by a [stall](Threads::stall).
//!
//! | State of a thread | In its turn | Next state |
//! | --- | --- | --- |
//! | `Resuming` | Its own code runs, up to the next trap | `Calling`, or `Parked` if it spins |
//! | `Calling` | The supervisor attempts its call | `Resuming` with a result, or `Parked` |
//! | `Parked` | It gets no turn | `Calling` to try again, or `Resuming` if its wait is decided |
//!
//! Computing takes no simulated time, because its real duration differs between runs. Only traps, reads of the
//! clock, waits and slices of bytecodes move the clock.

use std::rc::Rc;

use syscalls::Sysno;

use super::{
    pace::{CALL_NS, Pace},
    table::Threads,
    thread::{EndedCall, FutexKey, Precedence, Progress, State, Thread, Wait, YIELDED},
};
use crate::{
    abi::Id,
    kernel::{
        clock::{Clock, TIMER_SLACK_NS},
        recorder::Recorder,
    },
    supervision::wait_loop::LoopHead,
};

/// After this many calls during a stall, each takes twice as long. A loop may poll something that stays ready until the stalled thread
/// takes it.
const CALLS_PER_DOUBLING_IN_STALL: u32 = 256;
/// How far a busy node's clock may run ahead of the simulation's.
pub(crate) const QUANTUM_NS: u64 = 1_000_000;
/// The longest time that a start takes before the program's first instruction.
const MAX_START_DELAY_NS: u64 = 900_000;
/// The number of calls after which a busy node gives each runnable thread a turn, as the end of a time slice does.
const CALLS_PER_SLICE: u64 = 4_000;
/// The maximum number of calls without a moment in which all threads wait.
const MAX_BUSY_CALLS: u64 = 500_000;
/// The time after the last stall in which some thread of a full node must end. Each can make dozens of calls in it.
const MAX_CAPACITY_WAIT_NS: u64 = 20_000_000;
/// The number of calls that take about as much CPU time as the loading of a program.
pub(crate) const PROGRAM_START_COST: u64 = 200;
/// The simulated duration of a slice of 65,536 bytecodes. It is about the least that a real one takes, so no timeout comes sooner than on Linux.
const SLICE_NS: u64 = 250_000;
/// The number of calls that take about as much CPU time as a slice.
const SLICE_COST: u64 = 32;

/// The calls with which an agent serves a report. Its others take time, because it may poll with them.
const AGENT_CALLS: [Sysno; 5] =
    [Sysno::futex, Sysno::recvfrom, Sysno::sendto, Sysno::gettid, Sysno::sched_getaffinity];

/// The gap of a run in which a [`Repetition`](super::pace::Repetition) has gained much time.
const SLOW_CALLS: &str = "a busy loop's system calls took up to 8 µs each, so a timer may have fired after less work than on Linux";

impl Threads {
    /// Programs seed their generators from the clock. Nodes that start at one instant would draw the same timeouts.
    pub(crate) fn draw_start_delay(&mut self) -> u64 {
        self.choices.draw_below(MAX_START_DELAY_NS)
    }

    /// Chooses one of several alternatives among which Linux promises no order.
    pub(crate) fn draw_index(&mut self, count: usize) -> usize {
        if count == 1 { 0 } else { self.choices.draw_below(count as u64) as usize }
    }

    /// Makes the runnable thread with the highest priority the current one. Returns false if all threads wait.
    pub(crate) fn schedule(&mut self) -> bool {
        let runnable = self.threads.iter().filter(|(_, thread)| thread.is_runnable());
        let Some((id, _)) = runnable.max_by_key(|(_, thread)| thread.rank()) else {
            self.busy_calls = 0;
            self.repetition.restart();
            self.calls_in_stall = 0;
            return false;
        };

        self.current = *id;
        true
    }

    /// Between two turns, makes a thread the current one, or else one of the process with this id. Returns false if there is none.
    pub(crate) fn switch_to(&mut self, id: Id) -> bool {
        let is_meant = |(own, thread): &(&Id, &Thread)| **own == id || thread.process == id;
        let found = self.threads.iter().find(is_meant).map(|(own, _)| *own);
        self.current = found.unwrap_or(self.current);
        found.is_some()
    }

    /// Returns whether a thread other than this one is runnable, or will be by some uptime.
    pub(crate) fn has_rival_of(&self, own: Id, uptime: u64) -> bool {
        let is_due = |thread: &Thread| {
            thread.is_runnable()
                || thread.progress.deadline.is_some_and(|deadline| deadline <= uptime)
        };
        self.threads.iter().any(|(id, thread)| *id != own && is_due(thread))
    }

    /// Returns whether some thread is runnable or has a timer, and has not spun since its latest call.
    pub(crate) fn has_active_thread(&self) -> bool {
        self.threads.values().any(|thread| {
            thread.stretch.spins == 0
                && (thread.is_runnable() || thread.progress.deadline.is_some())
        })
    }

    /// Makes the current thread repeat its `clone` later, because the node is full. Returns false once that has not helped.
    pub(crate) fn await_capacity(&mut self, clock: &mut Clock) -> bool {
        let full_since = *self.full_since.get_or_insert(clock.now());
        if clock.now() > full_since.max(self.stalled_until) + MAX_CAPACITY_WAIT_NS {
            return false;
        }

        self.restart_call();
        self.delay(clock, QUANTUM_NS);
        true
    }

    /// Lets every other runnable thread go first.
    pub(crate) fn yield_to_others(&mut self) {
        // Those that have yielded earlier get a turn before this one.
        for thread in self.threads.values_mut().filter(|thread| thread.priority == YIELDED) {
            thread.draw_priority();
        }
        self.thread().priority = YIELDED;
    }

    /// Lets every thread that waits for a change try its call again. That costs no switch to the program.
    pub(crate) fn notify(&mut self) {
        for thread in self.threads.values_mut() {
            if thread.state == State::Parked(Wait::Change) {
                thread.state = State::Calling;
            }
        }
    }

    /// Wakes the threads whose deadlines have passed, and notes the other deadlines.
    pub(crate) fn wake_expired(&mut self, clock: &mut Clock) {
        for thread in self.threads.values_mut() {
            if let Some(end) = thread.suspended_until.filter(|end| *end > clock.now()) {
                clock.wake_at(end);
            }
            let (State::Parked(wait), Some(deadline)) = (thread.state, thread.progress.deadline)
            else {
                continue;
            };

            // A preempted thread has no call to return to. Any other repeats its call, in which `wait` finds that the
            // deadline has passed.
            if deadline > clock.now() {
                clock.wake_at(deadline);
            } else if matches!(wait, Wait::Preempted | Wait::Stalled) {
                thread.leave_call();
            } else {
                thread.state = State::Calling;
            }
        }
    }

    /// Returns the threads that wait on a futex, with a mask that shares a bit with this one.
    pub(crate) fn futex_waiters(&self, futex: FutexKey, mask: u32) -> Vec<Id> {
        self.threads_where(|thread| match thread.state {
            State::Parked(Wait::Futex { key, bits }) => key == futex && bits & mask != 0,
            _ => false,
        })
    }

    /// Notes that the current thread has stopped at a call. The attempt is a turn of its own, so another thread may run
    /// first.
    pub(crate) fn begin_call(&mut self, clock: &mut Clock, recorder: &mut Recorder) {
        let call = self.thread().tracee.call();
        let stretch = self.known_loops.stretch_after(call);
        let thread = self.thread();
        thread.state = State::Calling;
        thread.stretch = stretch;
        thread.calls += 1;
        let is_agent = thread.precedence == Precedence::Agent;

        let starts_program = call.number == Sysno::execve as u64;
        recorder.add_cost(if starts_program { PROGRAM_START_COST } else { 1 });
        if is_agent && AGENT_CALLS.iter().any(|number| *number as u64 == call.number) {
            return;
        }

        self.calls += 1;
        self.repetition.count_call(&call);
        self.count_trap(clock, recorder);
    }

    /// Ends a thread's call. `is_poll` is whether it has only polled, or read a clock.
    pub(crate) fn end_call(&mut self, id: Id, result: i64, is_poll: bool) {
        // This is the chance of a switch after the call. `count_trap` has given the one before it.
        let thread = self.threads.get_mut(&id).expect("the thread exists");
        if thread.choices.draw_below(self.calls_per_priority) == 0 {
            thread.draw_priority();
        }

        if thread.is_waiting() {
            thread.pace = Pace::default();
        } else {
            thread.pace.count_call(result, is_poll);
        }

        let number = thread.tracee.call().number;
        thread.ended_call = Some(EndedCall::Call { number, has_waited: thread.is_waiting() });
        thread.leave_call();
        thread.tracee.set_result(result);
        self.release_held(id);
    }

    /// Makes the current thread repeat its call from the start, after the handler of a signal.
    pub(crate) fn restart_call(&mut self) {
        let thread = self.thread();
        thread.leave_call();
        thread.tracee.rewind_call();
        self.release_held(self.current);
    }

    /// Drops the description on which a thread has waited. That closes it if no descriptor is left.
    fn release_held(&mut self, id: Id) {
        let held = self.threads.get_mut(&id).and_then(|thread| thread.held.take());
        if held.is_some_and(|(_, description)| Rc::strong_count(&description) == 1) {
            self.notify();
        }
    }

    /// Counts a read of the time-stamp counter as an idle call, so that a loop which waits for the counter moves it.
    pub(crate) fn count_counter_read(&mut self, clock: &mut Clock, recorder: &mut Recorder) {
        self.thread().pace.count_idle_call();
        self.count_instruction(clock, recorder);
    }

    /// Ends the current thread's turn at an emulated instruction, which takes as long as a call.
    pub(crate) fn count_instruction(&mut self, clock: &mut Clock, recorder: &mut Recorder) {
        self.thread().state = State::Resuming;
        self.count_trap(clock, recorder);
    }

    /// Ends the current thread's turn after a slice of bytecodes. The others go first, so that they can begin to wait for its lock.
    pub(crate) fn count_slice(&mut self, clock: &mut Clock, recorder: &mut Recorder) {
        self.thread().state = State::Resuming;
        recorder.add_cost(SLICE_COST);
        self.spend(clock, SLICE_NS);
        self.yield_to_others();
    }

    /// Moves the clock to the uptime that the vDSO has shown. A program that overwrites the vDSO gains at most a quantum. Returns
    /// whether the program has read a clock.
    pub(crate) fn follow_vdso(&mut self, clock: &mut Clock, uptime: u64) -> bool {
        let (thread, process) = self.thread_and_process();
        let has_read = process.memory.follow_time(uptime);
        if has_read {
            thread.pace.note_clock_read();
            self.repetition.note_clock_read();
            self.spend(clock, uptime.saturating_sub(clock.now()).min(QUANTUM_NS));
        }
        has_read
    }

    /// Lets the current thread run for some nanoseconds.
    fn spend(&mut self, clock: &mut Clock, duration: u64) {
        let (thread, process) = self.thread_and_process();
        clock.advance(duration);
        thread.cpu_time += duration;
        process.cpu_time += duration;
    }

    /// Moves the clock for a trap, and may change the priority of its thread.
    fn count_trap(&mut self, clock: &mut Clock, recorder: &mut Recorder) {
        let calls_per_priority = self.calls_per_priority;
        self.calls_in_stall = if self.has_stall(clock) { self.calls_in_stall + 1 } else { 0 };
        let doublings_in_stall = self.calls_in_stall / CALLS_PER_DOUBLING_IN_STALL;

        let doublings = self.thread().pace.doublings().max(doublings_in_stall);
        let duration = (CALL_NS << doublings.min(10)).min(QUANTUM_NS);

        let was_notable = self.repetition.is_notable();
        let until_deadline =
            clock.next_deadline().map(|deadline| deadline.saturating_sub(clock.now()));
        let duration = self.repetition.prolong(duration, until_deadline);
        self.spend(clock, duration);
        if self.repetition.is_notable() && !was_notable {
            recorder.report(SLOW_CALLS);
        }

        let thread = self.thread();
        if thread.choices.draw_below(calls_per_priority) == 0 {
            thread.draw_priority();
        }

        // A thread that polls must not starve the one for which it waits, even if that has yielded.
        self.busy_calls += 1;
        if self.thread().pace.is_polling() || self.busy_calls.is_multiple_of(CALLS_PER_SLICE) {
            self.yield_to_others();
        }

        if self.busy_calls > MAX_BUSY_CALLS && !recorder.is_command() {
            recorder.fail(format!("spins: it has made {MAX_BUSY_CALLS} system calls without waiting once, or a thousand processes"));
        }
    }

    /// Returns the heads of the loops whose rounds the current thread counts.
    pub(crate) fn loop_heads(&self) -> Vec<LoopHead> {
        self.known_loops.heads(&self.threads[&self.current].stretch)
    }

    /// Adds the current thread's loop to those of the run, and returns whether this attempt must end.
    pub(crate) fn learn_loop(&self, head: LoopHead, keeps_past: bool) -> bool {
        self.known_loops.learn(head, &self.threads[&self.current].stretch, keeps_past)
    }

    /// Lets the current thread run on in the loop with this head, which has turned out to compute.
    pub(crate) fn note_computation(&mut self, head: u64) {
        let thread = self.threads.get_mut(&self.current).expect("the thread exists");
        thread.stretch.is_computation = true;
        self.known_loops.note_computation(head, &thread.stretch);
    }

    /// Parks the current thread, which spins.
    pub(crate) fn preempt(&mut self, clock: &mut Clock) {
        let thread = self.thread();
        thread.stretch.preemptions += 1;

        // Finding a spin is slow, so each further one in a row sleeps twice as long. It most likely waits for a stalled thread.
        let spins = thread.stretch.preemptions;
        let first_end = self.threads.values().filter_map(Thread::end_of_stall).min().unwrap_or(0);
        self.delay(clock, (TIMER_SLACK_NS << spins) + first_end.saturating_sub(clock.now()));
    }

    /// Keeps the current thread from running its own code for some nanoseconds.
    pub(crate) fn delay(&mut self, clock: &mut Clock, duration: u64) {
        self.delay_thread(self.current, clock, duration);
    }

    /// Like [`delay`](Self::delay), for a thread that is not in a call.
    pub(crate) fn delay_thread(&mut self, id: Id, clock: &mut Clock, duration: u64) {
        let deadline = clock.wake_at(clock.now() + duration);
        let thread = self.thread_mut(id);
        thread.progress = Progress { deadline: Some(deadline), ..Progress::default() };
        thread.state = State::Parked(Wait::Preempted);
    }

    /// Like [`delay`](Self::delay), for a stall. A thread that its runtime has suspended waits by itself.
    pub(crate) fn stall(&mut self, clock: &mut Clock, duration: u64) {
        if let Some(end) = &mut self.thread().suspended_until {
            *end = clock.wake_at(clock.now() + duration);
        } else {
            self.delay(clock, duration);
            self.thread().state = State::Parked(Wait::Stalled);
        }
        self.stalled_until = self.stalled_until.max(clock.now() + duration);
    }

    /// Makes the stall of a thread end at an earlier uptime.
    pub(crate) fn shorten_stall(&mut self, clock: &mut Clock, id: Id, end: u64) {
        if let Some(thread) = self.threads.get_mut(&id) {
            if let Some(own) = &mut thread.suspended_until {
                *own = clock.wake_at(end);
            } else if thread.state == State::Parked(Wait::Stalled) {
                thread.progress.deadline = Some(clock.wake_at(end));
            }
        }

        self.stalled_until =
            self.threads.values().filter_map(Thread::end_of_stall).max().unwrap_or(0);
    }

    /// Ends the stall of a thread that its runtime has suspended, if that is due. Returns whether it has none left.
    pub(crate) fn end_suspension(&mut self, id: Id, now: u64) -> bool {
        let Some(thread) = self.threads.get_mut(&id) else { return true };
        thread.suspended_until.take_if(|end| *end <= now);
        thread.suspended_until.is_none()
    }

    pub(crate) fn has_stall(&self, clock: &Clock) -> bool {
        clock.now() < self.stalled_until
    }
}
