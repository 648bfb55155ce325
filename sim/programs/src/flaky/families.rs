//! The division of a lane's plans into [families](super::plan::Family), and the cost of each.
//!
//! The first family has one plan, and each next twice as many, up to a limit. So a short search still reaches every lane, and tries several
//! hash seeds, numbers of cores and times of day in each.

use std::ops::Range;

/// A branch repeats the emulation of the start without its processes, and copies the snapshot. That costs about an eighth of a cold start.
const BRANCH_DIVISOR: u64 = 8;
/// A family grows until its branches cost this many starts. A larger one would save at most a fifth, and lose variety.
const STARTS_PER_FAMILY: u64 = 4;

/// The families of one lane. Its costs are in system calls.
#[derive(Clone, Copy)]
pub(super) struct Families {
    start_cost: u64,
    tests_cost: u64,
    /// The number of times that their size doubles.
    doublings: u64,
}

impl Families {
    /// Gives each plan a family of its own.
    pub(super) fn single(start_cost: u64, tests_cost: u64) -> Self {
        Self { start_cost, tests_cost, doublings: 0 }
    }

    pub(super) fn growing(start_cost: u64, tests_cost: u64) -> Self {
        let single = Self::single(start_cost, tests_cost);
        let size = (STARTS_PER_FAMILY * start_cost).div_ceil(single.branch_cost().max(1));
        Self { doublings: size.next_power_of_two().ilog2().into(), ..single }
    }

    fn branch_cost(self) -> u64 {
        self.start_cost.div_ceil(BRANCH_DIVISOR) + self.tests_cost
    }

    pub(super) fn size(self, family: u64) -> u64 {
        1 << family.min(self.doublings)
    }

    /// Returns the numbers that the plans of a family have in their lane.
    pub(super) fn numbers(self, family: u64) -> Range<u64> {
        let size = self.size(family);
        let first = size - 1 + family.saturating_sub(self.doublings) * size;
        first..first + size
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
        for (tests_cost, max_size) in [(0, 32), (8_000, 4), (32_000, 1)] {
            let families = Families::growing(8_000, tests_cost);
            let numbers = Vec::from_iter((0..10).flat_map(|family| families.numbers(family)));
            assert_eq!(numbers, Vec::from_iter(0..numbers.len() as u64));
            assert_eq!(families.size(9), max_size);
        }
    }
}
