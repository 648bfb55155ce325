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
mod entry;
mod producer;

pub use self::{
    broker::{BatchSize, Broker, EARLY_ACKNOWLEDGEMENT, NO_DEDUPLICATION, NO_FENCING},
    bucket::Bucket,
    entry::Entry,
    producer::producer,
};
