//! The start of a program, and the end of a process.

mod lifecycle;
pub(crate) mod loading;
mod recording;
mod robust_mutexes;
mod sdk;
