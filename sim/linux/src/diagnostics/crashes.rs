//! The report of a process that a fatal signal ends.
//!
//! Many servers handle such a signal, log a report, and raise it again. So the place that matters is the one at which the handler
//! has begun.

use libc::c_int;

use super::cores::DUMPING_SIGNALS;
use crate::{
    abi::Id,
    kernel::state::Kernel,
    platform::{Cause, FatalSignal, StackPoint},
    stacks::threads::own_frames,
    trace::signal_symbol,
};

/// The number of frames that are shown. A story has only one screen.
const MAX_FRAMES: usize = 8;
/// The number of those that may be Python's, above the native code that has crashed.
const MAX_PYTHON_FRAMES: usize = 3;

impl Kernel {
    /// Notes that the current thread is about to run the handler of a signal.
    pub(crate) fn watch_handler(&mut self, signal: c_int) {
        if !DUMPING_SIGNALS.contains(&signal) {
            return;
        }

        // A runtime may handle thousands of faults, so the stack is only read if the process dies.
        let thread = self.threads.thread();
        let point = self.recorder.traces().then(|| thread.tracee.stack_point());
        thread.position.handled_crash = Some((signal, point));
        self.recorder.begin_crash_report();
    }

    /// Reports the crash of the current process, which must end next.
    pub(crate) fn report_crash(&mut self, fatal: &FatalSignal) {
        let signal = fatal.info.number;
        if !DUMPING_SIGNALS.contains(&signal) || self.recorder.is_command() {
            return;
        }

        // Any thread may accept the signal that a handler raises.
        let current = self.threads.thread_id();
        let threads = self.threads.threads_of(self.threads.process_id());
        let handler = [current].into_iter().chain(threads).find_map(|id| {
            let (handled, point) = self.existing_thread(id).position.handled_crash?;
            (handled == signal).then_some((id, point))
        });
        if handler.is_some() {
            self.recorder.end_crash_report();
        }

        if self.recorder.traces() {
            // A fault needs no handler to explain it, and may come long after one from which the program has recovered.
            let (id, point) =
                handler.filter(|_| fatal.cause == Cause::Sent).unwrap_or((current, None));
            let stack = self.describe_crash(id, point, signal);
            self.recorder.record_crash_stack(stack);
        }
    }

    fn describe_crash(&self, id: Id, point: Option<StackPoint>, signal: c_int) -> String {
        let thread = self.existing_thread(id);
        let point = point.unwrap_or_else(|| thread.tracee.stack_point());

        let files = self.files_of(id);
        let native = thread.tracee.backtrace_at(point, &files);
        let python = thread.tracee.python_stack(&files);
        let python = Vec::from_iter(own_frames(&python).into_iter().take(MAX_PYTHON_FRAMES));
        let frames = own_frames(&native).into_iter().take(MAX_FRAMES - python.len()).chain(python);

        let mut text = format!("{} gets {}", self.thread_label(id), signal_symbol(signal));
        text.extend(frames.map(|frame| format!("\n  in {}", frame.short_form())));
        text
    }
}
