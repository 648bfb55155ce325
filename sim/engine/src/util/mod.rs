//! Utilities that do not depend on the simulation.

mod abort;
pub mod ambient;
pub(crate) mod conclusion;
pub(crate) mod directory;
pub(crate) mod duration;
pub(crate) mod interrupt;
pub mod junit;
pub mod markup;
pub(crate) mod names;
pub mod panics;
pub mod random;
pub(crate) mod readable;
pub mod sort;
pub(crate) mod status_line;
pub mod text;
pub(crate) mod thread_io;
pub(crate) mod variants;
pub(crate) mod watchdog;
pub(crate) mod words;
