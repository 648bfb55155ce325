//! The front end: protocols, the TOML file, recorded histories and the program `orrery-sim`.

mod anomalies;
mod applications;
mod assertions;
mod browser;
mod check;
mod clusters;
pub(crate) mod command;
mod config;
mod costs;
mod cpython;
mod debugging;
mod examples;
mod exec;
mod history;
mod own_operations;
mod prefix_cache;
mod protocols;
mod regressions;
mod search;
mod start_up;
