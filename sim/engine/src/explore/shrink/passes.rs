//! The passes of shrinking. Each proposes candidates that are smaller or simpler than the best scenario so far.

use std::ops::Range;

use super::{
    candidates::{Shrinkable, has_few_operations, renumbered, simpler},
    shrinker::{ShrinkResult, Shrinker},
};
use crate::{
    input::{network::Fate, plan::Plan},
    interface::system::PlanOf,
    run::{Verdict, property::HasProperties},
};

/// Accessors for one of a scenario's lists, from which items can be removed.
struct ListAccess<C, A, W> {
    count: fn(&Plan<C, A, W>) -> usize,
    remove: fn(&mut Plan<C, A, W>, Range<usize>),
}

impl<S: HasProperties + Shrinkable, R, P> Shrinker<'_, S, R, P>
where
    PlanOf<S>: Sync + Send,
    R: Fn(&PlanOf<S>, bool) -> Verdict<S> + Sync,
    P: Fn(&ShrinkResult<PlanOf<S>>) + Sync,
{
    /// Shrinks to a fixed point. Coarse cuts of all lists come before fine cuts of any, because they need few runs and
    /// shorten all later ones.
    pub(super) fn shrink_to_fixed_point(&mut self) {
        // Coarse cuts, with few seeds for each candidate.
        for (pieces, seeds) in [(8, 1), (16, 3)] {
            self.max_seeds = seeds;
            self.cut(pieces);
        }
        self.simplify();

        // Fine cuts, down to single items. A removal may make another item unnecessary, so repeat until nothing
        // changes.
        self.max_seeds = u64::MAX;
        loop {
            let before = self.best.scenario.clone();
            self.cut(usize::MAX);
            self.simplify();

            // An operation may be needed only because the schedule counts its messages. So as a last resort, remove one
            // and renumber the schedule.
            if before == self.best.scenario {
                self.try_candidates(renumbered(&before));
            }

            self.best.is_done = !self.is_exhausted() && before == self.best.scenario;
            if self.best.is_done || self.is_exhausted() {
                return;
            }
        }
    }

    /// Removes items from every list, splitting each into at most about `pieces` chunks.
    fn cut(&mut self, pieces: usize) {
        self.cut_operations(pieces);
        self.shorten();
        self.cut_faults(pieces);
    }

    pub(super) fn cut_operations(&mut self, pieces: usize) {
        // A script refers to operations by index.
        if self.best.scenario.script.is_empty() {
            let operations = ListAccess {
                count: |plan| plan.operations.len(),
                remove: |plan, range| drop(plan.operations.drain(range)),
            };
            self.remove_chunks(&operations, pieces);
        }
    }

    /// Removes administrative operations, faults and the fates of messages.
    pub(super) fn cut_faults(&mut self, pieces: usize) {
        let changes = ListAccess {
            count: |plan| plan.changes.len(),
            remove: |plan, range| drop(plan.changes.drain(range)),
        };
        self.remove_chunks(&changes, pieces);

        let faults = ListAccess {
            count: |plan| plan.faults.len(),
            remove: |plan, range| drop(plan.faults.drain(range)),
        };
        self.remove_chunks(&faults, pieces);

        let planned = ListAccess {
            count: |plan| plan.extension.faults.len(),
            remove: |plan, range| drop(plan.extension.faults.drain(range)),
        };
        self.remove_chunks(&planned, pieces);

        let fates = ListAccess {
            count: |plan| plan.extension.fates.len(),
            remove: |plan, range| drop(plan.extension.fates.drain(range)),
        };
        self.remove_chunks(&fates, pieces);

        self.shrink_schedule(pieces);
    }

    /// Moves as many operations as possible to one client. This pass is last, because a client's operations are
    /// sequential, and each then becomes necessary to delay the next.
    pub(super) fn merge_clients(&mut self) {
        if !has_few_operations(&self.best.scenario) {
            return;
        }

        for index in 0..self.best.scenario.operations.len() {
            // On a shared client, the delay counts from the previous operation. So try none first, and then the
            // operation's own.
            let mut merged = self.best.scenario.clone();
            merged.operations[index].client = 0;
            let mut at_once = merged.clone();
            at_once.operations[index].after_us = 0;
            self.try_candidates(vec![at_once, merged]);
        }
    }

    /// Removes unneeded chunks of a list by delta debugging: first all of it, then halves, and so on until there would
    /// be over `pieces` chunks.
    fn remove_chunks(&mut self, list: &ListAccess<S::Setup, S::Action, S::Wish>, pieces: usize) {
        let mut size = (list.count)(&self.best.scenario);
        while size > 0 && size >= (list.count)(&self.best.scenario) / pieces && !self.is_exhausted()
        {
            self.remove_chunks_of_size(list, size);
            size = if size == 1 { 0 } else { size.div_ceil(2) };
        }
    }

    /// Tries once to remove each chunk of `size` items.
    fn remove_chunks_of_size(
        &mut self,
        list: &ListAccess<S::Setup, S::Action, S::Wish>,
        size: usize,
    ) {
        // Start at the end, because later items depend on earlier ones. A removal also leaves the indices before it
        // valid.
        let mut end = (list.count)(&self.best.scenario);
        while end > 0 && !self.is_exhausted() {
            // Each job gets a candidate that lacks one of the next chunks.
            let ends: Vec<usize> =
                (0..self.jobs).map_while(|n| end.checked_sub(n * size)).collect();
            let without_chunk = |end: &usize| {
                let mut scenario = self.best.scenario.clone();
                (list.remove)(&mut scenario, end.saturating_sub(size)..*end);
                scenario
            };
            let candidates = ends.iter().filter(|end| **end > 0).map(without_chunk).collect();

            // After a removal, the remaining candidates are out of date, so continue right before the removed chunk. A
            // single job would do the same.
            end = match self.try_candidates(candidates) {
                Some(index) => ends[index].saturating_sub(size),
                None => end.saturating_sub(size * ends.len()),
            };
        }
    }

    /// Shrinks the network schedule: first removes all ordinary deliveries at once, then the other fates in chunks.
    fn shrink_schedule(&mut self, pieces: usize) {
        if self.best.scenario.network.schedule.is_none() {
            return;
        }

        // A message that leaves the schedule arrives once, after the minimum latency.
        let mut faults_only = self.best.scenario.clone();
        if let Some(schedule) = &mut faults_only.network.schedule {
            schedule.retain(|sent| !matches!(sent.fate, Fate::Arrives(_)));
        }
        self.try_candidates(vec![faults_only]);

        let schedule = ListAccess {
            count: |plan| plan.network.schedule.as_ref().map_or(0, Vec::len),
            remove: |plan, range| {
                if let Some(schedule) = &mut plan.network.schedule {
                    schedule.drain(range);
                }
            },
        };
        self.remove_chunks(&schedule, pieces);
    }

    /// Moves healing earlier, which skips the operations that have not started by then.
    pub(super) fn shorten(&mut self) {
        while !self.is_exhausted() {
            // The first candidate that fails wins, so the shortest comes first.
            let candidates = [1, 2, 4, 6, 7].map(|eighths| {
                let mut scenario = self.best.scenario.clone();
                scenario.heal_at_ms = scenario.heal_at_ms * eighths / 8;
                scenario
            });
            if self.best.scenario.heal_at_ms < 8
                || self.try_candidates(candidates.to_vec()).is_none()
            {
                return;
            }
        }
    }

    /// Applies the simplifications in one pass, without retrying rejected ones after each success.
    fn simplify(&mut self) {
        let mut rejected = 0;
        while !self.is_exhausted() {
            // A success changes the scenario, so the list is built again. It resumes at the simplification that
            // succeeded, which may apply once more, as halving does.
            let simpler =
                simpler::<S>(&self.best.scenario, self.simpler_clusters).into_iter().skip(rejected);
            let Some(index) = self.try_candidates(simpler.collect()) else { return };
            rejected += index;
        }
    }
}
