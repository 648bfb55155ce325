//! The scheduler, which runs one thread at a time.
//!
//! The runnable thread with the highest priority runs. Priorities are random, and a thread draws a new one at some of its calls,
//! as in PCT (Burckhardt et al., "A Randomized Scheduler with Probabilistic Guarantees of Finding Bugs", 2010). So a switch can
//! come before and after each call, and nowhere else.

use std::time::Duration;

use libc::*;
use nix::{errno::Errno, sys::signal::Signal};

use super::{
    bytes::words,
    call_names::name_of,
    spin::{self, STEPPING_FLAGS, TICK, TICK_US},
    state::{Id, Outcome, Progress, Reply, State, Supervisor, Wait},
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
        let start = uptime.as_nanos() as u64;
        self.now = self.now.max(start);
        self.epoch = wall.saturating_sub(uptime).as_nanos() as u64;
        self.traces = traces;
        let digest = self.digest;
        // The network may have changed any socket.
        self.notify();

        let deadline = loop {
            if self.now >= self.next_deadline {
                self.expire();
            }
            if self.step.failure.is_some()
                || self.step.exit.is_some()
                || self.namespace.data.has_struck()
            {
                break None;
            }
            let Some(next) = self.choose() else {
                self.busy_calls = 0;
                self.expire();
                break Some(self.next_deadline).filter(|at| *at != u64::MAX);
            };
            if self.now > start + QUANTUM_NS {
                break Some(self.now);
            }

            self.current = next;
            if self.thread().state == State::Calling { self.attempt() } else { self.resume() }
        };

        self.step.deadline = deadline.map(Duration::from_nanos);
        self.step.digest = Some(self.digest).filter(|new| *new != digest);
        std::mem::take(&mut self.step)
    }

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

        let deadline = progress
            .deadline
            .or(timeout.map(|timeout| timeout.saturating_add(now + TIMER_SLACK_NS)));
        progress.deadline = deadline;
        self.next_deadline = self.next_deadline.min(deadline.unwrap_or(u64::MAX));
        Ok(Reply::Park(wait))
    }

    /// Tries the current thread's call.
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
        let redraws = self.choices.random_range(0..self.calls_per_priority) == 0;
        let priority = redraws.then(|| self.draw_priority());

        let thread = self.threads.get_mut(&id).expect("the thread exists");
        let has_waited = std::mem::take(&mut thread.progress).parked.is_some();
        let is_idle = !has_waited && is_idle(thread.registers.orig_rax as c_long, result);
        thread.idle_calls = if is_idle { thread.idle_calls + 1 } else { 0 };
        thread.priority = priority.unwrap_or(thread.priority);

        thread.state = State::Resuming;
        thread.registers = Registers { orig_rax: NO_CALL, rax: result as u64, ..thread.registers };
        thread.is_dirty = true;
    }

    /// Adds a call to the hash, and to the trace.
    pub(super) fn record_call(&mut self, id: Id, result: i64) {
        let call = self.threads[&id].registers;
        let values = arguments(&call);
        let place = [id.into(), self.now, call.rip, call.rsp, call.orig_rax, result as u64];
        self.hash(
            [place, values].map(|part| part.map(u64::to_le_bytes)).as_flattened().as_flattened(),
        );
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
        if self.thread().delivery.is_none() {
            self.accept_signal(None);
        }
        if !self.threads.contains_key(&self.current) {
            return;
        }
        let signal = self.raise_accepted_signal();
        self.run_own_code(signal);
    }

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
                Stop::Signal(fault) => {
                    let Some(next) = self.handle_real_signal(fault) else { return };
                    signal = next;
                }
                other => lost_control(format_args!("it has stopped with {other:?}")),
            }
        }
    }

    /// Handles a real signal of the running thread. Returns `None` if that ends its turn, or else the signal that it takes.
    fn handle_real_signal(&mut self, signal: Signal) -> Option<Option<Signal>> {
        let tracee = self.tracee();
        let mut registers = tracee.registers();
        if signal == Signal::SIGSEGV
            && let Some(reads_clock) = self.emulate_instruction(&mut registers)
        {
            tracee.set_registers(registers);
            if !reads_clock {
                return Some(None);
            }
            let thread = self.thread();
            thread.registers = registers;
            thread.state = State::Resuming;
            thread.idle_calls += 1;
            self.count_trap();
            return None;
        }

        let faults =
            [Signal::SIGSEGV, Signal::SIGBUS, Signal::SIGFPE, Signal::SIGILL, Signal::SIGTRAP];
        if !faults.contains(&signal) || tracee.signal_code() <= 0 {
            return Some(None);
        }

        // The kernel has already removed the handler of a fault that is blocked.
        self.hash(&words(&[signal as u64, registers.rip]));
        if tracee.signal_set("SigCgt") >> (signal as u32 - 1) & 1 == 0 {
            self.end_process(self.process_id(), signal as i32);
            return None;
        }
        self.thread().blocked = None;
        Some(Some(signal))
    }

    fn begin_call(&mut self, registers: Registers) {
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
        let is_computing = ticks == MAX_TICKS;
        if !is_computing
            && (ticks == 1 || !ticks.is_power_of_two() || !spin::settle_in_cycle(tracee)?)
        {
            return Ok(false);
        }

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
        if spins >= if is_computing { MAX_COMPUTING_SPINS } else { MAX_SPINS } {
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
        let is_fresh = |(at, published_epoch)| now < at + MAX_LAG_NS && epoch == published_epoch;
        if self.process().published.is_some_and(is_fresh) {
            return;
        }
        self.process().published = Some((now, epoch));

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
