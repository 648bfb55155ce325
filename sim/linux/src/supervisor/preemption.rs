//! Threads that make no system call.
//!
//! | The thread | Is | The run |
//! | --- | --- | --- |
//! | Runs CPython's bytecodes | Preempted after each slice of them, which takes time | Repeats |
//! | Spins in a cycle of states | Preempted at the least of them | Repeats |
//! | Waits in a [known loop](crate::kernel::threads::wait_loops) | Preempted after some rounds | Repeats |
//! | Waits in a new loop | Stopped | Starts again, and knows the loop |
//! | Computes, and nothing else could happen | Left to run | Repeats |
//! | Does anything else for long | Preempted at a random instruction | May not repeat, which is reported |

use zerocopy::IntoBytes as _;

use crate::{
    kernel::{
        state::Kernel,
        threads::{scheduler::QUANTUM_NS, wait_loops::Stretch},
    },
    platform::{Finding, Inquiry},
    supervision::resources::NO_REMEDY,
};

/// The number of preemptions in a row after which no other thread is expected to end a loop. They take about three simulated seconds.
const MAX_PREEMPTIONS: u32 = 15;
/// The same for a command in which another thread still has a timer. They take about five simulated minutes.
const MAX_PREEMPTIONS_WITH_TIMER: u32 = 200;
/// The number of spins without a call from which their delays may fire a timeout, and the number at which the run ends.
const SLOW_SPINS: u32 = 512;
const MAX_SPINS: u32 = 2_048;
/// The CPU time without a call after which a thread is taken to wait, and the same for a command's thread that makes progress.
const WAIT_SECONDS: u32 = 2;
const WAIT_SECONDS_WITH_PROGRESS: u32 = 10;
/// The CPU time without a call after which a server fails, and after which a command ends without a verdict.
const MAX_SERVER_SECONDS: u32 = 4;
const MAX_COMMAND_SECONDS: u32 = 30;

/// The slices without a call after which a server's thread is preempted as in a wait loop. They take about a second of CPU time, so a long
/// wait ends within [`MAX_SERVER_SECONDS`].
const MAX_SERVER_SLICES: u32 = 1_024;

/// The gap of a run in which real time may have decided whether a thread is preempted.
const NEAR_THRESHOLD: &str = "a thread has computed for so long without a system call that another run may take it for a wait, and differ";

impl Kernel {
    /// Returns whether the current thread could be waiting for something that a preemption would let happen.
    fn may_wait(&mut self) -> bool {
        !self.threads.thread().stretch.is_computation
            && (self.clock.next_deadline().is_some()
                || self.threads.shares_memory()
                || self.threads.has_rival_of(self.threads.thread_id(), u64::MAX))
    }

    /// Returns the CPU time after which a thread stops. A server's does so rarely, because each stop spoils its prefix cache.
    pub(crate) fn seconds_between_stops(&self) -> u32 {
        if self.recorder.is_command() { 1 } else { WAIT_SECONDS }
    }

    fn wait_seconds(&mut self) -> u32 {
        if self.threads.thread().stretch.has_progress {
            WAIT_SECONDS_WITH_PROGRESS
        } else {
            WAIT_SECONDS
        }
    }

    /// Returns what the current thread's next stop must find out.
    pub(crate) fn next_inquiry(&mut self) -> Option<Inquiry> {
        let Stretch { seconds, is_interpreting, .. } = self.threads.thread().stretch;
        if is_interpreting {
            return None;
        }

        let inquiry = if seconds + self.seconds_between_stops() >= self.wait_seconds() {
            Inquiry::Head
        } else if seconds == 0 {
            Inquiry::Progress
        } else {
            return None;
        };
        self.may_wait().then_some(inquiry)
    }

    pub(crate) fn preempt_spin(&mut self, instruction: u64, state: Option<u64>) {
        // The address joins the hash, so a preemption that does not repeat fails the check of determinism.
        self.recorder.hash(instruction.as_bytes());

        let stretch = &mut self.threads.thread().stretch;
        stretch.count_spin(state);
        stretch.preemptions = stretch.preemptions.min(MAX_PREEMPTIONS - 1);
        let Stretch { spins, equal_spins, .. } = *stretch;
        self.preempt("spins", instruction);

        let may_end = self.recorder.is_command() && self.threads.has_active_thread();
        let limit = || {
            format!(
                "has spun {spins} times without a system call, with ever longer delays. {NO_REMEDY}; yield in such a loop"
            )
        };
        if equal_spins >= if may_end { MAX_PREEMPTIONS_WITH_TIMER } else { MAX_PREEMPTIONS } {
            self.fail_endless_loop(&self.whereabouts(self.threads.thread_id()));
        } else if spins == SLOW_SPINS {
            self.recorder.reach_limit(limit());
        } else if spins == MAX_SPINS {
            let _ = self.recorder.exceed::<()>(limit());
        }
    }

