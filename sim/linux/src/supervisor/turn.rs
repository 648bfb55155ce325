//! The turn in which a thread runs its own code, and the passing of time.

use libc::{SIGTRAP, c_int};
use zerocopy::{FromBytes as _, IntoBytes as _};

use crate::{
    kernel::state::Kernel,
    platform::{Cause, Destination, Resumption, Trap, Turn},
    races::places::instructions::Passage,
    runtimes::RUNTIMES,
};

/// The gap of a run in which the patches are incomplete. It names no file, so that it is listed once.
const LEAK: &str = "this processor cannot trap CPUID, and a program has code that could not be patched instead, so it may find and use RDRAND";

impl Kernel {
    /// Fires the timers that are due, and wakes the threads whose deadlines have passed. That makes the clock's next
    /// deadline exact.
    pub(crate) fn expire(&mut self) {
        self.clock.clear_deadlines();

        self.page_cache.write_back_if_due(&mut self.clock);
        self.threads.fire_timers(&mut self.clock);
        if self.clock.fire_timers() {
            self.threads.notify();
        }
        self.threads.wake_expired(&mut self.clock);
    }

    /// Runs the current thread's own code, or the handler of a signal, up to its next trap.
    pub(crate) fn resume(&mut self) {
        while let Some(delivery) = self.threads.accept_signal(&mut self.recorder) {
            self.deliver(&delivery, Cause::Sent);
            if self.threads.has_current_ended() {
                return;
            }
        }

        if !self.threads.thread().is_stopped() && !self.stall_after_call() {
            self.run_own_code();
        }
    }

    /// Lets the real thread run until its turn ends: at a call, a read of the counter or of a random number, a stall, a preemption or a fatal fault.
    pub(crate) fn run_own_code(&mut self) {
        self.explain_turn();
        for runtime in RUNTIMES {
            runtime.arm(self);
        }

        let (thread, process) = self.threads.thread_and_process();
        process.memory.publish_time(&thread.tracee, &self.clock);
        thread.traced_call = None;
        self.page_cache.schedule_write_back(&mut self.clock);

        self.threads.known_loops.count_turn();
        self.record_context();
        loop {
            let resumption = self.resumption();
            let heads = resumption.loop_heads.clone();
            let Turn { trap, watched_steps, shown_uptime, has_leak, spin_state } =
                self.threads.thread().tracee.run(resumption);
            self.count_watched_steps(watched_steps);
            if self.threads.follow_vdso(&mut self.clock, shown_uptime) {
                self.note_wall_reads();
            }
            if has_leak {
                self.recorder.report(LEAK);
            }

            let has_turn_ended = match trap {
                Trap::Call => match self.intercept_call() {
                    Passage::GoesOn => false,
                    Passage::Stalls => true,
                    Passage::IsOther => {
                        self.explain_call();
                        return self.threads.begin_call(&mut self.clock, &mut self.recorder);
                    }
                },
                Trap::Counter => {
                    return self.threads.count_counter_read(&mut self.clock, &mut self.recorder);
                }
                Trap::Random(destination) => return self.draw_random(destination),
                Trap::Slice { instruction } => self.end_slice(instruction),
                Trap::Spin { instruction } => return self.preempt_spin(instruction, spin_state),
                Trap::Computation { instruction, finding } => {
                    self.stop_computation(instruction, finding)
                }
                Trap::Breakpoint { address, r14 } => {
                    let is_head = heads.iter().any(|head| head.address == address);
                    self.pass_int3(address, r14, is_head)
                }
                Trap::DebugRegister(address) => self.pass_generated(address),
                Trap::Watchpoint(hit) => {
                    self.explain_hit(hit);
                    false
                }
                Trap::Fault { signal, instruction } => self.fault(signal, instruction),
            };
            if has_turn_ended {
                return;
            }
        }
    }

    fn draw_random(&mut self, destination: Destination) {
        let number = u64::read_from_bytes(&self.entropy.bytes(size_of::<u64>()))
            .expect("the sizes are equal");
        self.threads.thread().tracee.store_random(destination, number);
        self.threads.count_instruction(&mut self.clock, &mut self.recorder);
    }

    fn resumption(&mut self) -> Resumption {
        let cores = self.threads.cores() as u32;
        let seconds = self.seconds_between_stops();
        let inquiry = self.next_inquiry();
        let loop_heads = self.threads.loop_heads();
        let watchlist = self.watchlist();
        let (thread, process) = self.threads.thread_and_process();

        // The handler of a signal may have come between.
        let next = thread.tracee.call().instruction;
        let passed = thread.position.at_breakpoint.take().filter(|address| *address == next);

        Resumption {
            // The time-stamp counter ticks once in each simulated nanosecond.
            counter: self.clock.now(),
            cores,
            is_at_breakpoint: passed.is_some(),
            original: passed.and_then(|address| process.breakpoints.borrow().original(address)),
            debug_registers: thread.position.debug_registers,
            watchlist,
            loop_heads,
            seconds,
            inquiry,
        }
    }

    /// Handles an `int3`, which may count the rounds of a loop and be that of a stall at once. Returns whether the turn has ended.
    fn pass_int3(&mut self, address: u64, r14: u64, is_head: bool) -> bool {
        if is_head && self.preempt_round(address) {
            return true;
        }

        match self.pass_breakpoint(address, r14) {
            Passage::GoesOn => false,
            Passage::Stalls => true,
            Passage::IsOther if is_head => {
                let thread = self.threads.thread();
                thread.tracee.rewind_breakpoint();
                thread.position.at_breakpoint = Some(address);
                false
            }
            Passage::IsOther => self.fault(SIGTRAP, address + 1),
        }
    }

    /// Delivers the signal of a fault. Returns whether that has ended the thread.
    fn fault(&mut self, signal: c_int, instruction: u64) -> bool {
        self.recorder.hash([signal as u64, instruction].as_bytes());
        self.recorder.trace_signal(self.threads.thread_id(), signal);
        self.explain_fault(signal);

        let delivery = self.threads.accept_fault(signal);
        self.deliver(&delivery, Cause::Fault);
        self.threads.has_current_ended()
    }
}
