//! Cluster features: what a ring decision has switched on, because every member supports it.
//!
//! The features are encoded in one number with the replication factor, in the bits above it. A ring without any thus
//! has the bytes of the first release, and a release rejects a ring with a feature that it does not know.

use serde::{Deserialize, Serialize};
use strum::VariantArray;

/// The bits of the replication factor.
const FACTOR_MASK: usize = 0xffff;

/// A feature, with its bit.
#[derive(Clone, Copy, Debug, VariantArray)]
pub(super) enum Feature {
    ConditionalWrites = 1 << 16,
    /// Tagged, length-prefixed sections follow the ring's last field, and the limits may have been raised.
    Sections = 1 << 17,
}

/// A replication factor and a set of features.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
#[serde(try_from = "usize", into = "usize")]
pub(super) struct Policy(usize);

impl Policy {
    /// Returns the policy without features. A factor that is too large stays invalid, and enables none.
    pub(super) fn new(factor: usize) -> Self {
        Self(factor.min(FACTOR_MASK))
    }

    pub(super) fn factor(self) -> usize {
        self.0 & FACTOR_MASK
    }

    pub(super) fn has(self, feature: Feature) -> bool {
        self.0 & feature as usize != 0
    }

    pub(super) fn with(self, feature: Feature) -> Self {
        Self(self.0 | feature as usize)
    }
}

impl From<Policy> for usize {
    fn from(policy: Policy) -> Self {
        policy.0
    }
}

impl TryFrom<usize> for Policy {
    type Error = &'static str;

    fn try_from(bits: usize) -> Result<Self, Self::Error> {
        let known = Feature::VARIANTS.iter().copied().fold(Self(FACTOR_MASK), Self::with);
        if bits & !known.0 != 0 {
            return Err("the ring uses a feature of a later release");
        }
        Ok(Self(bits))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn features_keep_their_bits_and_unknown_ones_are_rejected() {
        let policy = Policy::new(3).with(Feature::ConditionalWrites);
        assert_eq!((Policy::try_from(0x1_0003), policy.factor()), (Ok(policy), 3));
        assert!(Policy::try_from(0x4_0003).is_err());
        assert!(!Policy::new(0x1_0003).has(Feature::ConditionalWrites));
    }
}
