//! How far other threads come while one stalls, and which overtake each other in a run without stalls.

use harness::low_level::text::count;
use syscalls::Sysno;
use xxhash_rust::xxh3::xxh3_64;

use super::state::{Conflict, Explanation, Interval};
use crate::{
    abi::Id,
    kernel::{state::Kernel, threads::thread::Thread},
    stacks::{frames::with_caller, go::is_idle_in_go, threads::Stacks},
    supervision::stall::NoteKind,
    trace::signal_symbol,
};

/// The maximum number of threads that one stall names.
const MAX_OVERTAKERS: usize = 3;

impl Explanation {
    pub(crate) fn begin_stall(&mut self, kernel: &Kernel, stacks: &Stacks, id: Id) {
        self.note_progress(kernel, stacks, id, || Some("runs until it stalls too".into()));
        self.intervals.entry(id).or_default();
    }

    /// Notes that the current thread is about to run its own code.
    pub(crate) fn note_turn(&mut self, kernel: &mut Kernel, stacks: &Stacks) {
        let id = kernel.threads.thread_id();
        if stacks.is_hidden(kernel, id) {
            return;
        }

        let overtaken =
            self.last_runner.replace(id).filter(|last| self.has_switches && *last != id);
        let is_runnable =
            |last: &Id| kernel.threads.find_thread(*last).is_some_and(Thread::is_runnable);
        if let Some(last) = overtaken.filter(is_runnable)
            && stacks.stack(kernel, last).iter().any(|frame| !frame.is_runtime())
        {
            let place = with_caller(&stacks.stack(kernel, last));
            let [first, second] = [id, last].map(|id| stacks.task_label(kernel, id));
            let text = format!("{first} overtakes {second}{place}");
            kernel.recorder.note_order(NoteKind::Switch(xxh3_64(place.as_bytes())), text);
        }
    }

    /// Notes that the current thread has stopped at a call.
    pub(crate) fn note_call(&mut self, kernel: &Kernel, stacks: &Stacks) {
        let id = kernel.threads.thread_id();
        if stacks.is_hidden(kernel, id) {
            return;
        }
        self.note_progress(kernel, stacks, id, || {
            let call = kernel.threads.existing_thread(id).tracee.call();
            match Sysno::new(call.number as usize) {
                Some(Sysno::exit_group) => Some("ends its process".into()),
                _ if is_idle_in_go(&stacks.stack(kernel, id)) => None,
                Some(Sysno::exit) => Some("runs to its end".into()),
                _ => {
                    Some(format!("runs up to {}(…){}", call.name(), stacks.whereabouts(kernel, id)))
                }
            }
        });
    }

    pub(crate) fn note_fault(&mut self, kernel: &Kernel, stacks: &Stacks, signal: i32) {
        let id = kernel.threads.thread_id();
        self.note_progress(kernel, stacks, id, || {
            Some(format!("gets {}{}", signal_symbol(signal), stacks.whereabouts(kernel, id)))
        });
    }

    /// Notes, for each stalled thread, how far another has come, unless `describe` has nothing to say.
    fn note_progress(
        &mut self,
        kernel: &Kernel,
        stacks: &Stacks,
        id: Id,
        describe: impl FnOnce() -> Option<String>,
    ) {
        if self.intervals.is_empty() {
            return;
        }

        let Some(progress) = describe() else { return };
        let text = format!("{} {progress}", stacks.task_label(kernel, id));
        for (_, interval) in self.intervals.iter_mut().filter(|(stalled, _)| **stalled != id) {
            interval.overtakers.insert(id, text.clone());
        }
    }

    /// Lists the threads that have run while one has stalled, if it has.
    pub(crate) fn end_stall(&mut self, kernel: &mut Kernel, id: Id) {
        let Some(Interval { mut overtakers, conflict, .. }) = self.intervals.remove(&id) else {
            return;
        };

        if let Some(Conflict { thread, lines }) = conflict {
            overtakers.remove(&thread);
            for text in lines {
                kernel.recorder.note_order(NoteKind::Meanwhile(id), text);
            }
        }

        // The newest threads are the least likely to be a runtime's.
        let omitted = overtakers.len().saturating_sub(MAX_OVERTAKERS);
        for text in overtakers.values().skip(omitted) {
            kernel.recorder.note_order(NoteKind::Meanwhile(id), format!("meanwhile {text}"));
        }
        if omitted > 0 {
            let text = format!("and {} had a turn", count(omitted, "other thread"));
            kernel.recorder.note_order(NoteKind::Meanwhile(id), text);
        }
    }
}
