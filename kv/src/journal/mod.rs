//! The journal: a node's durable state, as an append-only log of entries in segments that are compacted and recycled.

mod compaction;
pub mod contract;
pub(crate) mod corruption;
#[cfg(feature = "server")]
pub mod directory;
pub mod disk;
mod error;
pub mod format;
pub mod log;
mod mark;
mod metadata;
pub mod scan;
mod segments;

pub use self::{
    compaction::{COMPACTION_STEP_BYTES, MaintenanceStep},
    error::{Error, Place},
};

#[cfg(all(test, feature = "server"))]
mod tests;
