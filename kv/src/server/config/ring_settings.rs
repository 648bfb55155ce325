//! The settings that all members of a cluster share, as a joining node expects them.

use std::ops::RangeInclusive;

use serde::{Deserialize, Serialize};

use crate::core::{
    ring::Ring,
    types::{Limits, MAX_VALUE_BYTES},
};

/// Returns the least `--max-client-memory` for these limits. A command may use an eighth of it, and must fit the largest value,
/// at four bytes for each character, plus some overhead.
pub fn min_client_memory(limits: Limits) -> u64 {
    let largest_value = limits.value.saturating_mul(4).min(MAX_VALUE_BYTES) as u64;
    let overhead = 64 * 1024;
    8 * (largest_value + overhead)
}

/// The values that a joining node was given. `None` accepts any.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct RingSettings {
    pub replication: Option<usize>,
    pub max_key: Option<usize>,
    pub max_value: Option<usize>,
}

impl RingSettings {
    /// Also expects those of `limits` that are not the defaults, and so must have been chosen.
    pub fn or_chosen(self, limits: Limits) -> Self {
        let defaults = Limits::default();
        Self {
            replication: self.replication,
            max_key: self.max_key.or((limits.key != defaults.key).then_some(limits.key)),
            max_value: self.max_value.or((limits.value != defaults.value).then_some(limits.value)),
        }
    }

    /// Describes the first value that contradicts the ring. A limit may be any that the cluster can have had: from the one in
    /// `first_limits`, with which it was formed, up to the ring's.
    pub fn mismatch(&self, ring: &Ring, first_limits: Option<Limits>) -> Option<String> {
        let factor = ring.replication();
        let limits = ring.limits();
        let lowest = if ring.may_have_raised_limits() {
            first_limits.unwrap_or(Limits { key: 0, value: 0 })
        } else {
            limits
        };

        flag_mismatch("--replication", self.replication, factor..=factor)
            .or_else(|| flag_mismatch("--max-key", self.max_key, lowest.key..=limits.key))
            .or_else(|| flag_mismatch("--max-value", self.max_value, lowest.value..=limits.value))
    }
}

/// Describes a value outside `allowed`, which ends with the ring's.
fn flag_mismatch(
    flag: &str,
    expected: Option<usize>,
    allowed: RangeInclusive<usize>,
) -> Option<String> {
    let expected = expected.filter(|expected| !allowed.contains(expected))?;
    let (lowest, actual) = allowed.into_inner();
    let is_first = expected < lowest || lowest == actual;
    let (has, value) = if is_first { ("was formed with", lowest) } else { ("has", actual) };
    Some(format!(
        "{flag} is {expected}, but the cluster {has} {value}; use that value, or omit the option"
    ))
}
