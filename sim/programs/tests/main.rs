//! The tests of the crate.

mod front;
mod supervisor;
