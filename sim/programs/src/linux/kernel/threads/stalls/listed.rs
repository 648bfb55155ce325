//! The stalls that a scenario or a file lists. Each strikes once.

use crate::supervision::stall::{Place, Stall};

struct Entry {
    stall: Stall,
    passes: u64,
}

impl Entry {
    fn awaits(&self, runner: Runner) -> bool {
        self.passes < self.stall.pass
            && self.stall.thread.is_none_or(|thread| thread == runner.number)
            && runner.calls >= self.stall.after_calls
    }
}

/// A thread, as a stall identifies it.
#[derive(Clone, Copy)]
pub(crate) struct Runner {
    pub(crate) number: u64,
    pub(crate) calls: u64,
}

#[derive(Default)]
pub(crate) struct ListedStalls(Vec<Entry>);

impl ListedStalls {
    /// Adopts another list. The stalls that stay keep their counts.
    pub(super) fn replace(&mut self, stalls: &[Stall]) {
        if self.0.iter().map(|entry| &entry.stall).eq(stalls) {
            return;
        }

        let entry = |stall: &Stall| {
            let earlier = self.0.iter().find(|entry| entry.stall == *stall);
            Entry { stall: stall.clone(), passes: earlier.map_or(0, |entry| entry.passes) }
        };
        self.0 = stalls.iter().map(entry).collect();
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    /// Iterates over the places at which a thread's passes count.
    pub(crate) fn awaited(&self, runner: Runner) -> impl Iterator<Item = &Place> {
        self.0.iter().filter(move |entry| entry.awaits(runner)).map(|entry| &entry.stall.place)
    }

    /// Counts a thread's pass of a place, and returns the stall that is due there, if any.
    pub(crate) fn pass(
        &mut self,
        runner: Runner,
        is_here: impl Fn(&Place) -> bool,
    ) -> Option<Stall> {
        let mut due = None;
        for entry in &mut self.0 {
            if entry.awaits(runner) && is_here(&entry.stall.place) {
                entry.passes += 1;
                if entry.passes == entry.stall.pass {
                    due = Some(entry.stall.clone());
                }
            }
        }
        due
    }
}
