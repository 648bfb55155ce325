//! The scheduler, which runs one thread at a time.
//!
//! The runnable thread with the highest priority runs. Priorities are random, and a thread draws a new one at some of its calls,
//! as in PCT (Burckhardt et al., "A Randomized Scheduler with Probabilistic Guarantees of Finding Bugs", 2010). So a switch can
//! come before and after each call, and nowhere else.
//!
//! | State of a thread | In its turn | Next state |
//! | --- | --- | --- |
//! | `Resuming` | Its own code runs, up to the next trap | `Calling`, or `Parked` if it spins |
//! | `Calling` | The supervisor attempts its call | `Resuming` with a result, or `Parked` |
//! | `Parked` | It gets no turn | `Calling` to try again, or `Resuming` if its wait is decided |
//!
//! Computing takes no simulated time, because its real duration differs between runs. Only traps and waits move the
//! clock.

use std::{ops::ControlFlow, time::Duration};

use libc::*;
use nix::{errno::Errno, sys::signal::Signal};

use super::{
    bytes::words,
    call_names::name_of,
    spin::{self, STEPPING_FLAGS, TICK, TICK_US},
    state::{Id, Outcome, Progress, PublishedTime, Reply, State, Supervisor, Wait},
    tracee::{NO_CALL, Registers, Stop, arguments, lost_control},
    vdso,
};
use crate::supervision::Step;

/// The simulated duration of a call, in nanoseconds.
const CALL_NS: u64 = 1_000;
/// After this many calls in a row that only poll, each takes twice as long, up to a quantum. A loop that waits in this way
/// would otherwise need a million calls for each second.
const IDLE_CALLS_PER_DOUBLING: u32 = 64;
/// How far a busy node's clock may run ahead of the simulation's.
const QUANTUM_NS: u64 = 1_000_000;
/// How late a timeout fires, as on Linux.
const TIMER_SLACK_NS: u64 = 50_000;
/// How stale the time in the vDSO may be. It is below the slack, so no timeout seems early.
const MAX_LAG_NS: u64 = 16_000;
/// The maximum number of calls without a moment in which all threads wait.
const MAX_BUSY_CALLS: u64 = 500_000;
/// The number of ticks without a call after which a thread is preempted, even if its state does not repeat.
const MAX_TICKS: u32 = 100;
/// The number of preemptions in a row that fail the run: of a thread that computes, and of one that waits in a cycle.
const MAX_COMPUTING_SPINS: u32 = 2;
const MAX_SPINS: u32 = 15;

impl Supervisor {
    /// Sets the clocks, and runs threads until all wait or the quantum is used up.
    pub(crate) fn run(&mut self, uptime: Duration, wall: Duration, traces: bool) -> Step {
        // The node's clock may be ahead of the simulation's, by the calls of its last step. It never goes back.
        let start = uptime.as_nanos() as u64;
        self.now = self.now.max(start);
        self.epoch = wall.saturating_sub(uptime).as_nanos() as u64;
        self.traces = traces;
        let digest_before = self.digest;

        // The network may have changed any socket.
        self.notify();

        let deadline = loop {
            if self.now >= self.next_deadline {
                self.expire();
            }

            // A failure, an exit or a crash point ends this start of the program, so it needs no further step.
            if self.step.failure.is_some()
                || self.step.exit.is_some()
                || self.namespace.data.has_struck()
            {
                break None;
            }

            // If all threads wait, the node sleeps until the earliest timer or timeout. `next_deadline` is only a lower
            // bound of that, which `expire` makes exact.
            let Some(next) = self.choose() else {
                self.busy_calls = 0;
                self.expire();
                break Some(self.next_deadline).filter(|at| *at != u64::MAX);
            };

            // A busy node hands control back, so that the simulation and the other nodes catch up with its clock.
            if self.now > start + QUANTUM_NS {
                break Some(self.now);
            }

            self.current = next;
            if self.thread().state == State::Calling { self.attempt() } else { self.resume() }
        };

        self.step.deadline = deadline.map(Duration::from_nanos);
        self.step.digest = Some(self.digest).filter(|digest| *digest != digest_before);
        std::mem::take(&mut self.step)
    }

    /// Returns the runnable thread with the highest priority.
    fn choose(&self) -> Option<Id> {
        let runnable =
            self.threads.iter().filter(|(_, thread)| !matches!(thread.state, State::Parked(_)));
        runnable.max_by_key(|(_, thread)| thread.priority).map(|(id, _)| *id)
    }

