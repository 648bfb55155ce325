//! The repository itself: its layering and its manual.

mod layering;
mod manual;
