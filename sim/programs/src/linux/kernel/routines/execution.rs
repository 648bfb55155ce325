//! The turn in which a thread runs its own code, and the passing of time.

use zerocopy::IntoBytes as _;

use crate::linux::{
    kernel::{
        state::Kernel,
        threads::{scheduler::QUANTUM_NS, stalls::Stall},
    },
    platform::{Cause, MAX_COMPUTING_SECONDS, Search, Trap},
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

        match self.threads.draw_stall() {
            None => self.run_own_code(),
            Some(Stall::AfterCall) => self.stall(Stall::AfterCall),
            Some(Stall::AtAtomic { skipped }) => self.stall_at_atomic(skipped),
        }
    }

    fn stall(&mut self, stall: Stall) {
        let length = self.threads.stalls.draw_length();
        let instruction = self.threads.thread().tracee.call().instruction;
        self.recorder.hash([instruction, length].as_bytes());
        self.trace_stall(stall, length);
        self.threads.delay(&mut self.clock, length);
    }

    fn stall_at_atomic(&mut self, skipped: u64) {
        let limit = self.threads.stalls.step_limit();
        let (thread, process) = self.threads.thread_and_process();
        process.memory.publish_time(&thread.tracee, &self.clock);
        thread.traced_call = None;

        let Search { steps, is_at_atomic } = thread.tracee.step_to_atomic(skipped, limit);
        self.threads.stalls.spend_steps(steps);
        if is_at_atomic { self.stall(Stall::AtAtomic { skipped }) } else { self.run_own_code() }
    }

    /// Lets the real thread run until its turn ends: at a call, a read of the counter, a preemption or a fatal fault.
    pub(crate) fn run_own_code(&mut self) {
        let (thread, process) = self.threads.thread_and_process();
        process.memory.publish_time(&thread.tracee, &self.clock);
        thread.traced_call = None;
        self.page_cache.schedule_write_back(&mut self.clock);

        loop {
            // The time-stamp counter ticks once in each simulated nanosecond.
            match self.threads.thread().tracee.run(self.clock.now()) {
                Trap::Call => return self.threads.begin_call(&mut self.clock, &mut self.recorder),
                Trap::Counter => {
                    return self.threads.count_counter_read(&mut self.clock, &mut self.recorder);
                }
                Trap::Spin { instruction, is_computing } => {
                    return self.preempt(instruction, is_computing);
                }
                Trap::Fault { signal, instruction } => {
                    self.recorder.hash([signal as u64, instruction].as_bytes());
                    self.recorder.trace_signal(self.threads.thread_id(), signal);
                    let delivery = self.threads.accept_fault(signal);
                    self.deliver(&delivery, Cause::Fault);
                    if self.threads.has_current_ended() {
                        return;
                    }
                }
            }
        }
    }

    fn preempt(&mut self, instruction: u64, is_computing: bool) {
        // The address joins the hash, so a preemption that does not repeat fails the check of determinism.
        self.recorder.hash(instruction.as_bytes());
        self.recorder.trace_preemption(self.threads.thread_id(), instruction, is_computing);
        if is_computing {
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
