//! Pairwise coverage of a sweep, and an estimate of the chance that the next run covers something new.
//!
//! Individual rare events are covered quickly, but bugs hide where two of them coincide, so coverage counts the *pairs*
//! of counters that one run hits. The chance of a new pair is the Good-Turing estimate (Good, "The Population
//! Frequencies of Species and the Estimation of Population Parameters", 1953): the share of runs with a pair that no
//! other run has. Any run could have been the last, and exactly those runs would then have covered something new.

use std::collections::{BTreeMap, BTreeSet, hash_map::Entry};

use rustc_hash::FxHashMap;
use serde::{Deserialize, Serialize};

use crate::{
    record::tally::{CoverageAssertion, Tally},
    util::sort,
};

/// The pairwise coverage of a set of runs.
#[derive(Clone, Debug, Default)]
pub struct Novelty {
    /// The index of each counter name, as used in `pairs`.
    names: BTreeMap<String, u32>,
    /// For each pair, the seed that hit it first, and whether no other run has hit it.
    pairs: FxHashMap<(u32, u32), (u64, bool)>,
    runs: u64,
}

impl Novelty {
    /// Adds the counters of one seed's run. Returns the number of new pairs.
    pub fn add(&mut self, seed: u64, tally: &Tally) -> usize {
        self.runs += 1;
        let mut indices: Vec<u32> = tally.names().map(|name| self.index(name)).collect();
        sort::ascending(&mut indices);

        // Each counter also pairs with itself, so that a new counter counts even if it occurs alone.
        let mut new = 0;
        for (at, one) in indices.iter().enumerate() {
            for other in &indices[at..] {
                match self.pairs.entry((*one, *other)) {
                    Entry::Vacant(entry) => {
                        entry.insert((seed, true));
                        new += 1;
                    }
                    Entry::Occupied(entry) => {
                        let (_, is_alone) = entry.into_mut();
                        *is_alone = false;
                    }
                }
            }
        }
        new
    }

    /// Names each pair of one assertion from `left` and one from `right` that no run has met together.
    pub fn missing_pairs(
        &self,
        left: &[CoverageAssertion],
        right: &[CoverageAssertion],
    ) -> Vec<String> {
        let indices = |assertion: &CoverageAssertion| -> Vec<u32> {
            let names = assertion.any_of.iter().map(|name| format!("{:?} {name}", assertion.topic));
            names.filter_map(|name| self.names.get(&name).copied()).collect()
        };
        let is_met = |one: &CoverageAssertion, other: &CoverageAssertion| {
            let others = indices(other);
            indices(one)
                .into_iter()
                .any(|a| others.iter().any(|b| self.pairs.contains_key(&(a.min(*b), a.max(*b)))))
        };

        let pairs = left.iter().flat_map(|one| right.iter().map(move |other| (one, other)));
        pairs
            .filter(|(one, other)| !is_met(one, other))
            .map(|(one, other)| format!("{} with {}", one.name(), other.name()))
            .collect()
    }

    /// Returns the number of distinct pairs covered.
    pub fn pairs(&self) -> usize {
        self.pairs.len()
    }

    /// Returns the number of runs, and the number of runs with a pair that no other run has. Their ratio estimates the
    /// chance that the next run covers a new pair.
    pub fn alone(&self) -> (u64, u64) {
        let alone = self.pairs.values().filter(|(_, is_alone)| *is_alone);
        let seeds: BTreeSet<u64> = sort::set(alone.map(|(seed, _)| *seed));
        (self.runs, seeds.len() as u64)
    }

    /// Adds the coverage of `other`, whose runs must be distinct from these.
    pub fn merge(&mut self, other: &Self) {
        self.runs += other.runs;
        // Each side has numbered the names in the order in which it met them.
        let indices: FxHashMap<u32, u32> =
            other.names.iter().map(|(name, index)| (*index, self.index(name.clone()))).collect();

        for ((first, second), hit) in &other.pairs {
            let first = indices[first];
            let second = indices[second];
            let pair = self.pairs.entry((first.min(second), first.max(second)));
            pair.and_modify(|(_, is_alone)| *is_alone = false).or_insert(*hit);
        }
    }