    /// Fires the timers that are due, and wakes the threads whose deadlines have passed.
    fn expire(&mut self) {
        self.next_deadline = self.fire_timers();

        for thread in self.threads.values_mut() {
            let (State::Parked(wait), Some(deadline)) = (thread.state, thread.progress.deadline)
            else {
                continue;
            };

            // A preempted thread has no call to return to. Any other repeats its call, in which `wait` finds that the
            // deadline has passed.
            if deadline > self.now {
                self.next_deadline = self.next_deadline.min(deadline);
            } else if wait == Wait::Preempted {
                thread.state = State::Resuming;
                thread.progress = Progress::default();
            } else {
                thread.state = State::Calling;
            }
        }
    }

    /// Lets every thread that waits for a change try its call again. That costs no switch to the program.
    pub(super) fn notify(&mut self) {
        for thread in self.threads.values_mut() {
            if thread.state == State::Parked(Wait::Change) {
                thread.state = State::Calling;
            }
        }
    }

    /// Parks the current thread, for at most `timeout` nanoseconds from its first attempt. After that the call ends with
    /// `on_timeout`.
    pub(super) fn wait(
        &mut self,
        wait: Wait,
        timeout: Option<u64>,
        on_timeout: Outcome,
    ) -> Outcome {
        let now = self.now;
        let progress = &mut self.thread().progress;
        if timeout == Some(0) || progress.deadline.is_some_and(|at| at <= now) {
            return on_timeout;
        }

        // Only the first attempt sets the deadline, so a wake-up that changes nothing does not extend the timeout.
        let deadline = progress
            .deadline
            .or(timeout.map(|timeout| timeout.saturating_add(now + TIMER_SLACK_NS)));
        progress.deadline = deadline;
        self.next_deadline = self.next_deadline.min(deadline.unwrap_or(u64::MAX));
        Ok(Reply::Park(wait))
    }

    /// Tries the current thread's call, unless a signal comes first.
    fn attempt(&mut self) {
        if self.interrupt_call() {
            return;
        }

        let id = self.current;
        let registers = self.thread().registers;
        let outcome = self.dispatch(registers.orig_rax as c_long, arguments(&registers));

        match outcome {
            Ok(Reply::Value(value)) => self.finish(id, value),
            Err(error) => self.finish(id, -(error as i64)),
            Ok(Reply::Park(wait)) => {
                let thread = self.thread();
                thread.state = State::Parked(wait);
                thread.progress.parked = Some(wait);
                // The call may have unblocked a pending signal.
                if thread.progress.wait_mask.is_some() {
                    self.interrupt_call();
                }
            }
            Ok(Reply::Pass) => {
                // The kernel runs the call as soon as the thread continues, and the supervisor does not see its result.
                self.record_call(id, 0);
                self.run_own_code(None);
            }
            Ok(Reply::Never) => {}
        }

        self.traced_path = None;
    }

    /// Ends a thread's call with `result`, unless the call has ended the thread.
    pub(super) fn finish(&mut self, id: Id, result: i64) {
        if !self.threads.contains_key(&id) {
            return;
        }

        self.record_call(id, result);

        // This is the chance of a switch after the call. `count_trap` has given the one before it.
        let redraws = self.choices.random_range(0..self.calls_per_priority) == 0;
        let priority = redraws.then(|| self.draw_priority());

        // A long series of idle calls is a busy wait, which `count_trap` speeds up.
        let thread = self.threads.get_mut(&id).expect("the thread exists");
        let has_waited = std::mem::take(&mut thread.progress).parked.is_some();
        let is_idle = !has_waited && is_idle(thread.registers.orig_rax as c_long, result);
        thread.idle_calls = if is_idle { thread.idle_calls + 1 } else { 0 };
        thread.priority = priority.unwrap_or(thread.priority);

        // The real thread gets these registers when it resumes. `NO_CALL` makes the kernel skip the trapped call.
        thread.state = State::Resuming;
        thread.registers = Registers { orig_rax: NO_CALL, rax: result as u64, ..thread.registers };
        thread.is_dirty = true;
    }

