//! Commands that set up, run or inspect a node: `certs`, `config`, `serve`, `dev` and `check`.

pub(super) mod certs;
pub(super) mod check;
pub(super) mod config;
pub(super) mod dev;
mod dev_options;
mod dev_security;
mod dev_startup;
pub(super) mod serve;
