//! The division of a lane's plans into [families](crate::plan::Family), and the cost of each.
//!
//! The first family has one plan, and each next has more, up to a limit. So a short search still reaches every lane, and tries several
//! hash seeds, numbers of cores and times of day in each.

use std::ops::Range;

/// A branch repeats the emulation of the start without its processes, and copies the snapshot. That costs about an eighth of a cold start.
const BRANCH_DIVISOR: u64 = 8;
/// A family grows until its branches cost this many starts. A larger one would save at most a ninth, and lose variety.
const STARTS_PER_FAMILY: u64 = 8;
/// The ratio of the sizes of two consecutive families. Those of a short test reach their limit after three starts.
const GROWTH: u64 = 4;

/// The families of one lane. Its costs are in system calls.
#[derive(Clone, Copy)]
pub(super) struct Families {
    start_cost: u64,
    tests_cost: u64,
    max_size: u64,
    /// The first of the *spare* families. Their runs only draw another start, as the first run of any family does.
    first_spare: Option<u64>,
}

impl Families {
    /// Gives each plan a family of its own.
    pub(super) fn single(start_cost: u64, tests_cost: u64) -> Self {
        Self { start_cost, tests_cost, max_size: 1, first_spare: None }
    }

    pub(super) fn growing(start_cost: u64, tests_cost: u64) -> Self {
        assert!(start_cost > 0, "a start has a cost, so that a family has a plan");
        let single = Self::single(start_cost, tests_cost);
        Self { max_size: (STARTS_PER_FAMILY * start_cost).div_ceil(single.branch_cost()), ..single }
    }

    pub(super) fn with_spares_from(self, family: u64) -> Self {
        Self { first_spare: Some(family), ..self }
    }

    fn cold_cost(self) -> u64 {
        self.start_cost + self.tests_cost
    }

    fn branch_cost(self) -> u64 {
        self.start_cost.div_ceil(BRANCH_DIVISOR) + self.tests_cost
    }

    pub(super) fn size(self, family: u64) -> u64 {
        GROWTH.saturating_pow(family.try_into().unwrap_or(u32::MAX)).min(self.max_size)
    }

    /// Returns the numbers that the plans of a family have in their lane.
    pub(super) fn numbers(self, family: u64) -> Range<u64> {
        let sizes = (0..family).map(|earlier| self.size(earlier));
        let smaller = sizes.take_while(|size| *size < self.max_size);
        let shortfall: u64 = smaller.map(|size| self.max_size - size).sum();

        let first = family * self.max_size - shortfall;
        first..first + self.size(family)
    }

    /// Returns the work of all runs of a family.
    pub(super) fn cost(self, family: u64) -> u64 {
        self.cold_cost() + (self.size(family) - 1) * self.branch_cost()
    }

    /// Returns the charge for a family in a search with a number of seeds.
    ///
    /// Each run counts as cold. A branch takes a seed like any other run, so at its true cost it would take those of the cold lanes.
    pub(super) fn price(self, family: u64) -> u64 {
        let price = self.size(family) * self.cold_cost();
        if self.first_spare.is_none_or(|first| family < first) {
            return price;
        }

        // With their share of the seeds, spare runs would take most of the time. So each pays for the branches that it outlasts.
        price * self.cold_cost() / self.branch_cost()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn families_cover_their_lane_and_stay_small_for_costly_tests() {
        for (tests_cost, max_size) in [(0, 64), (7_000, 8), (64_000, 1)] {
            let families = Families::growing(8_000, tests_cost);
            let numbers = Vec::from_iter((0..100).flat_map(|family| families.numbers(family)));
            assert_eq!(numbers, Vec::from_iter(0..numbers.len() as u64));
            assert_eq!(families.size(99), max_size);
        }
    }
}
