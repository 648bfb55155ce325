//! The settings that all members of a cluster share, as a joining node expects them.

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

    /// Describes the first value that differs from the ring's. A lower limit does not, if the ring may have raised it.
    pub fn mismatch(&self, ring: &Ring) -> Option<String> {
        let limits = ring.limits();
        let may_be_raised = ring.may_have_raised_limits();
        flag_mismatch("--replication", self.replication, ring.replication(), false)
            .or_else(|| flag_mismatch("--max-key", self.max_key, limits.key, may_be_raised))
            .or_else(|| flag_mismatch("--max-value", self.max_value, limits.value, may_be_raised))
    }
}

fn flag_mismatch(
    flag: &str,
    expected: Option<usize>,
    actual: usize,
    may_be_raised: bool,
) -> Option<String> {
    let expected = expected?;
    let is_compatible = if may_be_raised { expected <= actual } else { expected == actual };
    if is_compatible {
        return None;
    }

    let has = if may_be_raised { "has" } else { "was formed with" };
    Some(format!(
        "{flag} is {expected}, but the cluster {has} {actual}; use that value, or omit the option"
    ))
}
