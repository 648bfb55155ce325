//! Commands that run or inspect a node: `serve`, `dev` and `check`.

pub(super) mod check;
pub(super) mod dev;
pub(super) mod serve;
