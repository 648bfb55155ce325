//! The descriptions of stalls, and of where threads are. They only read, so an explained run is the same as any other.

use harness::low_level::text::{count, length};
use syscalls::Sysno;
use xxhash_rust::xxh3::xxh3_64;
use zerocopy::IntoBytes as _;

use crate::{
    linux::{
        abi::Id,
        code::Frame,
        kernel::{state::Kernel, threads::thread::Thread},
        trace::signal_symbol,
    },
    supervision::stall::{NoteKind, Place, START},
};

/// The maximum numbers of threads that one stall names, of distinct stacks in a listing, and of frames in each.
const MAX_OVERTAKERS: usize = 3;
const MAX_STACKS: usize = 8;
const MAX_FRAMES: usize = 5;
/// The offset of the owner in a mutex of glibc, and the value of one that is contended.
const MUTEX_OWNER: u64 = 8;
const CONTENDED: u32 = 2;

/// Returns the frames of the user's code: those with source lines if there are any, and all if every one is the runtime's.
fn own_frames(frames: &[Frame]) -> Vec<&Frame> {
    let filters: [fn(&&Frame) -> bool; 3] =
        [|frame| !frame.is_runtime && frame.has_line, |frame| !frame.is_runtime, |_| true];
    let mut choices =
        filters.into_iter().map(|filter| frames.iter().filter(filter).collect::<Vec<_>>());
    choices.find(|own| !own.is_empty()).unwrap_or_default()
}

impl Kernel {
    fn existing_thread(&self, id: Id) -> &Thread {
        self.threads.find_thread(id).expect("the thread exists")
    }

    pub(super) fn thread_label(&self, id: Id) -> String {
        match self.existing_thread(id).attributes.chosen_name() {
            Some(name) => format!("thread {id} ({})", name.escape_debug()),
            None => format!("thread {id}"),
        }
    }

    fn backtrace(&self, id: Id) -> Vec<Frame> {
        let thread = self.existing_thread(id);
        let process = self.threads.find_process(thread.process()).expect("a thread has a process");
        thread.tracee.backtrace(&process.memory.program().executable)
    }

    /// Returns a thread's innermost frame of the user's code, such as ` in flush at store.c:14`.
    pub(super) fn whereabouts(&self, id: Id) -> String {
        own_frames(&self.backtrace(id)).first().map(|frame| format!(" {frame}")).unwrap_or_default()
    }

    /// Like [`whereabouts`](Self::whereabouts), with the line of the caller. The innermost frame may be a small helper's.
    fn whereabouts_and_caller(&self, id: Id) -> String {
        let frames = self.backtrace(id);
        match own_frames(&frames)[..] {
            [] => String::new(),
            [frame, caller, ..] if caller.has_line => {
                format!(" {frame}, called from {}", caller.short_place())
            }
            [frame, ..] => format!(" {frame}"),
        }
    }

    /// Describes a stall of the current thread. Only one that the plan names is worth the loading of symbols.
    pub(super) fn trace_stall(&mut self, place: &Place, length_us: u64, is_explained: bool) {
        if !self.recorder.traces() {
            return;
        }

        let id = self.threads.thread_id();
        let place = match place {
            Place::Call(name) if name == START => " at its start".into(),
            Place::Call(name) if is_explained => {
                format!(" after {name}(…){}", self.whereabouts_and_caller(id))
            }
            Place::Call(name) => format!(" after {name}(…)"),
            Place::Instruction { .. } | Place::Generated { .. } if is_explained => {
                self.whereabouts_and_caller(id)
            }
            Place::Instruction { module, offset } => format!(" at {module}+{offset:#x}"),
            Place::Generated { .. } => " in generated code".into(),
        };

        let what = format!("stalls for {}{place}", length(length_us));
        self.recorder.trace_stall(id, &what);
        self.recorder.note_order(NoteKind::Stall(id), format!("{} {what}", self.thread_label(id)));

        self.explain_progress(|_| "runs until it stalls too".into());
        if let Some(explanation) = &mut self.threads.stalls.explanation {
            explanation.overtakers.entry(id).or_default();
        }
    }

    /// Notes that the current thread is about to run its own code.
    pub(super) fn explain_turn(&mut self) {
        let id = self.threads.thread_id();
        self.explain_end_of_stall(id);

        let Some(explanation) = &mut self.threads.stalls.explanation else { return };
        let overtaken = explanation
            .last_runner
            .replace(id)
            .filter(|last| explanation.has_switches && *last != id);
        if let Some(last) = overtaken
            .filter(|last| self.threads.find_thread(*last).is_some_and(Thread::is_runnable))
            && self.backtrace(last).iter().any(|frame| !frame.is_runtime)
        {
            let place = self.whereabouts_and_caller(last);
            let text =
                format!("{} overtakes {}{place}", self.thread_label(id), self.thread_label(last));
            self.recorder.note_order(NoteKind::Switch(xxh3_64(place.as_bytes())), text);
        }
    }

