//! Commands that set up, run or inspect a node: `certs`, `serve`, `dev` and `check`.

pub(super) mod certs;
pub(super) mod check;
pub(super) mod dev;
mod dev_security;
mod security;
pub(super) mod serve;
