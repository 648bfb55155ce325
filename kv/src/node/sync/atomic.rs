//! The atomic types that this crate may use. Clippy bans those of std, which loom would not see.

#![allow(clippy::disallowed_types, reason = "this is the facade")]
use super::locks::atomic as imp;

pub(crate) use imp::Ordering;

pub(crate) type AtomicBool = imp::AtomicBool;
pub(crate) type AtomicI64 = imp::AtomicI64;
pub(crate) type AtomicU64 = imp::AtomicU64;

/// A counter that orders nothing, and on which no guarantee depends. loom does not see it.
pub(crate) type Statistic = std::sync::atomic::AtomicU64;
