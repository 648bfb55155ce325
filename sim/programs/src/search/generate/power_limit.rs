//! The limit on the nodes that may lose power in one run. The others are only killed.

use harness::policy::plans::Plan;
use sim_engine::{
    input::{
        fault::FaultKind,
        fault_table::FaultName,
        plan::{Meanwhile, PlannedFault, SiteEffect},
    },
    platform::topology::NodeId,
    util::random::Random,
};

/// Draws the nodes that may lose power, and spares all others.
pub(super) fn enforce(plan: &mut Plan, max_nodes: u32) {
    let mut random = Random::new(plan.seed, "power limit");
    let mut allowed = plan.cluster.layout().crashable_servers();
    while allowed.len() > max_nodes as usize {
        allowed.remove(random.random_range(0..allowed.len()));
    }

    plan.extension.cut_off_is_down = false;
    for PlannedFault { at_us, for_us, kind, .. } in std::mem::take(&mut plan.extension.faults) {
        let kinds = restrict(kind, &allowed).into_iter().flatten();
        plan.extension.faults.extend(kinds.map(|kind| PlannedFault::new(at_us, for_us, kind)));
    }
}

/// Returns the faults that take the place of one.
fn restrict(kind: FaultKind, allowed: &[NodeId]) -> [Option<FaultKind>; 2] {
    let (failing, spared): (Vec<_>, Vec<_>) =
        kind.nodes().into_iter().partition(|node| allowed.contains(node));
    let is_power_failure = |fault| {
        use FaultName::{Crash, CrashAll, CrashPoint, FileCrashPoint};
        matches!(fault, Crash | CrashAll | CrashPoint | FileCrashPoint)
    };

    match kind {
        FaultKind::Crash(_) => [
            (!failing.is_empty()).then_some(FaultKind::Crash(failing)),
            (!spared.is_empty()).then_some(FaultKind::Kill(spared)),
        ],
        FaultKind::AtSite(mut fault) if is_power_failure(fault.effect.into()) => {
            if failing.is_empty() {
                fault.effect = SiteEffect::Kill;
            } else {
                fault.effect = SiteEffect::PowerFailure;
                fault.nodes = failing;
            }
            [Some(FaultKind::AtSite(fault)), None]
        }
        FaultKind::AtSite(mut fault) if !spared.is_empty() => {
            for crash in fault.meanwhile.iter_mut().filter(|it| it.is_crash()) {
                *crash = Meanwhile::Kill;
            }
            [Some(FaultKind::AtSite(fault)), None]
        }
        // The others have no equivalent among kills.
        _ if is_power_failure(kind.fault_name()) && failing.is_empty() => [None, None],
        _ => [Some(kind), None],
    }
}
