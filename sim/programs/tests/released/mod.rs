//! The released interface of `orrery-sim`. If a test here fails, fix the program.
//!
//! They pin names, formats and verdicts, but no log hash: a later release may schedule a program's threads differently.

mod client;
mod commands;
