//! The repository itself: its layering, its manual and its size constants.

mod commands;
mod layering;
mod manual;
mod probes;
mod sizes;