    /// Notes that the current thread has stopped at a call.
    pub(super) fn explain_call(&mut self) {
        self.explain_progress(|kernel| {
            let id = kernel.threads.thread_id();
            let call = kernel.existing_thread(id).tracee.call();
            match Sysno::new(call.number as usize) {
                Some(Sysno::exit) => "runs to its end".into(),
                Some(Sysno::exit_group) => "ends its process".into(),
                _ => format!("runs up to {}(…){}", call.name(), kernel.whereabouts(id)),
            }
        });
    }

    pub(super) fn explain_fault(&mut self, signal: i32) {
        self.explain_progress(|kernel| {
            format!(
                "gets {}{}",
                signal_symbol(signal),
                kernel.whereabouts(kernel.threads.thread_id())
            )
        });
    }

    /// Notes, for each stalled thread, how far the current one has come.
    fn explain_progress(&mut self, describe: impl FnOnce(&Self) -> String) {
        if self
            .threads
            .stalls
            .explanation
            .as_ref()
            .is_none_or(|explanation| explanation.overtakers.is_empty())
        {
            return;
        }

        let id = self.threads.thread_id();
        let text = format!("{} {}", self.thread_label(id), describe(self));
        for overtakers in self
            .threads
            .stalls
            .explanation
            .iter_mut()
            .flat_map(|explanation| explanation.overtakers.values_mut())
        {
            overtakers.insert(id, text.clone());
        }
    }

    /// Lists the threads that have run while one has stalled, if it has.
    pub(super) fn explain_end_of_stall(&mut self, id: Id) {
        let explanation = self.threads.stalls.explanation.as_mut();
        let Some(overtakers) =
            explanation.and_then(|explanation| explanation.overtakers.remove(&id))
        else {
            return;
        };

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

    /// Describes what each thread waits for, and its stack. Threads that are alike share an entry.
    pub(crate) fn describe_threads(&self) -> Vec<String> {
        let mut entries: Vec<(Vec<Id>, Vec<String>)> = Vec::new();
        for id in self
            .threads
            .process_ids()
            .into_iter()
            .flat_map(|process| self.threads.threads_of(process))
        {
            let frames = self.backtrace(id);
            let mut lines = vec![self.describe_wait(id)];
            lines.extend(
                own_frames(&frames)
                    .into_iter()
                    .take(MAX_FRAMES)
                    .map(|frame| format!("    {frame}")),
            );

            match entries.iter_mut().find(|(_, other)| *other == lines) {
                Some((ids, _)) => ids.push(id),
                None => entries.push((vec![id], lines)),
            }
        }

        // A runtime starts its own threads first.
        let older = entries.drain(..entries.len().saturating_sub(MAX_STACKS));
        let omitted: usize = older.map(|(ids, _)| ids.len()).sum();
        let mut listing = Vec::new();
        for (ids, mut lines) in entries {
            let others = if ids.len() > 1 {
                format!(", like {},", count(ids.len() - 1, "other"))
            } else {
                String::new()
            };
            lines[0] = format!("{}{others} {}", self.thread_label(ids[0]), lines[0]);
            listing.extend(lines);
        }
        listing.extend((omitted > 0).then(|| format!("and {}", count(omitted, "older thread"))));
        listing
    }

    fn describe_wait(&self, id: Id) -> String {
        let thread = self.existing_thread(id);
        let call = thread.tracee.call();
        if thread.is_stopped() {
            return "is stopped by a signal, and waits for SIGCONT".into();
        }
        if !thread.is_waiting() {
            return "is runnable".into();
        }
        if call.number != Sysno::futex as u64 {
            return format!("waits in {}(…)", call.name());
        }

        let address = call.arguments[0];
        let word = |address| {
            let mut value = 0_u32;
            thread.tracee.read(address, value.as_mut_bytes()).ok().map(|()| value)
        };
        let is_thread = |other: &Id| self.threads.find_thread(*other).is_some();

        if let Some(other) = word(address).filter(is_thread) {
            format!("waits for thread {other} to end")
        } else if let Some(owner) = word(address + MUTEX_OWNER).filter(is_thread)
            && word(address) == Some(CONTENDED)
        {
            format!("waits for the mutex at {address:#x}, which thread {owner} holds")
        } else {
            format!("waits on the futex at {address:#x}")
        }
    }
}
