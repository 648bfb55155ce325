//! Threads that make no system call.
//!
//! | The thread | Is | The run |
//! | --- | --- | --- |
//! | Spins in a cycle of states | Preempted at the least of them | Repeats |
//! | Waits in a [known loop](crate::linux::kernel::threads::wait_loops) | Preempted after some rounds | Repeats |
//! | Waits in a new loop | Stopped | Starts again, and knows the loop |
//! | Computes, and nothing else could happen | Left to run | Repeats |
//! | Does anything else for long | Preempted at a random instruction | May not repeat, which is reported |

use zerocopy::IntoBytes as _;

use crate::{
    linux::{
        kernel::{state::Kernel, threads::scheduler::QUANTUM_NS},
        platform::MAX_COMPUTING_SECONDS,
    },
    supervision::wait_loop::LoopHead,
};

/// The number of preemptions in a row after which no other thread is expected to end a loop. They take about three simulated seconds.
const MAX_PREEMPTIONS: u32 = 15;
/// The number of times in a row that a server and a command may be stopped for computing.
const MAX_SERVER_COMPUTATIONS: u32 = 2;
const MAX_COMMAND_COMPUTATIONS: u32 = 15;

impl Kernel {
    /// Returns whether the current thread could be waiting for something that a preemption would let happen.
    pub(super) fn may_wait(&mut self) -> bool {
        !self.threads.thread().stretch.is_computation
            && (self.clock.next_deadline().is_some()
                || self.threads.shares_memory()
                || self.threads.has_rival_by(u64::MAX))
    }

    pub(super) fn preempt_spin(&mut self, instruction: u64) {
        // The address joins the hash, so a preemption that does not repeat fails the check of determinism.
        self.recorder.hash(instruction.as_bytes());
        if self.preempt("spins", instruction) >= MAX_PREEMPTIONS {
            self.fail_endless_loop(&self.whereabouts(self.threads.thread_id()));
        }
    }

    /// Counts a round of the known loop with this head. Returns whether the thread is preempted.
    pub(super) fn preempt_round(&mut self, head: u64) -> bool {
        let thread = self.threads.thread();
        if !thread.stretch.count_round() {
            return false;
        }
        if thread.stretch.preemptions >= MAX_PREEMPTIONS {
            self.threads.note_computation(head);
            return false;
        }

        // The address stays out of the hash. In a long computation, real time decides which of its loops is learned.
        thread.tracee.rewind_breakpoint();
        self.preempt("waits in a loop", head);
        true
    }

    /// Handles a thread that has stopped at a random instruction. Returns whether its turn has ended.
    pub(super) fn stop_computation(&mut self, instruction: u64, head: Option<LoopHead>) -> bool {
        let is_command = self.recorder.is_command();
        if head.is_some_and(|head| self.threads.learn_loop(head, is_command)) {
            self.recorder.fail("has met a new wait loop, so the run starts again");
            return true;
        }

        let stretch = &mut self.threads.thread().stretch;
        stretch.computations += 1;
        let limit = if is_command { MAX_COMMAND_COMPUTATIONS } else { MAX_SERVER_COMPUTATIONS };
        if stretch.computations >= limit {
            // Its place would differ in the next run.
            self.fail_endless_loop("");
            return true;
        }
        if !self.may_wait() {
            return false;
        }

        // This ends the step, so that the preemption is the first event in which two runs differ.
        self.recorder.hash(instruction.as_bytes());
        self.clock.advance(QUANTUM_NS + 1);
        self.recorder.report(format!(
            "a thread has computed for {MAX_COMPUTING_SECONDS} s without a system call, and was preempted at a random instruction"
        ));
        self.preempt("loops without a call, and its state does not repeat", instruction);
        true
    }

    /// Parks the current thread, and returns the number of its preemptions in a row.
    fn preempt(&mut self, cause: &str, instruction: u64) -> u32 {
        self.recorder.trace_preemption(self.threads.thread_id(), cause, instruction);
        self.threads.preempt(&mut self.clock)
    }

    fn fail_endless_loop(&mut self, whereabouts: &str) {
        let thread = self.thread_label(self.threads.thread_id());
        self.recorder.fail(format!(
            "spins: a thread loops without a system call: {thread}{whereabouts}. It must sleep, yield or wait in such a loop"
        ));
    }
}
