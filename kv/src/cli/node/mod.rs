//! Commands that run or inspect a node: `serve`, `dev` and `check`.

pub(super) mod certs;
pub(super) mod check;
pub(super) mod dev;
mod security;
pub(super) mod serve;
