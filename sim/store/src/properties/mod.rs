//! The store's properties and their checkers.

pub mod catalog;
pub mod clock_causality;
pub mod consistency;
pub mod convergence;
pub mod durability;
pub mod evidence;
pub mod expiry;
pub(crate) mod healthy_latency;
pub mod indeterminate_writes;
pub mod no_delayed_writes;
pub mod no_resurrection;
pub(crate) mod observations;
pub mod read_validity;
pub(crate) mod scan_completeness;
pub(crate) mod settled_writes;
pub(crate) mod slow_minority;
pub mod unique_versions;
pub(crate) mod zone_survival;

use strum::{IntoStaticStr, VariantArray};

/// The properties that [`evidence::Evidence`] suffices to check. [`catalog::Guarantee`] lists all.
#[derive(Clone, Copy, Debug, PartialEq, Eq, VariantArray, IntoStaticStr)]
pub enum Property {
    /// read-validity: a read returns only values that were written.
    P0,
    /// convergence: replicas agree once faults heal.
    P1,
    /// quorum-visibility: quorum reads see quorum writes.
    P3,
    /// monotonic-reads: quorum reads never go back in version.
    P4,
    /// indeterminate-writes: a write that a quorum read returned stays.
    P5,
    /// write-order: the later acknowledged write wins.
    P6,
    /// session-guarantees: read-your-writes and monotonic reads at SESSION.
    P7,
    /// one-all-overlap: operations at ONE and at ALL see each other.
    P8,
    /// unique-versions: a version identifies one write.
    P9,
    /// durability: acknowledged writes survive a crash of all nodes.
    P10,
    /// no-resurrection: a deleted value never returns.
    P11,
    /// linearizability: operations at LINEARIZABLE are linearizable.
    P13,
    /// clock-causality: a write's version is above every version that its coordinator has seen.
    P14,
    /// no-delayed-writes: a write's version is close to the time of its request.
    P16,
    /// scan-completeness: a scan returns every key that exists throughout it.
    P18,
}
