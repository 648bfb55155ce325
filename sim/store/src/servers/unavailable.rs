//! The full-server simulation in a build without `--cfg madsim`, where it cannot run. Every attempt fails with that reason.

use kv::core::quorum::Level;
use sim_engine::{
    Violation,
    low_level::{tally::CoverageAssertion, world::INVARIANT},
};

use crate::{scenario::Scenario, system::Verdict};

/// The error for anything that needs madsim's runtime.
pub const NEEDS_MADSIM: &str =
    "this needs a build with `--cfg madsim`: run it with `cargo sim`, and unset RUSTFLAGS";

/// Rejects every scenario.
///
/// # Errors
///
/// Always.
pub fn check_commands(_: &Scenario) -> anyhow::Result<()> {
    anyhow::bail!(NEEDS_MADSIM)
}

pub(crate) fn fit(scenario: Scenario) -> Scenario {
    scenario
}

pub(crate) fn run_here(_: &Scenario, _: bool) -> Verdict {
    Verdict { violation: Some(Violation::new(INVARIANT, NEEDS_MADSIM)), ..Verdict::default() }
}

pub(crate) fn gates(_: Option<Level>) -> Vec<CoverageAssertion> {
    Vec::new()
}

/// Returns no assertions.
pub fn capacity_gates() -> Vec<CoverageAssertion> {
    Vec::new()
}

pub use self::capacity_gates as zone_gates;