    /// Adds a call to the hash, and to the trace.
    pub(super) fn record_call(&mut self, id: Id, result: i64) {
        let call = self.threads[&id].registers;
        let values = arguments(&call);
        let context = [id.into(), self.now, call.rip, call.rsp, call.orig_rax, result as u64];
        let bytes = [context, values].map(|part| part.map(u64::to_le_bytes));
        self.hash(bytes.as_flattened().as_flattened());
        if !self.traces {
            return;
        }

        let name = name_of(call.orig_rax as c_long);
        let [first, second, third, ..] = values;
        let path = self.traced_path.take().map(|path| format!(" on {path:?}")).unwrap_or_default();
        let result = match result {
            -4_095..0 => format!("{:?}", Errno::from_raw(-result as i32)),
            0..0x10000 => result.to_string(),
            _ => format!("{result:#x}"),
        };
        let hash = self.digest as u32;
        self.step.calls.push(format!("thread {id}: {name}({first:#x}, {second:#x}, {third:#x}){path} = {result}, hash {hash:08x}"));
    }

    /// Runs the current thread's own code, or the handler of a signal, up to its next trap.
    fn resume(&mut self) {
        // `interrupt_call` may have accepted a signal already. One that is accepted here may end the process.
        if self.thread().delivery.is_none() {
            self.accept_signal(None);
        }
        if !self.threads.contains_key(&self.current) {
            return;
        }

        let signal = self.raise_accepted_signal();
        self.run_own_code(signal);
    }

    /// Lets the real thread run until its turn ends: at a call, a read of the counter, a preemption or a fatal fault.
    /// It takes `signal` first.
    fn run_own_code(&mut self, mut signal: Option<Signal>) {
        self.publish_time();
        let thread = self.thread();
        let tracee = thread.tracee;
        if std::mem::take(&mut thread.is_dirty) {
            tracee.set_registers(thread.registers);
        }

        let mut ticks = 0;
        loop {
            let mut stop = tracee.resume(signal.take());

            // A tick tests whether the thread spins. That steps it, so it may reach another stop meanwhile.
            if stop == Stop::Signal(TICK) {
                ticks += 1;
                match self.tick(ticks) {
                    Ok(true) => return,
                    Ok(false) => continue,
                    Err(other) => stop = other,
                }
            }

            match stop {
                Stop::Call => return self.begin_call(tracee.registers()),
                Stop::Signal(real) => match self.handle_real_signal(real) {
                    ControlFlow::Continue(next) => signal = next,
                    ControlFlow::Break(()) => return,
                },
                other => lost_control(format_args!("it has stopped with {other:?}")),
            }
        }
    }

    /// Handles a real signal of the running thread. Breaks if that ends its turn, or else continues with the signal
    /// that it takes, if any.
    fn handle_real_signal(&mut self, signal: Signal) -> ControlFlow<(), Option<Signal>> {
        let tracee = self.tracee();
        let mut registers = tracee.registers();

        // The kernel reports a trapped RDTSC or CPUID as a segmentation fault.
        if signal == Signal::SIGSEGV
            && let Some(reads_clock) = self.emulate_instruction(&mut registers)
        {
            tracee.set_registers(registers);
            if !reads_clock {
                return ControlFlow::Continue(None);
            }

            // A read of the counter counts as an idle call, so that a loop which waits for the counter moves it.
            let thread = self.thread();
            thread.registers = registers;
            thread.state = State::Resuming;
            thread.idle_calls += 1;
            self.count_trap();
            return ControlFlow::Break(());
        }

        // Only a fault of the thread's own instruction belongs to the run, and the kernel gives that a positive code.
        // Any other real signal comes at a real time, and is discarded.
        let faults =
            [Signal::SIGSEGV, Signal::SIGBUS, Signal::SIGFPE, Signal::SIGILL, Signal::SIGTRAP];
        if !faults.contains(&signal) || tracee.signal_code() <= 0 {
            return ControlFlow::Continue(None);
        }

        // The kernel has already removed the handler of a fault that is blocked.
        self.hash(&words(&[signal as u64, registers.rip]));
        let has_handler = tracee.signal_set("SigCgt") >> (signal as u32 - 1) & 1 == 1;
        if !has_handler {
            self.end_process(self.process_id(), signal as i32);
            return ControlFlow::Break(());
        }

        // The handler runs with another mask.
        self.thread().blocked = None;
        ControlFlow::Continue(Some(signal))
    }

