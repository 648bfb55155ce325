//! The division of a lane's plans into [families](super::plan::Family), and the cost of each.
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
}

impl Families {
    /// Gives each plan a family of its own.
    pub(super) fn single(start_cost: u64, tests_cost: u64) -> Self {
        Self { start_cost, tests_cost, max_size: 1 }
    }

    pub(super) fn growing(start_cost: u64, tests_cost: u64) -> Self {
        assert!(start_cost > 0, "a start has a cost, so that a family has a plan");
        let single = Self::single(start_cost, tests_cost);
        Self { max_size: (STARTS_PER_FAMILY * start_cost).div_ceil(single.branch_cost()), ..single }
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
        self.start_cost + self.tests_cost + (self.size(family) - 1) * self.branch_cost()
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
