//! The lineage of a data directory: a random id for each of the last starts from it.
//!
//! A copy of a directory has the member's id and instance, but once both the copy and the original have started, neither
//! lineage contains the other's latest start. Peers use that to tell a restart from a copy (`duplicates.rs`).

use serde::{Deserialize, Serialize};

/// Maximum number of earlier starts remembered.
pub const MAX_STARTS: usize = 16;

/// Identifies one start of a process.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct BootId(u64);

/// The starts that led to a running process.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Lineage {
    /// The first start. Lineages with different origins cannot be compared.
    origin: BootId,
    /// The number of starts before this one.
    generation: u64,
    /// This start.
    boot: BootId,
    /// The starts before this one, newest first.
    ancestors: Vec<BootId>,
}

impl Lineage {
    /// Returns the lineage of a first start with this id.
    pub fn starting_with(boot: u64) -> Self {
        let boot = BootId(boot);
        Self { origin: boot, generation: 0, boot, ancestors: Vec::new() }
    }

    /// Returns the lineage of the next start from the same directory, with this id.
    pub fn followed_by(&self, boot: u64) -> Self {
        Self {
            origin: self.origin,
            generation: self.generation.saturating_add(1),
            boot: BootId(boot),
            ancestors: self.starts().take(MAX_STARTS).collect(),
        }
    }

    /// Iterates over the remembered starts, newest first.
    fn starts(&self) -> impl Iterator<Item = BootId> {
        [&self.boot].into_iter().chain(&self.ancestors).copied()
    }

    /// Returns the id of the latest start.
    pub fn boot(&self) -> BootId {
        self.boot
    }

    /// Returns whether this directory certainly lacks the latest start of `other`, and with it whatever that process
    /// acknowledged. False if the lineages cannot be compared, or that start is too long ago.
    pub fn lacks(&self, other: &Self) -> bool {
        if self.origin != other.origin {
            return false;
        }

        // `other` has had more starts, so its latest cannot be among ours.
        if self.generation < other.generation {
            return true;
        }

        // If we descend from `other`, our start of its generation is its latest one.
        let starts_ago = usize::try_from(self.generation - other.generation).unwrap_or(usize::MAX);
        let same_generation = self.starts().nth(starts_ago);
        same_generation.is_some_and(|boot| boot != other.boot)
    }
}

#[cfg(test)]
impl Lineage {
    /// A lineage with fixed ids, for golden bytes.
    pub fn sample() -> Self {
        Self { origin: BootId(1), generation: 2, boot: BootId(3), ancestors: vec![BootId(4)] }
    }
}