    /// Handles the end of a slice of bytecodes. Returns whether the turn has ended.
    pub(crate) fn end_slice(&mut self, instruction: u64) -> bool {
        let stretch = &mut self.threads.thread().stretch;
        stretch.slices += 1;
        stretch.is_interpreting = true;
        let Stretch { slices, preemptions, .. } = *stretch;

        // The first may have begun long before the thread's latest call.
        if slices == 1 || !self.may_wait() {
            return false;
        }

        self.recorder.hash(instruction.as_bytes());
        if slices > MAX_SERVER_SLICES
            && preemptions < MAX_PREEMPTIONS
            && !self.recorder.is_command()
        {
            self.preempt("waits in a loop", instruction);
            return true;
        }

        // A long computation must not fill the trace.
        if slices.is_power_of_two() {
            let cause = format!("has run {slices} slices of bytecodes without a call");
            self.recorder.trace_preemption(self.threads.thread_id(), &cause, instruction);
        }
        self.threads.count_slice(&mut self.clock, &mut self.recorder);
        true
    }

    /// Counts a round of the known loop with this head. Returns whether the thread is preempted.
    pub(crate) fn preempt_round(&mut self, head: u64) -> bool {
        let thread = self.threads.thread();
        if !thread.stretch.count_round() {
            return false;
        }
        if thread.stretch.preemptions >= MAX_PREEMPTIONS {
            self.threads.note_computation(head);
            self.recorder.report(NEAR_THRESHOLD);
            return false;
        }

        // The address stays out of the hash. In a long computation, real time decides which of its loops is learned.
        thread.tracee.rewind_breakpoint();
        self.preempt("waits in a loop", head);
        true
    }

    /// Handles a thread that has stopped at a random instruction. Returns whether its turn has ended.
    pub(crate) fn stop_computation(&mut self, instruction: u64, finding: Option<Finding>) -> bool {
        let is_command = self.recorder.is_command();
        if let Some(Finding::Head(head)) = finding
            && self.threads.learn_loop(head, is_command)
        {
            self.recorder.fail("has met a new wait loop, so the run starts again");
            return true;
        }

        let seconds = self.threads.thread().stretch.seconds + self.seconds_between_stops();
        let stretch = &mut self.threads.thread().stretch;
        stretch.seconds = seconds;
        stretch.has_progress |= finding == Some(Finding::Progress);
        let is_interpreting = std::mem::take(&mut stretch.is_interpreting);
        if is_command && seconds >= MAX_COMMAND_SECONDS {
            // Its state does not repeat, so it might still end.
            let thread = self.thread_label(self.threads.thread_id());
            let _ = self.recorder.exceed::<()>(format!(
                "has computed for {seconds} s without a system call in {thread}, and may loop forever. {NO_REMEDY}; sleep or yield in such a loop"
            ));
            return true;
        }
        if !is_command && seconds >= MAX_SERVER_SECONDS {
            // Its place would differ in the next run.
            self.fail_endless_loop("");
            return true;
        }
        if is_interpreting || !self.may_wait() {
            return false;
        }

        let wait_seconds = self.wait_seconds();
        if seconds < wait_seconds {
            if seconds == wait_seconds / 2 {
                self.recorder.report(NEAR_THRESHOLD);
            }
            return false;
        }

        // This ends the step, so that the preemption is the first event in which two runs differ.
        self.recorder.hash(instruction.as_bytes());
        self.clock.advance(QUANTUM_NS + 1);
        self.recorder.report(format!(
            "a thread has computed for {wait_seconds} s without a system call, and was preempted at a random instruction"
        ));
        self.preempt("loops without a call, and its state does not repeat", instruction);
        true
    }

    fn preempt(&mut self, cause: &str, instruction: u64) {
        self.recorder.trace_preemption(self.threads.thread_id(), cause, instruction);
        self.threads.preempt(&mut self.clock);
    }

    fn fail_endless_loop(&mut self, whereabouts: &str) {
        let thread = self.thread_label(self.threads.thread_id());
        self.recorder.fail(format!(
            "spins: a thread loops without a system call: {thread}{whereabouts}. It must sleep, yield or wait in such a loop"
        ));
    }
}
