//! A log whose brokers have no disks: they share a bucket, in which the log is a sequence of numbered segments.
//!
//! One broker at a time holds a lease, which each of its segments renews. Once it has expired, any broker may start the next
//! epoch. The lease only keeps brokers from competing. Safety comes from the bucket's conditional write: a broker that has
//! been replaced finds its next segment taken.
//!
//! A producer retries on another broker until it has an answer. Entries carry its ID and a sequence number, by which any
//! broker recognizes a retry.

mod broker;
mod bucket;
mod producer;

use std::fmt;

pub use self::{
    broker::{BatchSize, Broker},
    bucket::Bucket,
    producer::producer,
};

/// The flag of a planted bug: a broker acknowledges entries before they are in the bucket.
pub const EARLY_ACKNOWLEDGEMENT: &str = "early acknowledgement";
/// The flag of a planted bug: a broker appends a retry as if it were new.
pub const NO_DEDUPLICATION: &str = "no deduplication";
/// The flag of a planted bug: a broker that believes it holds the lease writes unconditionally.
pub const NO_FENCING: &str = "no fencing";

/// An entry of the log.
#[derive(Clone, Copy)]
pub struct Entry {
    id: EntryId,
    value: u64,
}

/// What all attempts to append an entry have in common.
#[derive(Clone, Copy, PartialEq, Eq)]
struct EntryId {
    producer: u64,
    sequence: u64,
}

impl fmt::Debug for Entry {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        // Four digits are enough to distinguish the producers of a story.
        let EntryId { producer, sequence } = self.id;
        write!(f, "{} from p{:04x}#{sequence}", self.value, producer >> 48)
    }
}
