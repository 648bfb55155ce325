//! A member's zone and weight.

use std::{collections::BTreeMap, fmt, str::FromStr, sync::Arc};

use serde::{Deserialize, Serialize};

use crate::core::types::{NodeId, Slot};

/// The maximum length of a zone name, which is that of a Kubernetes label.
const MAX_ZONE_CHARS: usize = 63;
const MAX_WEIGHT: u8 = 100;

/// The name of a failure domain, such as a rack or an availability zone.
///
/// It has 1 to 63 ASCII letters, digits, `-`, `_` and `.`. Parsing drops surrounding spaces, and converts to lower
/// case.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
#[serde(try_from = "String", into = "String")]
pub struct Zone(Arc<str>);

/// A member's capacity, relative to the other members of its zone: 1 to 100. The default is 1.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
#[serde(try_from = "u8", into = "u8")]
pub struct Weight(u8);

/// A member's zone and weight.
#[derive(Clone, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
#[non_exhaustive]
pub struct Placement {
    /// The zone. In a ring, either every member has one or none has.
    pub zone: Option<Zone>,
    /// The weight.
    pub weight: Weight,
}

/// The error for text that is not a zone name or a weight.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum PlacementError {
    /// The name is empty, or has only spaces.
    #[error("the zone name is empty")]
    EmptyZone,
    /// The name is too long.
    #[error("the zone name has {0} characters, the limit is {MAX_ZONE_CHARS}")]
    LongZone(usize),
    /// The name has this character.
    #[error("a zone name has only ASCII letters, digits, '-', '_' and '.', not {0:?}")]
    ZoneCharacter(char),
    /// The weight is not a number in range.
    #[error("a weight is a whole number from 1 to {MAX_WEIGHT}")]
    Weight,
}

impl Zone {
    /// Returns the name.
    pub fn as_str(&self) -> &str {
        &self.0
    }
}

impl FromStr for Zone {
    type Err = PlacementError;

    fn from_str(text: &str) -> Result<Self, PlacementError> {
        let name = text.trim();
        let is_invalid = |it: &char| !it.is_ascii_alphanumeric() && !"-_.".contains(*it);
        match (name.chars().count(), name.chars().find(is_invalid)) {
            (0, _) => Err(PlacementError::EmptyZone),
            (length, _) if length > MAX_ZONE_CHARS => Err(PlacementError::LongZone(length)),
            (_, Some(character)) => Err(PlacementError::ZoneCharacter(character)),
            (_, None) => Ok(Self(name.to_ascii_lowercase().into())),
        }
    }
}

impl TryFrom<String> for Zone {
    type Error = PlacementError;

    fn try_from(text: String) -> Result<Self, PlacementError> {
        text.parse()
    }
}

impl From<Zone> for String {
    fn from(zone: Zone) -> Self {
        zone.as_str().into()
    }
}

impl fmt::Display for Zone {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.0)
    }
}

impl Weight {
    /// Returns the number.
    pub fn get(self) -> u8 {
        self.0
    }
}

impl Default for Weight {
    fn default() -> Self {
        Placement::DEFAULT.weight
    }
}

impl TryFrom<u8> for Weight {
    type Error = PlacementError;

    fn try_from(weight: u8) -> Result<Self, PlacementError> {
        (1..=MAX_WEIGHT).contains(&weight).then_some(Self(weight)).ok_or(PlacementError::Weight)
    }
}

impl From<Weight> for u8 {
    fn from(weight: Weight) -> Self {
        weight.0
    }
}

impl FromStr for Weight {
    type Err = PlacementError;

    fn from_str(text: &str) -> Result<Self, PlacementError> {
        text.trim().parse::<u8>().map_err(|_| PlacementError::Weight)?.try_into()
    }
}

impl fmt::Display for Weight {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.0.fmt(f)
    }
}

impl Placement {
    pub(in crate::core::ring) const DEFAULT: &Self = &Self { zone: None, weight: Weight(1) };

    /// Creates a placement.
    pub fn new(zone: Option<Zone>, weight: Weight) -> Self {
        Self { zone, weight }
    }
}

/// One of the two member sets of a ring. They are the same unless the ring is joint.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Side {
    Old,
    New,
}

/// All that determines a member's slots, on one side of a ring.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Seat<'a> {
    pub id: NodeId,
    pub placement: &'a Placement,
    pub tokens: &'a [Slot],
}

/// The placements that joiners request, by instance id.
pub(crate) type JoinerPlacements = BTreeMap<u64, Placement>;

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn zone_names_ignore_letter_case_and_surrounding_spaces() {
        assert_eq!(" EU-West-1a\r\n".parse::<Zone>().unwrap().as_str(), "eu-west-1a");
        assert!("z".repeat(63).parse::<Zone>().is_ok());
        for (name, error) in [
            (" ", PlacementError::EmptyZone),
            (&"z".repeat(64), PlacementError::LongZone(64)),
            ("<b>", PlacementError::ZoneCharacter('<')),
            ("a b", PlacementError::ZoneCharacter(' ')),
        ] {
            assert_eq!(name.parse::<Zone>(), Err(error));
        }
    }

    #[test]
    fn weight_is_a_whole_number_in_range() {
        assert_eq!(["1", " 100 "].map(|text| text.parse::<Weight>().unwrap().get()), [1, 100]);
        for text in ["0", "101", "256", "-1", "1.5", ""] {
            assert_eq!(text.parse::<Weight>(), Err(PlacementError::Weight), "{text}");
        }
    }
}
