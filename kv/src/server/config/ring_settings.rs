//! The settings that are fixed when a cluster is formed, as a joining node expects them.

use serde::{Deserialize, Serialize};

use crate::core::ring::Ring;

/// The values that a joining node was given. `None` accepts any. Part of peer protocol 18.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct RingSettings {
    pub replication: Option<usize>,
    pub max_key: Option<usize>,
    pub max_value: Option<usize>,
}

impl RingSettings {
    /// Describes the first value that differs from the ring's.
    pub fn mismatch(&self, ring: &Ring) -> Option<String> {
        let values = [
            ("--replication", self.replication, ring.replication()),
            ("--max-key", self.max_key, ring.limits().key),
            ("--max-value", self.max_value, ring.limits().value),
        ];
        values.into_iter().find_map(|(flag, expected, actual)| {
            let expected = expected.filter(|expected| *expected != actual)?;
            Some(format!(
                "{flag} is {expected}, but the cluster was formed with {actual}; use that value, or omit the option"
            ))
        })
    }
}
