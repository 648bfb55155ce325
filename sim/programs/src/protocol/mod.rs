//! The protocols in which the harness's clients talk to a program.

mod interface;

pub use self::interface::{Decoded, Exchange, Protocol};
