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
    stacks::threads::Stacks,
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

/// Returns whether the current thread could be waiting for something that a preemption would let happen.
fn may_wait(kernel: &mut Kernel) -> bool {
    !kernel.threads.thread().stretch.is_computation
        && (kernel.clock.next_deadline().is_some()
            || kernel.threads.shares_memory()
            || kernel.threads.has_rival_of(kernel.threads.thread_id(), u64::MAX))
}

/// Returns the CPU time after which a thread stops. A server's does so rarely, because each stop spoils its prefix cache.
pub(super) fn seconds_between_stops(kernel: &Kernel) -> u32 {
    if kernel.recorder.is_command() { 1 } else { WAIT_SECONDS }
}

fn wait_seconds(kernel: &mut Kernel) -> u32 {
    if kernel.threads.thread().stretch.has_progress {
        WAIT_SECONDS_WITH_PROGRESS
    } else {
        WAIT_SECONDS
    }
}

/// Returns what the current thread's next stop must find out.
pub(super) fn next_inquiry(kernel: &mut Kernel) -> Option<Inquiry> {
    let Stretch { seconds, is_interpreting, .. } = kernel.threads.thread().stretch;
    if is_interpreting {
        return None;
    }

    let inquiry = if seconds + seconds_between_stops(kernel) >= wait_seconds(kernel) {
        Inquiry::Head
    } else if seconds == 0 {
        Inquiry::Progress
    } else {
        return None;
    };
    may_wait(kernel).then_some(inquiry)
}

pub(super) fn preempt_spin(
    kernel: &mut Kernel,
    stacks: &Stacks,
    instruction: u64,
    state: Option<u64>,
) {
    // The address joins the hash, so a preemption that does not repeat fails the check of determinism.
    kernel.recorder.hash(instruction.as_bytes());

    let stretch = &mut kernel.threads.thread().stretch;
    stretch.count_spin(state);
    stretch.preemptions = stretch.preemptions.min(MAX_PREEMPTIONS - 1);
    let Stretch { spins, equal_spins, .. } = *stretch;
    preempt(kernel, "spins", instruction);

    let may_end = kernel.recorder.is_command() && kernel.threads.has_active_thread();
    let limit = || {
        format!(
            "has spun {spins} times without a system call, with ever longer delays. {NO_REMEDY}; yield in such a loop"
        )
    };
    if equal_spins >= if may_end { MAX_PREEMPTIONS_WITH_TIMER } else { MAX_PREEMPTIONS } {
        let whereabouts = stacks.whereabouts(kernel, kernel.threads.thread_id());
        fail_endless_loop(kernel, stacks, &whereabouts);
    } else if spins == SLOW_SPINS {
        kernel.recorder.reach_limit(limit());
    } else if spins == MAX_SPINS {
        let _ = kernel.recorder.exceed::<()>(limit());
    }
}

/// Handles the end of a slice of bytecodes. Returns whether the turn has ended.
pub(super) fn end_slice(kernel: &mut Kernel, instruction: u64) -> bool {
    let stretch = &mut kernel.threads.thread().stretch;
    stretch.slices += 1;
    stretch.is_interpreting = true;
    let Stretch { slices, preemptions, .. } = *stretch;

    // The first may have begun long before the thread's latest call.
    if slices == 1 || !may_wait(kernel) {
        return false;
    }

    kernel.recorder.hash(instruction.as_bytes());
    if slices > MAX_SERVER_SLICES && preemptions < MAX_PREEMPTIONS && !kernel.recorder.is_command()
    {
        preempt(kernel, "waits in a loop", instruction);
        return true;
    }

    // A long computation must not fill the trace.
    if slices.is_power_of_two() {
        let cause = format!("has run {slices} slices of bytecodes without a call");
        kernel.recorder.trace_preemption(kernel.threads.thread_id(), &cause, instruction);
    }
    kernel.threads.count_slice(&mut kernel.clock, &mut kernel.recorder);
    true
}

/// Counts a round of the known loop with this head. Returns whether the thread is preempted.
pub(super) fn preempt_round(kernel: &mut Kernel, head: u64) -> bool {
    let thread = kernel.threads.thread();
    if !thread.stretch.count_round() {
        return false;
    }
    if thread.stretch.preemptions >= MAX_PREEMPTIONS {
        kernel.threads.note_computation(head);
        kernel.recorder.report(NEAR_THRESHOLD);
        return false;
    }

    // The address stays out of the hash. In a long computation, real time decides which of its loops is learned.
    thread.tracee.rewind_breakpoint();
    preempt(kernel, "waits in a loop", head);
    true
}

/// Handles a thread that has stopped at a random instruction. Returns whether its turn has ended.
pub(super) fn stop_computation(
    kernel: &mut Kernel,
    stacks: &Stacks,
    instruction: u64,
    finding: Option<Finding>,
) -> bool {
    let is_command = kernel.recorder.is_command();
    if let Some(Finding::Head(head)) = finding
        && kernel.threads.learn_loop(head, is_command)
    {
        kernel.recorder.fail("has met a new wait loop, so the run starts again");
        return true;
    }

    let seconds = kernel.threads.thread().stretch.seconds + seconds_between_stops(kernel);
    let stretch = &mut kernel.threads.thread().stretch;
    stretch.seconds = seconds;
    stretch.has_progress |= finding == Some(Finding::Progress);
    let is_interpreting = std::mem::take(&mut stretch.is_interpreting);
    if is_command && seconds >= MAX_COMMAND_SECONDS {
        // Its state does not repeat, so it might still end.
        let thread = stacks.thread_label(kernel, kernel.threads.thread_id());
        let _ = kernel.recorder.exceed::<()>(format!(
                "has computed for {seconds} s without a system call in {thread}, and may loop forever. {NO_REMEDY}; sleep or yield in such a loop"
            ));
        return true;
    }
    if !is_command && seconds >= MAX_SERVER_SECONDS {
        // Its place would differ in the next run.
        fail_endless_loop(kernel, stacks, "");
        return true;
    }
    if is_interpreting || !may_wait(kernel) {
        return false;
    }

    let wait_seconds = wait_seconds(kernel);
    if seconds < wait_seconds {
        if seconds == wait_seconds / 2 {
            kernel.recorder.report(NEAR_THRESHOLD);
        }
        return false;
    }

    // This ends the step, so that the preemption is the first event in which two runs differ.
    kernel.recorder.hash(instruction.as_bytes());
    kernel.clock.advance(QUANTUM_NS + 1);
    kernel.recorder.report(format!(
            "a thread has computed for {wait_seconds} s without a system call, and was preempted at a random instruction"
        ));
    preempt(kernel, "loops without a call, and its state does not repeat", instruction);
    true
}

fn preempt(kernel: &mut Kernel, cause: &str, instruction: u64) {
    kernel.recorder.trace_preemption(kernel.threads.thread_id(), cause, instruction);
    kernel.threads.preempt(&mut kernel.clock);
}

fn fail_endless_loop(kernel: &mut Kernel, stacks: &Stacks, whereabouts: &str) {
    let thread = stacks.thread_label(kernel, kernel.threads.thread_id());
    kernel.recorder.fail(format!(
            "spins: a thread loops without a system call: {thread}{whereabouts}. It must sleep, yield or wait in such a loop"
        ));
}
