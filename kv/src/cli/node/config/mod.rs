//! The configuration of a node: its options, their sources, and `orrery config check`.

pub mod check;
mod file;
pub mod layers;
pub mod options;
mod security;
pub mod settings;
