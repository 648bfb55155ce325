//! The [conflicts](super::conflicts) of stalls in compiled code. Their search leaves no trace in the run.

use harness::low_level::text::one_line;

use super::{
    conflicts::{ConflictSearch, DelayedUse, Use},
    state::{Conflict, Explanation},
};
use crate::{
    abi::Id,
    kernel::state::Kernel,
    platform::{Hit, Watchlist},
    races::stalls::breakpoints::Breakpoints,
    stacks::{files::files_of, frames::with_caller, go::is_go_monitor, threads::Stacks},
    supervision::stall::Place,
};

/// Returns what another thread does to the object of a delayed use, such as "writes `seats`".
fn describe_action(delayed: &DelayedUse, other: &Use) -> String {
    let name = delayed.variable.as_ref().map(|name| format!("`{}`", one_line(name)));
    let verb = if other.access.is_write { "writes" } else { "reads" };
    match (other.subject.noun(), name) {
        (Some(noun), Some(name)) => format!("uses the {noun} {name}"),
        (Some(noun), None) => format!("uses the same {noun}"),
        (None, Some(name)) => format!("{verb} {name}"),
        (None, None) => format!("{verb} the same memory"),
    }
}

/// Returns the line of a report that has the stalled thread's half, unless that is the line of its stall.
fn describe_delayed(delayed: &DelayedUse, thread_label: &str) -> Option<String> {
    let Use { access, subject, frames } = &delayed.usage;
    let label = delayed.goroutine.map_or(thread_label.into(), |id| format!("goroutine {id}"));
    let verb = match subject.noun() {
        Some(_) => "use",
        None if access.is_write => "write",
        None => "read",
    };
    let line = format!("  and {label} is about to {verb} it in {}", frames[0].short_form());
    (!delayed.is_at_stall).then_some(line)
}

impl Explanation {
    /// Begins the search for the current thread, which stalls in compiled code.
    pub(crate) fn begin_conflict_search(
        &mut self,
        kernel: &Kernel,
        stacks: &Stacks,
        breakpoints: &Breakpoints,
        place: &Place,
    ) {
        let id = kernel.threads.thread_id();
        let thread = kernel.threads.existing_thread(id);

        // The real kernel has yet to make a call that passes, so a copy would lack its result. At an instruction, it has made that.
        let is_calling = matches!(place, Place::Call(_)) && thread.is_calling();
        let is_compiled = matches!(place, Place::Call(_) | Place::Instruction { .. })
            && !breakpoints.has_line_tracer;
        if is_calling || !is_compiled || !self.budget.admit_stall() {
            return;
        }

        let look_ahead = || thread.tracee.look_ahead(&files_of(kernel, id));
        let foreseen = breakpoints.while_hidden(&thread.tracee, look_ahead);
        let search = ConflictSearch::new(thread.process(), &stacks.stack(kernel, id), foreseen);
        self.intervals.entry(id).or_default().search = Some(search);
    }

    /// Returns the stalled threads whose searches concern the current one. Shared memory has the same address only in the same program.
    fn searching_threads(&self, kernel: &Kernel) -> Vec<Id> {
        let id = kernel.threads.thread_id();
        let program = |id: Id| &kernel.threads.process_of(id).memory.program().executable;
        let searching = self.intervals.iter().filter(|(_, interval)| interval.search.is_some());

        let is_other = |other: &Id| *other != id && kernel.threads.find_thread(*other).is_some();
        let others = searching.map(|(stalled, _)| *stalled).filter(is_other);
        others.filter(|other| program(*other) == program(id)).collect()
    }

    /// Returns the accesses for which the current thread is watched.
    pub(crate) fn watchlist(&self, kernel: &Kernel, stacks: &Stacks) -> Watchlist {
        let mut accesses = Vec::new();
        for stalled in self.searching_threads(kernel) {
            let search = self.intervals[&stalled].search.as_ref().expect("it searches");
            accesses.extend(search.watched(search.process == kernel.threads.process_id()));
        }
        if accesses.is_empty() || is_go_monitor(&stacks.stack(kernel, kernel.threads.thread_id())) {
            return Watchlist::default();
        }
        Watchlist { accesses, steps: self.budget.steps }
    }

    pub(crate) fn count_watched_steps(&mut self, steps: u32) {
        self.budget.steps -= steps;
    }

    /// Offers an access of the current thread to each stalled one, as the other half of its race.
    pub(crate) fn note_hit(&mut self, kernel: &Kernel, stacks: &Stacks, hit: Hit) {
        let id = kernel.threads.thread_id();
        let thread = kernel.threads.existing_thread(id);
        let frames = thread.tracee.backtrace_from(hit.instruction, &files_of(kernel, id));
        let other = Use::new(hit.access, frames);

        for stalled in self.searching_threads(kernel) {
            let interval = self.intervals.get_mut(&stalled).expect("the thread stalls");
            let search = interval.search.as_mut().expect("it searches");
            let delayed =
                search.offer(hit.access, other.as_ref(), search.process == thread.process());
            let Some((delayed, other)) = delayed.zip(other.as_ref()) else { continue };

            let label = stacks.task_label(kernel, id);
            let action = describe_action(delayed, other);
            let mut lines =
                vec![format!("meanwhile {label} {action}{}", with_caller(&other.frames))];
            lines.extend(stacks.sources.quote(&kernel.namespace, &other.frames[0]));
            lines.extend(describe_delayed(delayed, &stacks.thread_label(kernel, stalled)));
            interval.conflict = Some(Conflict { thread: id, lines });
        }
    }
}
