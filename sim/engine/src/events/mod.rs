//! The events of a run: its log, its annotations and its step trace.

pub mod annotation;
pub mod log;
pub mod trace;
