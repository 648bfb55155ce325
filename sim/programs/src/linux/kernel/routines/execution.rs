//! The turn in which a thread runs its own code, and the passing of time.

use libc::{SIGTRAP, c_int};
use zerocopy::IntoBytes as _;

use super::stalls::Passage;
use crate::linux::{
    kernel::{state::Kernel, threads::scheduler::QUANTUM_NS},
    platform::{Cause, MAX_COMPUTING_SECONDS, Resumption, Trap},
};

/// The number of preemptions in a row that fail the run: of a thread that computes, and of one that waits in a cycle.
const MAX_COMPUTING_SPINS: u32 = 2;
const MAX_SPINS: u32 = 15;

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

        if !self.stall_after_call() {
            self.run_own_code();
        }
    }

    /// Lets the real thread run until its turn ends: at a call, a read of the counter, a stall, a preemption or a fatal fault.
    pub(crate) fn run_own_code(&mut self) {
        self.explain_turn();
        self.prepare_breakpoints();

        let (thread, process) = self.threads.thread_and_process();
        process.memory.publish_time(&thread.tracee, &self.clock);
        thread.traced_call = None;
        self.page_cache.schedule_write_back(&mut self.clock);

        loop {
            let resumption = self.resumption();
            let has_turn_ended = match self.threads.thread().tracee.run(resumption) {
                Trap::Call => {
                    self.explain_call();
                    return self.threads.begin_call(&mut self.clock, &mut self.recorder);
                }
                Trap::Counter => {
                    return self.threads.count_counter_read(&mut self.clock, &mut self.recorder);
                }
                Trap::Spin { instruction, is_computing } => {
                    return self.preempt(instruction, is_computing);
                }
                Trap::Breakpoint { address, r14 } => match self.pass_breakpoint(address, r14) {
                    Passage::GoesOn => false,
                    Passage::Stalls => true,
                    Passage::Faults => self.fault(SIGTRAP, address + 1),
                },
                Trap::DebugRegister(address) => self.pass_generated(address),
                Trap::Fault { signal, instruction } => self.fault(signal, instruction),
            };
            if has_turn_ended {
                return;
            }
        }
    }

    fn resumption(&mut self) -> Resumption {
        let cores = self.threads.cores() as u32;
        let (thread, process) = self.threads.thread_and_process();

        // The handler of a signal may have come between.
        let next = thread.tracee.call().instruction;
        let passed = thread.position.at_breakpoint.take().filter(|address| *address == next);

        Resumption {
            // The time-stamp counter ticks once in each simulated nanosecond.
            counter: self.clock.now(),
            cores,
            original: passed.and_then(|address| process.breakpoints.borrow().original(address)),
            debug_registers: thread.position.debug_registers,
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

    fn preempt(&mut self, instruction: u64, is_computing: bool) {
        // The address joins the hash, so a preemption that does not repeat fails the check of determinism.
        self.recorder.hash(instruction.as_bytes());
        self.recorder.trace_preemption(self.threads.thread_id(), instruction, is_computing);
        if is_computing {
            if self.threads.has_stall(&self.clock) {
                self.recorder.report(
                    "a thread may have spun for a stalled one; without breakpoints that is rarer",
                );
            }

            // This ends the step, so that the preemption is the first event in which two runs differ.
            self.clock.advance(QUANTUM_NS + 1);
            self.recorder.report(format!(
                "a thread has computed for {MAX_COMPUTING_SECONDS} s without a system call, and was preempted at a \
                 random instruction"
            ));
        }

        // Other threads could run between the preemptions, and none of them has ended the loop.
        let is_busy_server = is_computing && !self.recorder.is_command();
        let max_spins = if is_busy_server { MAX_COMPUTING_SPINS } else { MAX_SPINS };
        if self.threads.preempt(&mut self.clock) >= max_spins {
            self.recorder.fail("spins: a thread loops without a system call. It must sleep, yield or wait in such a loop");
        }
    }
}
