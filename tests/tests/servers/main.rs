//! Unmodified servers under the harness, through `orrery-sim`: our own binary, and third-party ones.
//!
//! `cargo verify --all` runs all but the tests whose names begin with `long_` or `stack_`, which `--long` adds.

mod applications;
mod failures;
mod found_bugs;
mod headline;
mod readme;
mod released;
mod repetition;
mod stacks;
