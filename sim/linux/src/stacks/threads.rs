//! The names and the stacks of threads.

use std::collections::{BTreeSet, VecDeque};

use super::{files::files_of, frames::own_frames, sources::Sources};
use crate::{
    abi::Id,
    code::Frame,
    kernel::{
        notice::{ByThread, Notice},
        state::Kernel,
    },
};

/// The number of a thread's latest lines that are kept. The check of a race is usually among them when its thread stalls before the act.
const RECENT_LINES: usize = 4;

/// What its runtime has reported about a thread.
#[derive(Default)]
pub(crate) struct ReportedThread {
    /// Its name in its language, once it has reported a line of Java.
    pub(crate) name: Option<String>,
    /// Its stack at the latest stall for which its runtime has suspended it.
    pub(crate) suspended_stack: Vec<Frame>,
    /// The stack that its runtime has printed, after a hang has ended the run.
    pub(crate) dumped_stack: Option<Vec<Frame>>,
    /// From the oldest.
    recent_lines: VecDeque<Frame>,
}

impl ReportedThread {
    pub(crate) fn pass_line(&mut self, frame: Frame) {
        if self.recent_lines.len() == RECENT_LINES {
            self.recent_lines.pop_front();
        }
        self.recent_lines.push_back(frame);
    }
}

#[derive(Default)]
pub(crate) struct Stacks {
    pub(crate) reported: ByThread<ReportedThread>,
    /// The processes whose threads report their lines of Java.
    pub(crate) traced_jvms: BTreeSet<Id>,
    pub(crate) sources: Sources,
}

impl Stacks {
    pub(crate) fn notice(&mut self, notice: &Notice<'_>) {
        self.reported.follow(notice);
    }

    fn reported_name(&self, id: Id) -> Option<&str> {
        self.reported.find(id)?.name.as_deref()
    }

    pub(crate) fn thread_label(&self, kernel: &Kernel, id: Id) -> String {
        let attributes = &kernel.threads.existing_thread(id).attributes;
        match self.reported_name(id).or(attributes.chosen_name()) {
            Some(name) => format!("thread {id} ({})", name.escape_debug()),
            None => format!("thread {id}"),
        }
    }

    /// Names the goroutine that a thread runs, or else the thread.
    pub(crate) fn task_label(&self, kernel: &Kernel, id: Id) -> String {
        match kernel.threads.existing_thread(id).tracee.goroutine() {
            Some(goroutine) => format!("goroutine {goroutine}"),
            None => self.thread_label(kernel, id),
        }
    }

    /// Returns the frames of a thread, from the innermost, in the highest language that it runs.
    pub(crate) fn stack(&self, kernel: &Kernel, id: Id) -> Vec<Frame> {
        self.managed_stack(kernel, id).unwrap_or_else(|| compiled_stack(kernel, id))
    }

    /// Returns whether a thread has a [`stack`](Self::stack), and that is of machine code.
    pub(crate) fn is_in_compiled_code(&self, kernel: &Kernel, id: Id) -> bool {
        self.managed_stack(kernel, id).is_none() && !compiled_stack(kernel, id).is_empty()
    }

    fn managed_stack(&self, kernel: &Kernel, id: Id) -> Option<Vec<Frame>> {
        let python = kernel.threads.existing_thread(id).tracee.python_stack(&files_of(kernel, id));
        if !python.is_empty() {
            return Some(python);
        }
        self.java_stack(kernel, id).filter(|frames| !frames.is_empty())
    }

    fn java_stack(&self, kernel: &Kernel, id: Id) -> Option<Vec<Frame>> {
        let reported = self.reported.find(id)?;
        let thread = kernel.threads.existing_thread(id);
        if let Some(dumped) = &reported.dumped_stack {
            return Some(dumped.clone());
        }
        if thread.suspended_until.is_some() {
            return Some(reported.suspended_stack.clone());
        }

        // A request for its stack would change the run.
        let latest = reported.recent_lines.back()?;
        self.traced_jvms.contains(&thread.process()).then(|| vec![latest.clone()])
    }

    /// Returns whether a report leaves out what a thread does: in a traced JVM, it runs none of the user's lines or is suspended.
    pub(crate) fn is_hidden(&self, kernel: &Kernel, id: Id) -> bool {
        let thread = kernel.threads.existing_thread(id);
        self.traced_jvms.contains(&thread.process())
            && (self.reported_name(id).is_none() || thread.suspended_until.is_some())
    }

    /// Returns a thread's innermost frame of the user's code, such as ` in flush at store.c:14`.
    pub(crate) fn whereabouts(&self, kernel: &Kernel, id: Id) -> String {
        own_frames(&self.stack(kernel, id))
            .first()
            .map(|frame| format!(" {frame}"))
            .unwrap_or_default()
    }

    /// Iterates over the latest lines that a thread has reported, from the oldest.
    pub(crate) fn recent_lines(&self, id: Id) -> impl DoubleEndedIterator<Item = &Frame> {
        self.reported.find(id).into_iter().flat_map(|reported| &reported.recent_lines)
    }

    /// Makes the line that a thread has reported the innermost of its frames, in place of the tracer's own.
    pub(crate) fn start_at_latest_line(&self, id: Id, frames: &mut Vec<Frame>) {
        let Some(latest) = self.recent_lines(id).next_back() else { return };
        let is_same = |frame: &Frame| frame.short_position() == latest.short_position();
        let end = frames.iter().position(is_same).map_or(frames.len(), |index| index + 1);
        frames.splice(..end, [latest.clone()]);
    }
}

fn compiled_stack(kernel: &Kernel, id: Id) -> Vec<Frame> {
    kernel.threads.existing_thread(id).tracee.backtrace(&files_of(kernel, id))
}
