//! The distinct failures of a sweep.

use super::{shrink::is_same_failure, sweep::Failed};

/// The maximum number of distinct failures that a sweep reports. Shrinking is costly.
pub const MAX_FAILURES: usize = 10;

/// Returns the first seed of each of the first ten distinct failures, with the number of seeds that have that failure.
pub fn distinct_failures(failed: &[Failed]) -> Vec<(&Failed, u64)> {
    let mut groups: Vec<(&Failed, u64)> = Vec::new();
    for next in failed {
        let same = |(first, _): &(&Failed, u64)| is_same_failure(&first.violation, &next.violation);
        match groups.iter().position(same) {
            Some(index) => groups[index].1 += 1,
            None if groups.len() < MAX_FAILURES => groups.push((next, 1)),
            None => {}
        }
    }
    groups
}
