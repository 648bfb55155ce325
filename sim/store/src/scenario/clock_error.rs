//! An error that all clocks share, and the time that the members need after its correction.

use kv::core::time::Micros;
use sim_engine::low_level::fault::{Fault, FaultKind};

use super::Scenario;

/// The time after a correction in which a member that has missed the error may still be down.
pub(crate) const RETURN_MS: u64 = 300;

/// Returns the time in which every member learns the others' hybrid time: a round of probes, and a round to relay it.
pub(crate) fn exchange_ms(probe_every_us: u64) -> u64 {
    2 * probe_every_us / 1_000 + 500
}

/// Returns one of the jumps, if the clocks of all initial members are set ahead together once, and no other clock jumps.
/// The guarantees apply to such an error only with a drift bound.
pub(crate) fn common_clock_error(scenario: &Scenario) -> Option<&Fault> {
    let Scenario { cluster, faults, .. } = scenario;
    let jumps: Vec<&Fault> =
        faults.iter().filter(|fault| matches!(fault.kind, FaultKind::ClockJump(..))).collect();
    let first = *jumps.first()?;
    let FaultKind::ClockJump(_, by_us) = first.kind else { return None };

    let jump_of = |node| Fault { kind: FaultKind::ClockJump(node, by_us), ..first.clone() };
    let is_common = jumps.len() == cluster.nodes as usize
        && (1..=cluster.nodes).all(|node| jumps.contains(&&jump_of(node)));
    (is_common && by_us > 0 && cluster.config.max_clock_drift > Micros(0)).then_some(first)
}
