//! The TOML file of a test. [`schema`] has its keys, and the other modules turn them into calls of the Rust API.

mod client;
mod error;
mod load;
mod operations;
mod options;
mod program;
mod protocols;
mod schema;
mod tasks;

pub(crate) use self::load::{Loaded, load, parse};
