//! The window of a violation: a few operations that contradict each other.
//!
//! Deleting operations would be unsound: without its write, any read is a violation. This module instead *forgets* their
//! responses, which makes their outcomes unknown. Forgetting only adds legal orders, so the responses that remain in an
//! illegal history contradict each other whatever the other operations did.
//!
//! Each step of [`explain`] is a series of searches, on variants of the history that have forgotten some responses.

use std::{collections::BTreeSet, ops::Range};

use rustc_hash::FxHashSet;

use super::{
    entry::{Operation, StateMachine, Wording},
    search::{Limits, Outcome, Search},
};
use crate::util::sort;

/// The most allowed responses that an explanation lists.
const MAX_RESPONSES: usize = 4;

/// The steps that one trial of the minimization may always take, if the budget has them.
const MIN_TRIAL_STEPS: u64 = 250_000;

/// Searches of variants of one history, which share a budget.
struct Trials<'a, S: StateMachine> {
    initial: &'a S,
    entries: &'a [Operation<'a, S>],
    budget: u64,
    /// The most steps that one search may take.
    max_steps: u64,
    max_bytes: usize,
}

/// Returns the window and the explanation of an illegal history, whose completed operations come first and in the order
/// of their completion. `stuck` is where its search ended, after this many `steps`.
pub(super) fn explain<S: StateMachine>(
    initial: &S,
    entries: &[Operation<'_, S>],
    stuck: usize,
    steps: u64,
    Limits { steps: budget, bytes: max_bytes }: Limits,
    wording: &dyn Wording<S>,
) -> (Vec<usize>, String) {
    // Find the culprit: the first response that contradicts those that completed before it. The search has placed all
    // operations before `stuck`, so it is none of those. If the budget runs out, the window is the entire history.
    let mut trials = Trials { initial, entries, budget, max_steps: budget, max_bytes };
    let completed = entries.partition_point(|entry| entry.completion.is_some());
    let Some((culprit, candidates)) = trials.first_illegal_response(stuck..completed) else {
        return ((0..entries.len()).collect(), sentence(&entries[stuck], &[], false, wording));
    };

    // Find what the culprit could have returned instead.
    trials.budget = budget;
    let (allowed, complete) = trials.allowed_responses(culprit, &candidates);
    // The remainder is for the causes, which are cheap to find and must not be starved by the minimization.
    let remainder = std::mem::replace(&mut trials.budget, budget);

    // Drop every response that the contradiction does not need. Where the state records the order of its writes, as a
    // list does, forgetting the reads leaves a factorial number of states. No budget suffices for that, so a trial that
    // is far costlier than the verdict ends the minimization.
    trials.max_steps = MIN_TRIAL_STEPS.max(steps.saturating_mul(2));
    let mut window = trials.minimize(culprit);

    // Add the operations whose effects the remaining ones saw. Without them, a read would show a value that nothing in
    // the window wrote.
    trials.max_steps = budget;
    trials.budget = remainder;
    window.extend(trials.causes(&window, culprit));
    (window, sentence(&entries[culprit], &allowed, complete, wording))
}

impl<'a, S: StateMachine> Trials<'a, S> {
    /// Returns the history with only the responses of the `kept` operations.
    fn keeping(&self, kept: impl IntoIterator<Item = usize>) -> Vec<Operation<'a, S>> {
        let mut variant: Vec<_> =
            self.entries.iter().map(|&entry| Operation { completion: None, ..entry }).collect();
        for index in kept {
            variant[index] = self.entries[index];
        }
        variant
    }

    /// Searches a variant, and returns the outcome and the rejected responses of `probe`.
    fn search(
        &mut self,
        variant: &[Operation<'_, S>],
        probe: Option<usize>,
    ) -> (Outcome, Vec<S::Response>) {
        let mut search = Search::new(
            variant,
            Limits { steps: self.budget.min(self.max_steps), bytes: self.max_bytes },
        );
        search.probe = probe;
        let outcome = search.run(self.initial);

        // A search also pays for building its variant. One that is undecided spends the budget, which ends the series.
        self.budget = self.budget.saturating_sub(search.steps + variant.len() as u64 / 16);
        if matches!(outcome, Outcome::Exhausted) {
            self.budget = 0;
        }
        (outcome, search.rejected)
    }

    /// Finds the first response that makes the history illegal, and the responses that it might have been instead.
    fn first_illegal_response(
        &mut self,
        suspects: Range<usize>,
    ) -> Option<(usize, Vec<S::Response>)> {
        for suspect in suspects {
            match self.search(&self.keeping(0..=suspect), Some(suspect)) {
                (Outcome::Illegal { .. }, rejected) => return Some((suspect, rejected)),
                (Outcome::Legal(_), _) => {}
                (Outcome::Exhausted, _) => break,
            }
        }
        None
    }

    /// Returns the candidates that are consistent with all earlier responses, and whether there are no others.
    fn allowed_responses<'r>(
        &mut self,
        culprit: usize,
        candidates: &'r [S::Response],
    ) -> (Vec<&'r S::Response>, bool) {
        let mut seen = FxHashSet::default();
        let mut allowed = Vec::new();
        for candidate in candidates.iter().filter(|&candidate| seen.insert(candidate)) {
            // A candidate arose on some path of the search, which may be a dead end. Record it as the culprit's
            // response, and see whether that history is legal.
            let mut variant = self.keeping(0..culprit);
            let entry = self.entries[culprit];
            variant[culprit] =
                Operation { completion: Some((entry.deadline(), candidate)), ..entry };

            let (outcome, _) = self.search(&variant, None);
            match outcome {
                Outcome::Illegal { .. } => {}
                Outcome::Legal(_) if allowed.len() < MAX_RESPONSES => allowed.push(candidate),
                Outcome::Legal(_) | Outcome::Exhausted => return (allowed, false),
            }
        }
        (allowed, true)
    }

    /// Forgets as many responses before the culprit's as possible, and returns the operations that remain.
    fn minimize(&mut self, culprit: usize) -> Vec<usize> {
        let mut kept: BTreeSet<usize> = sort::set(0..=culprit);
        let (reads, writes): (Vec<_>, Vec<_>) =
            (0..culprit).partition(|&index| S::is_read_only(self.entries[index].request));

        // Reads go first, so that the window shows a write rather than a read of it.
        for group in [reads, writes] {
            // The contradiction is usually recent, and searches with few responses are the cheapest. So keep the last
            // 0, 1, 3, 7 and so on until they suffice, and then bisect those.
            let mut split = group.len();
            while split > 0 && !self.forget(&mut kept, &group[..split]) {
                split = split.saturating_sub(group.len() - split + 1);
            }

            // Drop each chunk entirely if that is possible, and otherwise try its halves, the older one first.
            let mut chunks = vec![&group[split..]];
            while let Some(chunk) = chunks.pop() {
                if !self.forget(&mut kept, chunk) && chunk.len() > 1 {
                    let (older, newer) = chunk.split_at(chunk.len() / 2);
                    chunks.extend([newer, older]);
                }
            }
        }

        kept.into_iter().collect()
    }

    /// Removes `chunk` from `kept` if the history provably stays illegal, and returns whether it did.
    fn forget(&mut self, kept: &mut BTreeSet<usize>, chunk: &[usize]) -> bool {
        if self.budget == 0 || chunk.is_empty() {
            return false;
        }

        let rest = &*kept - &chunk.iter().copied().collect();
        let (outcome, _) = self.search(&self.keeping(rest.iter().copied()), None);
        let is_illegal = matches!(outcome, Outcome::Illegal { .. });
        if is_illegal {
            *kept = rest;
        }
        is_illegal
    }

    /// Returns the forgotten or unknown operations whose effects the window's operations saw: those that directly
    /// precede one of them in a legal order without the culprit's response.
    fn causes(&mut self, window: &[usize], culprit: usize) -> Vec<usize> {
        let variant = self.keeping(window.iter().copied().filter(|&index| index != culprit));
        let (Outcome::Legal(order), _) = self.search(&variant, None) else { return Vec::new() };

        let is_kept = |index: usize| variant[index].completion.is_some();
        order
            .windows(2)
            .filter(|pair| !is_kept(pair[0]) && is_kept(pair[1]))
            .map(|pair| pair[0])
            .collect()
    }
}

/// Describes the operation that cannot be placed. `complete` says that `allowed` lists every allowed response.
fn sentence<S: StateMachine>(
    culprit: &Operation<'_, S>,
    allowed: &[&S::Response],
    complete: bool,
    wording: &dyn Wording<S>,
) -> String {
    let describe = |response| wording.response(culprit.request, response);
    let response = culprit.completion.map(|(_, response)| describe(response)).unwrap_or_default();
    let mut allowed: Vec<String> = allowed.iter().copied().map(describe).collect();
    sort::by(&mut allowed, |a, b| (a.len(), a).cmp(&(b.len(), b)));

    let reason = match (allowed.join(" or "), complete) {
        (list, _) if list.is_empty() => {
            "no legal order of the operations gives that response".to_owned()
        }
        (list, true) => format!("the specification allows only {list} there"),
        (list, false) => {
            format!("the specification allows only other responses there, such as {list}")
        }
    };

    format!("{} returned {response}, but {reason}.", wording.request(culprit.request))
}
