//! Reports of disk faults and activity, for logs, stories and counters.

use std::fmt;

/// A byte range of a file (an extent).
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Extent {
    /// The file's name at the time of the report.
    pub file: String,
    /// The offset, in bytes.
    pub at: u64,
    /// The length, in bytes.
    pub length: u64,
}

impl fmt::Display for Extent {
    fn fmt(&self, to: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self { file, at, length } = self;
        let plural = if *length == 1 { "" } else { "s" };
        write!(to, "{length} byte{plural} at {at} of {file}")
    }
}

/// Corruption or loss of data that is durable, or is reported as durable.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Damage {
    /// A bit flip in data at rest.
    Flipped {
        /// The affected byte.
        place: Extent,
        /// The bit, from 0 (least significant) to 7.
        bit: u32,
    },
    /// Two sectors at rest were swapped.
    Swapped(Extent, Extent),
    /// A misdirected write, which an fsync reported as durable.
    Misdirected {
        /// The intended location.
        meant: Extent,
        /// The location that was overwritten. `None` if the disk held nothing else.
        hit: Option<Extent>,
    },
    /// A lost write, which an fsync reported as durable.
    Lost(Extent),
    /// Data that a failed fsync marked clean. It is never written back, although a later fsync succeeds.
    Dropped(Extent),
}

impl fmt::Display for Damage {
    fn fmt(&self, to: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Damage::Flipped { place, bit } => write!(to, "bit {bit} of {place} flips"),
            Damage::Swapped(one, other) => write!(to, "{one} and {other} are swapped"),
            Damage::Misdirected { meant, hit: Some(hit) } => {
                write!(to, "a write of {meant} is misdirected to {hit}")
            }
            Damage::Misdirected { meant, hit: None } => {
                write!(to, "a write of {meant} is misdirected to unallocated space")
            }
            Damage::Lost(place) => {
                write!(to, "a write of {place} is reported as durable, but lost")
            }
            Damage::Dropped(place) => write!(to, "an fsync fails, and {place} are dropped"),
        }
    }
}

/// The effects of a power failure.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct PowerLoss {
    /// The sectors whose latest contents were lost. Each has its synced contents, an intermediate version or zeros, or
    /// lies beyond the end of the file.
    pub lost: Vec<Extent>,
    /// The torn sectors, which are partly new and partly old.
    pub torn: Vec<Extent>,
    /// The number of trailing directory operations that were lost.
    pub names: usize,
}

/// A disk's activity counters.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Counts {
    /// Bytes written.
    pub written_bytes: u64,
    /// File fsyncs that reported success.
    pub syncs: u64,
    /// Successful directory fsyncs.
    pub name_syncs: u64,
    /// Failed fsyncs.
    pub failed_syncs: u64,
    /// Writes and file creations that failed because the disk was full.
    pub refused: u64,
    /// Power failures.
    pub power_losses: u64,
    /// Sectors whose latest contents were lost in a power failure.
    pub lost_sectors: u64,
    /// Torn sectors.
    pub torn_sectors: u64,
    /// Directory operations lost in a power failure.
    pub lost_names: u64,
}
