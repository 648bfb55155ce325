//! The test runners and the package managers of Node.js.
//!
//! Each runner has a plug-in beside its file. They share `events.cjs`, so a test has the name `FILE > SUITE > TITLE` in all.

pub(super) mod builtin;
mod common;
pub(super) mod jest;
pub(super) mod manager;
pub(super) mod mocha;
pub(super) mod package;
mod script;
mod steps;
pub(super) mod vitest;
