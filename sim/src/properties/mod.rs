//! The names of the properties.

pub mod clock_causality;
pub mod consistency;
pub mod convergence;
pub mod durability;
pub mod evidence;
pub mod expiry;
pub mod indeterminate_writes;
pub mod no_delayed_writes;
pub mod no_resurrection;
pub(crate) mod observations;
pub mod read_validity;
pub mod scan_completeness;
pub mod unique_versions;

use strum::{IntoStaticStr, VariantArray};

/// The properties, in the order in which they are judged.
#[derive(Clone, Copy, Debug, PartialEq, Eq, VariantArray, IntoStaticStr)]
pub enum Property {
    /// No invention.
    P0,
    /// Convergence.
    P1,
    /// Quorum reads see quorum writes.
    P3,
    /// Quorum reads are monotonic.
    P4,
    /// Unknown is honest.
    P5,
    /// The later ok write wins.
    P6,
    /// SESSION.
    P7,
    /// ALL and ONE see each other.
    P8,
    /// A version names one write.
    P9,
    /// Durability.
    P10,
    /// No resurrection.
    P11,
    /// LINEARIZABLE.
    P13,
    /// Clocks.
    P14,
    /// Late is too late.
    P16,
    /// Lists.
    P18,
}
