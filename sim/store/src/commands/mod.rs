//! The subcommands of `cargo sim`.

pub mod failed_seeds;
pub mod fuzz;
pub mod shrink;
pub mod summary;
