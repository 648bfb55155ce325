//! The report of a process that a fatal signal ends.
//!
//! Many servers handle such a signal, log a report, and raise it again. So the place that matters is the one at which the handler
//! has begun.

use libc::c_int;

use super::cores::DUMPING_SIGNALS;
use crate::{
    abi::Id,
    kernel::{
        notice::{ByThread, Notice},
        state::Kernel,
    },
    platform::{Cause, FatalSignal, StackPoint},
    stacks::{files::files_of, frames::own_frames, threads::Stacks},
    trace::signal_symbol,
};

/// The number of frames that are shown. A story has only one screen.
const MAX_FRAMES: usize = 8;
/// The number of those that may be Python's, above the native code that has crashed.
const MAX_PYTHON_FRAMES: usize = 3;

#[derive(Default)]
pub(crate) struct Crashes {
    /// The latest fatal signal that each thread has handled, and in a traced run its place at that time.
    handled: ByThread<Option<(c_int, Option<StackPoint>)>>,
}

impl Crashes {
    pub(crate) fn notice(&mut self, kernel: &mut Kernel, stacks: &Stacks, notice: &Notice<'_>) {
        self.handled.follow(notice);
        match notice {
            Notice::Executed => *self.handled.of(kernel.threads.thread_id()) = None,
            Notice::EntersHandler(signal) => self.watch_handler(kernel, *signal),
            Notice::Dies(fatal) => self.report_crash(kernel, stacks, fatal),
            _ => {}
        }
    }

    /// Notes that the current thread is about to run the handler of a signal.
    fn watch_handler(&mut self, kernel: &mut Kernel, signal: c_int) {
        if !DUMPING_SIGNALS.contains(&signal) {
            return;
        }

        // A runtime may handle thousands of faults, so the stack is only read if the process dies.
        let thread = kernel.threads.thread();
        let point = kernel.recorder.traces().then(|| thread.tracee.stack_point());
        *self.handled.of(kernel.threads.thread_id()) = Some((signal, point));
        kernel.recorder.begin_crash_report();
    }

    /// Reports the crash of the current process, which must end next.
    fn report_crash(&self, kernel: &mut Kernel, stacks: &Stacks, fatal: &FatalSignal) {
        let signal = fatal.info.number;
        if !DUMPING_SIGNALS.contains(&signal) || kernel.recorder.is_command() {
            return;
        }

        // Any thread may accept the signal that a handler raises.
        let current = kernel.threads.thread_id();
        let threads = kernel.threads.threads_of(kernel.threads.process_id());
        let handler = [current].into_iter().chain(threads).find_map(|id| {
            let (handled, point) = (*self.handled.find(id)?)?;
            (handled == signal).then_some((id, point))
        });
        if handler.is_some() {
            kernel.recorder.end_crash_report();
        }

        if kernel.recorder.traces() {
            // A fault needs no handler to explain it, and may come long after one from which the program has recovered.
            let (id, point) =
                handler.filter(|_| fatal.cause == Cause::Sent).unwrap_or((current, None));
            let stack = describe_crash(kernel, stacks, id, point, signal);
            kernel.recorder.record_crash_stack(stack);
        }
    }
}

fn describe_crash(
    kernel: &Kernel,
    stacks: &Stacks,
    id: Id,
    point: Option<StackPoint>,
    signal: c_int,
) -> String {
    let thread = kernel.threads.existing_thread(id);
    let point = point.unwrap_or_else(|| thread.tracee.stack_point());

    let files = files_of(kernel, id);
    let native = thread.tracee.backtrace_at(point, &files);
    let python = thread.tracee.python_stack(&files);
    let python = Vec::from_iter(own_frames(&python).into_iter().take(MAX_PYTHON_FRAMES));
    let frames = own_frames(&native).into_iter().take(MAX_FRAMES - python.len()).chain(python);

    let mut text = format!("{} gets {}", stacks.thread_label(kernel, id), signal_symbol(signal));
    text.extend(frames.map(|frame| format!("\n  in {}", frame.short_form())));
    text
}
