//! The front end: protocols, the TOML file, recorded histories and the program `orrery-sim`.

mod advice;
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
mod exports;
mod history;
mod history_formats;
mod own_operations;
mod prefix_cache;
mod protocols;
mod races;
mod readers;
mod regressions;
mod search;
mod start_up;
mod stories;
mod workloads;
