//! The start of a node's processes, and what they report.
//!
//! A [`recipe`] describes a role's program, and [`target`] supplies the supervisor that runs it. [`setup`] prepares its disk with
//! the same [`node_command`]s that jobs, actions and checks use.

pub mod assertions;
pub mod container;
mod lax_json;
pub mod node_command;
pub mod placeholders;
pub mod program_log;
pub mod recipe;
pub mod service;
pub mod setup;
pub mod target;
#[cfg(not(all(target_os = "linux", target_arch = "x86_64", target_env = "gnu")))]
mod unsupported;
