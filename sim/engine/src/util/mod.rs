//! Utilities that do not depend on the simulation.

mod abort;
pub mod ambient;
pub mod conclusion;
pub mod directory;
pub mod duration;
pub mod fresh_thread;
pub mod interrupt;
pub mod junit;
pub mod markup;
pub mod names;
pub mod panics;
pub mod random;
pub mod readable;
pub mod sort;
pub mod status_line;
pub mod text;
pub mod thread_io;
pub mod variants;
pub mod watchdog;
pub mod words;
