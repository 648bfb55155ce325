//! The settings that all members of a cluster share, as a joining node expects them.

use serde::{Deserialize, Serialize};

use crate::core::{
    ring::Ring,
    types::{Limits, MAX_VALUE_BYTES},
};

/// Returns the least `--max-client-memory` for these limits. A command may use an eighth of it, and must fit the largest value,
/// at four bytes for each character, plus some overhead.
pub fn min_client_memory(limits: Limits) -> u64 {
    8 * (limits.value.saturating_mul(4).min(MAX_VALUE_BYTES) as u64 + 64 * 1024)
}

/// The values that a joining node was given. `None` accepts any. Part of peer protocol 18.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct RingSettings {
    pub replication: Option<usize>,
    pub max_key: Option<usize>,
    pub max_value: Option<usize>,
}

impl RingSettings {
    /// Describes the first value that differs from the ring's. A lower limit does not, if the ring may have raised it.
    pub fn mismatch(&self, ring: &Ring) -> Option<String> {
        let values = [
            ("--replication", self.replication, ring.replication(), false),
            ("--max-key", self.max_key, ring.limits().key, ring.is_extended()),
            ("--max-value", self.max_value, ring.limits().value, ring.is_extended()),
        ];
        values.into_iter().find_map(|(flag, expected, actual, may_be_lower)| {
            let expected = expected.filter(|it| *it > actual || *it < actual && !may_be_lower)?;
            let has = if may_be_lower { "has" } else { "was formed with" };
            Some(format!(
                "{flag} is {expected}, but the cluster {has} {actual}; use that value, or omit the option"
            ))
        })
    }
}
