//! The tests of the crate.

mod supervisor;
