//! What a node must not forget, on a disk: a journal of entries in segments, which are cleaned and used again.

mod compaction;
pub mod contract;
pub mod corruption;
#[cfg(feature = "server")]
pub mod directory;
pub mod disk;
mod error;
pub mod format;
pub mod log;
pub mod mark;
mod metadata;
pub mod scan;
mod segments;

pub use self::{
    compaction::{CLEANED_BYTES, Tidied},
    error::{Error, Place},
};

#[cfg(all(test, feature = "server"))]
mod tests;

released_names!(journal);
