//! The [conflicts](crate::races::explanation::conflicts) of stalls in compiled code. Their search leaves no trace in the run.

use harness::low_level::text::one_line;

use super::{
    conflicts::{ConflictSearch, DelayedUse, Use},
    state::Conflict,
};
use crate::{
    abi::Id,
    kernel::state::Kernel,
    platform::{Hit, Watchlist},
    stacks::threads::with_caller,
    supervision::stall::{MAX_DESCRIBED_STALLS, Place},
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

impl Kernel {
    /// Begins the search for a thread that stalls in compiled code.
    pub(crate) fn begin_conflict_search(&mut self, id: Id, place: &Place) {
        // The real kernel has yet to make a call that passes, so a copy would lack its result. At an instruction, it has made that.
        let is_calling = matches!(place, Place::Call(_)) && self.existing_thread(id).is_calling();
        let is_compiled = matches!(place, Place::Call(_) | Place::Instruction { .. })
            && !self.process_of(id).breakpoints.borrow().has_line_tracer;
        let stalls = &mut self.threads.stalls;
        let is_described = stalls.listed.is_among_last(place, MAX_DESCRIBED_STALLS);
        let Some(explanation) = &mut stalls.explanation else { return };
        if is_calling || !is_compiled || !is_described || !explanation.budget.admit_stall() {
            return;
        }

        let thread = self.existing_thread(id);
        let process = self.process_of(id);
        let look_ahead = || thread.tracee.look_ahead(&self.files_of(id));
        let foreseen = process.breakpoints.borrow().while_hidden(&thread.tracee, look_ahead);
        let search = ConflictSearch::new(thread.process(), &self.stack(id), foreseen);

        let explanation = self.threads.stalls.explanation.as_mut().expect("the run is explained");
        explanation.intervals.entry(id).or_default().search = Some(search);
    }

    /// Returns the stalled threads whose searches concern the current one. Shared memory has the same address only in the same program.
    fn searching_threads(&self) -> Vec<Id> {
        let id = self.threads.thread_id();
        let program = |id: Id| &self.process_of(id).memory.program().executable;
        let intervals = self.threads.stalls.explanation.iter().flat_map(|all| &all.intervals);
        let searching = intervals.filter(|(_, interval)| interval.search.is_some());

        let is_other = |other: &Id| *other != id && self.threads.find_thread(*other).is_some();
        let others = searching.map(|(stalled, _)| *stalled).filter(is_other);
        others.filter(|other| program(*other) == program(id)).collect()
    }

    /// Returns the accesses for which the current thread is watched.
    pub(crate) fn watchlist(&self) -> Watchlist {
        let Some(explanation) = &self.threads.stalls.explanation else {
            return Watchlist::default();
        };

        let mut accesses = Vec::new();
        for stalled in self.searching_threads() {
            let search = explanation.intervals[&stalled].search.as_ref().expect("it searches");
            accesses.extend(search.watched(search.process == self.threads.process_id()));
        }
        if accesses.is_empty() || self.is_go_monitor(self.threads.thread_id()) {
            return Watchlist::default();
        }
        Watchlist { accesses, steps: explanation.budget.steps }
    }

    pub(crate) fn count_watched_steps(&mut self, steps: u32) {
        if let Some(explanation) = &mut self.threads.stalls.explanation {
            explanation.budget.steps -= steps;
        }
    }

    /// Offers an access of the current thread to each stalled one, as the other half of its race.
    pub(crate) fn explain_hit(&mut self, hit: Hit) {
        let id = self.threads.thread_id();
        let process = self.threads.process_id();
        let frames =
            self.existing_thread(id).tracee.backtrace_from(hit.instruction, &self.files_of(id));
        let other = Use::new(hit.access, frames);

        for stalled in self.searching_threads() {
            let stalled_label = self.thread_label(stalled);
            let explanation = self.threads.stalls.explanation.as_mut().expect("a thread searches");
            let search = explanation.interval(stalled).search.as_mut().expect("it searches");
            let delayed = search.offer(hit.access, other.as_ref(), search.process == process);
            let Some((delayed, other)) = delayed.zip(other.as_ref()) else { continue };

            let action = describe_action(delayed, other);
            let own_half = describe_delayed(delayed, &stalled_label);
            let label = self.task_label(id);
            let mut lines =
                vec![format!("meanwhile {label} {action}{}", with_caller(&other.frames))];
            lines.extend(self.quote(&other.frames[0]));
            lines.extend(own_half);

            let explanation = self.threads.stalls.explanation.as_mut().expect("a thread searches");
            explanation.interval(stalled).conflict = Some(Conflict { thread: id, lines });
        }
    }
}
