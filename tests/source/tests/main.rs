//! The repository as text. These checks compile neither the store nor the harness, so `cargo verify` runs them first.

mod layering;
mod manual;
mod patches;
mod probes;
mod settings;
mod sizes;
mod skips;
