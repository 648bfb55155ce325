//! The subcommands of `cargo sim`.

pub mod bench;
pub mod failed_seeds;
pub mod fuzz;
pub mod hunt;
pub mod shrink;
pub mod traffic;
