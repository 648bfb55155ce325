//! The stalls that a scenario or a file lists.

use crate::supervision::stall::{Occurrence, Place, Stall};

struct ListedStall {
    stall: Stall,
    passes: u64,
}

impl ListedStall {
    fn awaits(&self, thread: ThreadCount) -> bool {
        !self.stall.is_at_line()
            && self.passes < self.stall.pass.last()
            && self.stall.thread.is_none_or(|number| number == thread.number)
            && thread.calls >= self.stall.after_calls
    }

    /// Returns the stall at one pass, if it has one there. A run records that, and not all of them.
    fn at(&self, pass: u64) -> Option<Stall> {
        let single = || Stall { pass: Occurrence::Nth(pass), ..self.stall.clone() };
        self.stall.pass.includes(pass).then(single)
    }
}

/// The counts by which a stall identifies a thread, and its progress.
#[derive(Clone, Copy)]
pub(crate) struct ThreadCount {
    pub(crate) number: u64,
    pub(crate) calls: u64,
}

#[derive(Default)]
pub(crate) struct ListedStalls(Vec<ListedStall>);

impl ListedStalls {
    /// Adopts another list. The stalls that stay keep their counts.
    pub(crate) fn replace(&mut self, stalls: &[Stall]) {
        if self.0.iter().map(|entry| &entry.stall).eq(stalls) {
            return;
        }

        let entry = |stall: &Stall| {
            let earlier = self.0.iter().find(|entry| entry.stall == *stall);
            ListedStall { stall: stall.clone(), passes: earlier.map_or(0, |entry| entry.passes) }
        };
        self.0 = stalls.iter().map(entry).collect();
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    pub(crate) fn is_among_last(&self, place: &Place, count: usize) -> bool {
        self.0.iter().rev().take(count).any(|entry| entry.stall.place == *place)
    }

    /// Iterates over the places at which a thread's passes count.
    pub(crate) fn awaited(&self, thread: ThreadCount) -> impl Iterator<Item = &Place> {
        self.0.iter().filter(move |entry| entry.awaits(thread)).map(|entry| &entry.stall.place)
    }

    /// Counts a thread's pass of a place, and returns the stall that is due there, if any.
    pub(crate) fn pass(
        &mut self,
        thread: ThreadCount,
        is_here: impl Fn(&Place) -> bool,
    ) -> Option<Stall> {
        let mut due = None;
        for entry in &mut self.0 {
            if entry.awaits(thread) && is_here(&entry.stall.place) {
                entry.passes += 1;
                due = entry.at(entry.passes).or(due);
            }
        }
        due
    }

    /// Returns the stall that is due at a pass of a source line, if any. Those passes are counted in every run.
    pub(crate) fn at_line(&self, place: &Place, pass: u64) -> Option<Stall> {
        self.0
            .iter()
            .rev()
            .filter(|entry| entry.stall.place == *place)
            .find_map(|entry| entry.at(pass))
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::supervision::stall::MAX_REPETITIONS;

    /// Returns the passes, of two threads in turn, at which a stall is due.
    fn due_passes(line: &str) -> Vec<u64> {
        let mut listed = ListedStalls::default();
        listed.replace(&[line.parse().unwrap()]);
        let is_due = |pass: &u64| {
            let thread = ThreadCount { number: pass % 2, calls: *pass };
            listed.pass(thread, |_| true).is_some()
        };
        (1..1_000).filter(is_due).collect()
    }

    #[test]
    fn stall_counts_only_the_passes_of_its_thread_after_its_calls() {
        assert_eq!(due_passes("call=read pass=3 us=1"), [3]);
        assert_eq!(due_passes("thread=0 call=read pass=3 us=1"), [6]);
        assert_eq!(due_passes("thread=0 call=read after_calls=10 pass=3 us=1"), [14]);
    }

    #[test]
    fn stall_at_every_pass_ends_at_its_limit() {
        assert_eq!(due_passes("call=read pass=every us=1"), Vec::from_iter(1..=MAX_REPETITIONS));
    }
}