    /// Notes that the current thread has stopped at a call. The attempt is a turn of its own, so another thread may run
    /// first.
    fn begin_call(&mut self, registers: Registers) {
        // Whether the thread was being stepped depends on real time, so it must not find those flags in r11.
        let thread = self.thread();
        thread.registers = Registers { r11: registers.r11 & !STEPPING_FLAGS, ..registers };
        thread.is_dirty |= registers.r11 & STEPPING_FLAGS != 0;

        thread.state = State::Calling;
        thread.spins = 0;
        self.count_trap();
    }

    /// Moves the clock for a trap, and may change the priority of its thread.
    fn count_trap(&mut self) {
        let doublings = self.thread().idle_calls / IDLE_CALLS_PER_DOUBLING;
        self.now += (CALL_NS << doublings.min(10)).min(QUANTUM_NS);

        // A thread that polls must not starve the one for which it waits.
        if self.choices.random_range(0..self.calls_per_priority) == 0 || doublings > 0 {
            self.thread().priority = self.draw_priority();
        }

        self.busy_calls += 1;
        if self.busy_calls > MAX_BUSY_CALLS {
            let _ = self.exceed::<()>(format!(
                "spins: it has made {MAX_BUSY_CALLS} system calls without waiting once, or a thousand processes"
            ));
        }
    }

    /// Handles the current thread's nth tick since it resumed, and returns whether it was preempted.
    fn tick(&mut self, ticks: u32) -> Result<bool, Stop> {
        let tracee = self.tracee();

        // The search for a cycle is slow, so it runs only at the ticks 2, 4, 8 and so on.
        let is_computing = ticks == MAX_TICKS;
        let is_search_due = ticks > 1 && ticks.is_power_of_two();
        let is_preempted = is_computing || is_search_due && spin::settle_in_cycle(tracee)?;
        if !is_preempted {
            return Ok(false);
        }

        // The address joins the hash, so a preemption that does not repeat fails the check of determinism.
        let thread = self.thread();
        thread.registers = Registers { orig_rax: NO_CALL, ..tracee.registers() };
        thread.spins += 1;
        let spins = thread.spins;
        let at = thread.registers.rip;
        self.hash(&words(&[at]));

        let seconds = u64::from(MAX_TICKS) * TICK_US / 1_000_000;
        if is_computing {
            self.report(format!("a thread has computed for {seconds} s without a system call, and was preempted at a random instruction"));
        }

        // Other threads could run between the preemptions, and none of them has ended the loop.
        let max_spins = if is_computing { MAX_COMPUTING_SPINS } else { MAX_SPINS };
        if spins >= max_spins {
            let _ = self.exceed::<()>("spins: a thread loops without a system call. It must sleep, yield or wait in such a loop");
        }

        // Finding a spin is slow, so each further one in a row sleeps twice as long.
        let deadline = self.now + (TIMER_SLACK_NS << spins);
        self.next_deadline = self.next_deadline.min(deadline);
        let thread = self.thread();
        thread.progress = Progress { deadline: Some(deadline), ..Progress::default() };
        thread.state = State::Parked(Wait::Preempted);
        Ok(true)
    }

    /// Updates the clocks in the current process's vDSO, if they are stale.
    fn publish_time(&mut self) {
        let Self { now, epoch, .. } = *self;
        let is_fresh = |published: PublishedTime| {
            now < published.uptime + MAX_LAG_NS && epoch == published.epoch
        };
        if self.process().published.is_some_and(is_fresh) {
            return;
        }
        self.process().published = Some(PublishedTime { uptime: now, epoch });

        // The count of reads begins at one, so that no read repeats the result of a system call.
        let data: Vec<u64> =
            [1].into_iter().chain((0..vdso::CLOCKS).map(|clock| self.clock(clock))).collect();
        if self.tracee().write(vdso::DATA, &words(&data)).is_err() {
            lost_control("it has unmapped the vDSO");
        }
    }
}

/// Returns whether a call that did not wait has only polled, or read a clock.
fn is_idle(number: c_long, result: i64) -> bool {
    match number {
        SYS_sched_yield | SYS_clock_gettime | SYS_gettimeofday | SYS_time => true,
        SYS_poll | SYS_ppoll | SYS_select | SYS_pselect6 | SYS_epoll_wait | SYS_epoll_pwait
        | SYS_wait4 => result == 0,
        _ => result == -i64::from(EAGAIN),
    }
}
