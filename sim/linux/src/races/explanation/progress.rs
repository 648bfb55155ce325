//! The descriptions of stalls, and of what other threads do meanwhile. They only read, so an explained run is the same as any other.

use harness::low_level::text::{count, length, one_line};
use syscalls::Sysno;
use xxhash_rust::xxh3::xxh3_64;

use super::state::{Conflict, Interval};
use crate::{
    abi::Id,
    kernel::{state::Kernel, threads::thread::Thread},
    runtimes::RUNTIMES,
    stacks::{go::is_idle_in_go, threads::with_caller},
    supervision::stall::{NoteKind, Place, START},
    trace::signal_symbol,
};

/// The maximum number of threads that one stall names.
const MAX_OVERTAKERS: usize = 3;

impl Kernel {
    /// Describes a stall of a thread. Only one that the plan names is worth the loading of symbols.
    pub(crate) fn trace_stall(
        &mut self,
        id: Id,
        place: &Place,
        length_us: u64,
        is_explained: bool,
    ) {
        if !self.recorder.traces() {
            return;
        }

        self.explain_delay(id, place, length_us * 1_000);

        let is_start = matches!(place, Place::Call(name) if name == START);
        let mut frames = if is_explained && !is_start { self.stack(id) } else { Vec::new() };
        if is_explained && matches!(place, Place::Line { .. }) {
            self.start_at_latest_line(id, &mut frames);
        }
        let whereabouts = match place {
            Place::Call(_) if is_start => " at its start".into(),
            Place::Call(name) => format!(" after {name}(…){}", with_caller(&frames)),
            _ if !frames.is_empty() => with_caller(&frames),
            Place::Instruction { module, offset } => format!(" at {module}+{offset:#x}"),
            Place::Generated { .. } => " in generated code".into(),
            Place::Line { file, number } => format!(" at {}:{number}", one_line(file)),
        };

        let what = format!("stalls for {}{whereabouts}", length(length_us));
        self.recorder.trace_stall(id, &what);
        let label = if is_explained { self.task_label(id) } else { self.thread_label(id) };
        self.recorder.note_order(NoteKind::Stall(id), format!("{label} {what}"));
        for text in self.quote_stack(&frames) {
            self.recorder.note_order(NoteKind::Meanwhile(id), text);
        }

        self.explain_progress(id, |_| Some("runs until it stalls too".into()));
        let Some(explanation) = &mut self.threads.stalls.explanation else { return };
        explanation.intervals.entry(id).or_default();

        if let Some(runtime) = RUNTIMES.iter().find(|runtime| !runtime.stack(self, id).is_empty()) {
            runtime.watch_stall(self, id, place);
        }
    }

    /// Notes that the current thread is about to run its own code.
    pub(crate) fn explain_turn(&mut self) {
        let id = self.threads.thread_id();
        let position = &self.threads.thread().position;
        if position.due_stall.is_none() && position.suspended_until.is_none() {
            self.explain_end_of_stall(id);
        }
        if self.is_hidden_in_jvm(id) {
            return;
        }

        let Some(explanation) = &mut self.threads.stalls.explanation else { return };
        let overtaken = explanation
            .last_runner
            .replace(id)
            .filter(|last| explanation.has_switches && *last != id);
        if let Some(last) = overtaken
            .filter(|last| self.threads.find_thread(*last).is_some_and(Thread::is_runnable))
            && self.stack(last).iter().any(|frame| !frame.is_runtime())
        {
            let place = with_caller(&self.stack(last));
            let text =
                format!("{} overtakes {}{place}", self.task_label(id), self.task_label(last));
            self.recorder.note_order(NoteKind::Switch(xxh3_64(place.as_bytes())), text);
        }
    }

    /// Notes that the current thread has stopped at a call.
    pub(crate) fn explain_call(&mut self) {
        let id = self.threads.thread_id();
        if self.is_hidden_in_jvm(id) {
            return;
        }
        self.explain_progress(id, |kernel| {
            let call = kernel.existing_thread(id).tracee.call();
            match Sysno::new(call.number as usize) {
                Some(Sysno::exit_group) => Some("ends its process".into()),
                _ if is_idle_in_go(&kernel.stack(id)) => None,
                Some(Sysno::exit) => Some("runs to its end".into()),
                _ => Some(format!("runs up to {}(…){}", call.name(), kernel.whereabouts(id))),
            }
        });
    }

    pub(crate) fn explain_fault(&mut self, signal: i32) {
        let id = self.threads.thread_id();
        self.explain_progress(id, |kernel| {
            Some(format!("gets {}{}", signal_symbol(signal), kernel.whereabouts(id)))
        });
    }

    /// Notes, for each stalled thread, how far another has come, unless `describe` has nothing to say.
    fn explain_progress(&mut self, id: Id, describe: impl FnOnce(&Self) -> Option<String>) {
        let explanation = self.threads.stalls.explanation.as_ref();
        if explanation.is_none_or(|explanation| explanation.intervals.is_empty()) {
            return;
        }

        let Some(progress) = describe(self) else { return };
        let text = format!("{} {progress}", self.task_label(id));
        let explanation = self.threads.stalls.explanation.as_mut().expect("it has intervals");
        for (_, interval) in explanation.intervals.iter_mut().filter(|(stalled, _)| **stalled != id)
        {
            interval.overtakers.insert(id, text.clone());
        }
    }

    /// Lists the threads that have run while one has stalled, if it has.
    pub(crate) fn explain_end_of_stall(&mut self, id: Id) {
        let explanation = self.threads.stalls.explanation.as_mut();
        let Some(Interval { mut overtakers, conflict, .. }) =
            explanation.and_then(|explanation| explanation.intervals.remove(&id))
        else {
            return;
        };

        if let Some(Conflict { thread, lines }) = conflict {
            overtakers.remove(&thread);
            for text in lines {
                self.recorder.note_order(NoteKind::Meanwhile(id), text);
            }
        }

        // The newest threads are the least likely to be a runtime's.
        let omitted = overtakers.len().saturating_sub(MAX_OVERTAKERS);
        for text in overtakers.into_values().skip(omitted) {
            self.recorder.note_order(NoteKind::Meanwhile(id), format!("meanwhile {text}"));
        }
        if omitted > 0 {
            let text = format!("and {} had a turn", count(omitted, "other thread"));
            self.recorder.note_order(NoteKind::Meanwhile(id), text);
        }
    }
}
