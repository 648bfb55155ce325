//! The subcommands of `cargo sim`.

#[cfg(madsim)]
pub mod bench;
pub mod failed_seeds;
pub mod fuzz;
pub mod shrink;
pub mod summary;
pub mod traffic;