    /// Returns the coverage in a form that does not depend on the order of the runs.
    pub(crate) fn snapshot(&self) -> Snapshot {
        // Replace each name's index with its rank in sorted order.
        let ranks: FxHashMap<u32, u32> = self.names.values().copied().zip(0..).collect();
        let ranked = |((first, second), (seed, is_alone)): (&(u32, u32), &(u64, bool))| {
            let first = ranks[first];
            let second = ranks[second];
            (first.min(second), first.max(second), is_alone.then_some(*seed))
        };
        let mut pairs: Vec<_> = self.pairs.iter().map(ranked).collect();
        sort::ascending(&mut pairs);
        Snapshot { runs: self.runs, names: self.names.keys().cloned().collect(), pairs }
    }

    /// Reverses [`Self::snapshot`]. Returns `None` if a name is repeated, or a pair refers to no name.
    pub(crate) fn restore(snapshot: Snapshot) -> Option<Self> {
        let count = snapshot.names.len();
        let names: BTreeMap<String, u32> = sort::map(snapshot.names.into_iter().zip(0..));

        let pair = |(first, second, seed): (u32, u32, Option<u64>)| {
            let is_valid = first <= second && (second as usize) < count;
            is_valid.then_some(((first, second), (seed.unwrap_or(0), seed.is_some())))
        };
        let pairs = snapshot.pairs.into_iter().map(pair).collect::<Option<_>>()?;
        (names.len() == count).then_some(Self { names, pairs, runs: snapshot.runs })
    }

    fn index(&mut self, name: String) -> u32 {
        let next = u32::try_from(self.names.len()).expect("there are few names");
        *self.names.entry(name).or_insert(next)
    }
}

/// The stored form of a [`Novelty`].
#[derive(Serialize, Deserialize)]
pub(crate) struct Snapshot {
    pub(crate) runs: u64,
    names: Vec<String>,
    /// Two indices into `names`, and the seed if only one run hit the pair.
    pairs: Vec<(u32, u32, Option<u64>)>,
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::util::random::Random;

    #[test]
    fn pair_counts_as_new_only_once() {
        let mut novelty = Novelty::default();
        assert_eq!(novelty.add(0, &Tally::of_events(&["a", "b"])), 3);
        assert_eq!(novelty.add(1, &Tally::of_events(&["b", "c"])), 2);
        assert_eq!(novelty.add(2, &Tally::of_events(&["a", "b", "c"])), 1);
        assert_eq!(novelty.add(3, &Tally::of_events(&["c", "a", "b"])), 0);
        assert_eq!((novelty.pairs(), novelty.alone()), (6, (4, 0)));
        novelty.add(4, &Tally::of_events(&["d"]));
        assert_eq!(novelty.alone(), (5, 1));
    }

    #[test]
    fn estimate_is_close_to_the_observed_rate() {
        const NAMES: [&str; 12] = ["a", "b", "c", "d", "e", "f", "g", "h", "i", "j", "k", "l"];
        let mut random = Random::new(1, "novelty");
        // Each name is half as likely as the one before it.
        let mut next = || -> Tally {
            let is_in =
                |(index, _): &(usize, &&'static str)| random.random_range(0..1_u32 << index) == 0;
            let selected: Vec<&str> =
                NAMES.iter().enumerate().filter(is_in).map(|(_, n)| *n).collect();
            Tally::of_events(&selected)
        };

        let mut novelty = Novelty::default();
        for seed in 0..300 {
            novelty.add(seed, &next());
        }

        let (runs, alone) = novelty.alone();
        let share = alone as f64 / runs as f64;
        let new = (0..2_000).filter(|_| novelty.clone().add(999, &next()) > 0).count();
        let observed = new as f64 / 2_000.0;
        assert!((share - observed).abs() < 0.05, "estimated {share}, observed {observed}");
    }

    #[test]
    fn pair_is_missing_unless_one_run_has_both() {
        let mut novelty = Novelty::default();
        for (seed, names) in (0..).zip([["a", "b"], ["b", "c"]]) {
            let mut tally = Tally::default();
            for name in names {
                tally.sometimes(name);
            }
            novelty.add(seed, &tally);
        }

        let assertions = ["a", "b", "c", "d"]
            .map(|name| CoverageAssertion::new(crate::record::tally::Topic::Event, name));
        assert_eq!(
            novelty.missing_pairs(&assertions[..1], &assertions[1..]),
            ["a with c", "a with d"]
        );
    }
}
