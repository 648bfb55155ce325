//! The generators of plans, which turn a seed and a test's settings into the input of a run.
//!
//! `settings` generates the first run of a seed, and calls the others.

pub(crate) mod aimed_run;
pub(crate) mod faults;
pub(crate) mod role_plans;
pub(crate) mod settings;
pub(crate) mod steering;
mod storage_run;
