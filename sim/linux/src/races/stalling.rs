//! The start of a stall of the current thread, and its description.

use std::time::Duration;

use harness::low_level::text::{length, one_line};
use zerocopy::IntoBytes as _;

use super::{
    stalls::{
        delays::{Delays, MomentKind},
        listed::ThreadCount,
    },
    state::{Races, StallMode},
};
use crate::{
    kernel::{state::Kernel, threads::table::Threads},
    stacks::{frames::with_caller, threads::Stacks},
    supervision::stall::{MAX_DESCRIBED_STALLS, NoteKind, Occurrence, Place, START, Stall},
};

/// Returns the counts by which a stall identifies the current thread.
pub(super) fn thread_count(threads: &Threads) -> ThreadCount {
    let id = threads.thread_id();
    ThreadCount {
        number: (id - threads.first_id()).into(),
        calls: threads.existing_thread(id).calls,
    }
}

impl Races {
    /// Begins a drawn or a listed stall.
    pub(crate) fn stall(&mut self, kernel: &mut Kernel, stacks: &Stacks, mut stall: Stall) {
        if let Some(length_us) = self.pass_moment(kernel, MomentKind::Instruction) {
            return self.delay_thread(kernel, stacks, Stall { length_us, ..stall });
        }
        if let Some(delays) = &mut self.delays {
            stall.length_us = delays.admit(stall.length_us, kernel.clock.now());
        }
        self.stall_and_record(kernel, stacks, stall);
    }

    /// Begins a stall of a delay. That of a late thread is recorded once it has its length.
    pub(super) fn delay_thread(&mut self, kernel: &mut Kernel, stacks: &Stacks, stall: Stall) {
        if self.delays.as_ref().is_some_and(Delays::is_late) {
            self.delay_at(kernel, stacks, &stall.place, stall.length_us, false);
            self.begin_hold(kernel, stall);
        } else {
            self.stall_and_record(kernel, stacks, stall);
        }
    }

    fn stall_and_record(&mut self, kernel: &mut Kernel, stacks: &Stacks, stall: Stall) {
        // A list repeats the run only if it reaches this very pass, in this thread, with its counts.
        let counts = thread_count(&kernel.threads);
        assert!(matches!(stall.pass, Occurrence::Nth(1..)), "a run records single passes");
        assert!(
            stall.thread.is_none_or(|thread| thread == counts.number),
            "it is of another thread"
        );
        assert!(stall.after_calls <= counts.calls, "its count of passes has not begun");

        let is_explained = self.explanation.is_some();
        self.delay_at(kernel, stacks, &stall.place, stall.length_us, is_explained);
        kernel.recorder.record_stall(stall);
    }

    /// The plan already has such a stall, so it is not recorded for a list.
    pub(super) fn stall_at_site(
        &mut self,
        kernel: &mut Kernel,
        stacks: &Stacks,
        place: Place,
        length: Duration,
    ) {
        self.delay_at(kernel, stacks, &place, length.as_micros() as u64, true);
    }

    fn delay_at(
        &mut self,
        kernel: &mut Kernel,
        stacks: &Stacks,
        place: &Place,
        length_us: u64,
        is_explained: bool,
    ) {
        let id = kernel.threads.thread_id();
        let length = length_us * 1_000;
        let instruction = kernel.threads.thread().tracee.call().instruction;
        kernel.recorder.hash([instruction, length].as_bytes());

        // Few of the stalls that a seed draws matter for its failure, so a debugger does not learn of those.
        if let Some(recording) = kernel.session.recording()
            && self.mode != StallMode::Drawn
        {
            recording.add_stall(kernel.threads.process_id(), id);
        }
        if kernel.recorder.traces() {
            self.trace_stall(kernel, stacks, place, length_us, is_explained);
        }
        if let Some(watch) = &mut self.watch {
            let now = kernel.clock.now();
            watch.note_span(kernel, stacks, id, now..now + length, true);
        }
        kernel.threads.stall(&mut kernel.clock, length);
    }

    fn trace_stall(
        &mut self,
        kernel: &mut Kernel,
        stacks: &Stacks,
        place: &Place,
        length_us: u64,
        is_explained: bool,
    ) {
        let id = kernel.threads.thread_id();

        // The events of the thread's previous stall are reported before this one.
        if let Some(explanation) = &mut self.explanation {
            explanation.begin_delay(kernel, id, place, length_us * 1_000);
        }
        describe_stall(kernel, stacks, place, length_us, is_explained);

        let Some(explanation) = &mut self.explanation else { return };
        explanation.begin_stall(kernel, stacks, id);
        if stacks.is_in_compiled_code(kernel, id)
            && self.listed.is_among_last(place, MAX_DESCRIBED_STALLS)
        {
            let breakpoints = self.tasks.breakpoints(kernel.threads.process_id());
            explanation.begin_conflict_search(kernel, stacks, &breakpoints, place);
        }
    }
}

/// Describes a stall of the current thread. Only one that the plan names is worth the loading of symbols.
fn describe_stall(
    kernel: &mut Kernel,
    stacks: &Stacks,
    place: &Place,
    length_us: u64,
    is_explained: bool,
) {
    let id = kernel.threads.thread_id();
    let is_start = matches!(place, Place::Call(name) if name == START);
    let mut frames = if is_explained && !is_start { stacks.stack(kernel, id) } else { Vec::new() };
    if is_explained && matches!(place, Place::Line { .. }) {
        stacks.start_at_latest_line(id, &mut frames);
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
    kernel.recorder.trace_stall(id, &what);
    let label =
        if is_explained { stacks.task_label(kernel, id) } else { stacks.thread_label(kernel, id) };
    kernel.recorder.note_order(NoteKind::Stall(id), format!("{label} {what}"));
    for text in stacks.sources.quote_stack(&kernel.namespace, &frames) {
        kernel.recorder.note_order(NoteKind::Meanwhile(id), text);
    }
}
