//! The verdict on a run of nodes.
//!
//! `observer` checks each step, `auditor` the healed cluster, and `properties` the finished run. `failure` reports a violation.

pub(crate) mod auditor;
pub(crate) mod check_input;
pub mod drift;
pub(crate) mod escapes;
pub(crate) mod explanations;
pub(crate) mod failure;
mod file_export;
pub(crate) mod futility;
mod narrator;
pub(crate) mod observer;
pub(crate) mod omissions;
pub mod outcomes;
pub(crate) mod properties;
pub(crate) mod requests;
pub(crate) mod role_faults;
pub(crate) mod stats;
