//! Kinds of journal corruption, and the file names of segments.

use std::{fmt, ops::RangeInclusive};

use super::format::PAGE;

/// Loss or corruption of data that was once durable.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Damage {
    /// Batches are missing.
    Missing {
        /// Their numbers.
        batches: RangeInclusive<u64>,
        /// The segment in which they were expected, if known.
        near: Option<u32>,
    },
    /// A segment is shorter than the minimum segment size. Its end may have held the last batches, and the evidence
    /// that they were durable.
    CutOff {
        /// The segment number.
        segment: u32,
        /// The remaining length in bytes.
        length: u64,
    },
    /// Some entries of a batch are corrupt.
    Entries {
        /// The batch number.
        batch: u64,
        /// The segment number, and the page within the segment.
        at: (u32, u32),
        /// A lower bound on the number of corrupt entries.
        entries: usize,
    },
}

impl fmt::Display for Damage {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Missing { batches, near } => {
                let first = batches.start();
                let last = batches.end();
                if first == last {
                    write!(f, "batch {first} is missing")?;
                } else {
                    write!(f, "batches {first} to {last} are missing")?;
                }
                match near {
                    Some(segment) => write!(f, ", near {}", name_of(*segment)),
                    None => Ok(()),
                }
            }
            Self::CutOff { segment, length } => {
                write!(f, "{} was truncated at byte {length}", name_of(*segment))
            }
            Self::Entries { batch, at: (segment, page), entries } => write!(
                f,
                "{}: batch {batch} at byte {} is corrupt ({entries} of its entries)",
                name_of(*segment),
                u64::from(*page) * PAGE as u64,
            ),
        }
    }
}

/// Returns the file name of a segment.
pub fn name_of(segment: u32) -> String {
    format!("segment-{segment:08}")
}

/// Parses the file name of a segment into its number.
pub fn number_of(name: &str) -> Option<u32> {
    let number = name.strip_prefix("segment-")?.parse().ok()?;
    (name_of(number) == name).then_some(number)
}
