//! The parts of a plan that follow from the roles of a test: their sizes, the faults of clients, and the time to start up.

use std::collections::BTreeSet;

use sim_engine::{
    explore::swarm::pick,
    input::{
        fault::{Fault, FaultKind},
        network::Link,
        plan::{AimScope, Aiming},
    },
    platform::topology::RoleSize,
    util::random::Random,
};

use crate::node::{
    checks::Checks,
    layout::Layout,
    membership::Membership,
    role::Purpose,
    scenario::{Plan, Scenario},
};

/// The share of the runs in which the test's own clients have faults, and the maximum number of those.
const CLIENT_FAULT_SHARE: f64 = 0.5;
const MAX_CLIENT_FAULTS: u32 = 4;

/// Draws the size of each role, or none for a cluster that has only the default role.
pub(super) fn draw_sizes(seed: u64, checks: &Checks) -> Vec<RoleSize> {
    if checks.is_plain() {
        return Vec::new();
    }
    let mut random = Random::new(seed, "roles");
    checks.roles.iter().map(|role| role.size(random.random_range(role.sizes.clone()))).collect()
}

/// Adds the administrative steps, and moves the operations to the test's own clients, if it has any.
pub(super) fn add_roles(scenario: &mut Scenario) {
    let Scenario { seed, cluster, operations, changes, heal_at_ms, .. } = scenario;
    let layout = cluster.layout();
    let random = |purpose| Random::new(*seed, purpose);

    let custom: Vec<_> = cluster.checks.admin_steps.iter().map(|(name, _)| *name).collect();
    let membership = Membership::new(layout.roles, &layout.topology, true);
    *changes = membership.generate(&custom, *heal_at_ms, &mut random("administrative steps"));

    let clients = layout.hosts_for(Purpose::Client);
    let entry_hosts = layout.entry_hosts();
    let mut targets = random("targets");
    for operation in operations {
        operation.node = if clients.is_empty() {
            targets.random_range(entry_hosts.clone())
        } else {
            clients.start + operation.client
        };
    }
}

/// Adds the faults of the test's own clients, if it has any.
pub(super) fn add_client_faults(scenario: &mut Scenario) {
    let Scenario { seed, cluster, faults, heal_at_ms, .. } = scenario;
    let layout = cluster.layout();
    let clients = layout.hosts_for(Purpose::Client);
    if clients.is_empty() {
        return;
    }
    let random = &mut Random::new(*seed, "client faults");

    // A deposed leader does harm only if some clients still reach it.
    for fault in faults.iter_mut() {
        if let FaultKind::Partition(side) | FaultKind::Flapping(side, _) = &mut fault.kind {
            side.extend(clients.clone().filter(|_| random.random_bool(0.5)));
        }
    }

    if !random.random_bool(CLIENT_FAULT_SHARE) {
        return;
    }
    for _ in 0..random.random_range(1..=MAX_CLIENT_FAULTS) {
        let client = random.random_range(clients.clone());
        let servers: Vec<u32> = layout.hosts_for(Purpose::Server).collect();
        let kinds = [
            FaultKind::Crash(vec![client]),
            FaultKind::Pause(client),
            FaultKind::Partition(vec![client]),
            // Its requests arrive, and the responses do not.
            FaultKind::OneWay(servers, vec![client]),
        ];

        let kind = pick(&kinds, random);
        let at_ms = random.random_range(0..*heal_at_ms);
        faults.push(Fault { at_ms, for_ms: random.random_range(10..=*heal_at_ms / 4), kind });
    }
}

/// Chooses the nodes that stay down or cut off after healing, within the number that each role tolerates.
pub(super) fn cut_off_nodes(layout: &Layout<'_>, random: &mut Random) -> Vec<u32> {
    let mut cut_off = Vec::new();
    for (index, role) in layout.roles.iter().enumerate().filter(|(_, role)| role.tolerated > 0) {
        let mut nodes: Vec<u32> = layout.topology.initial(index).collect();
        // The largest number is the hardest case, so it gets more than half of the runs.
        let count = random.random_range(1..=2 * role.tolerated).min(role.tolerated);
        while nodes.len() > count as usize {
            nodes.remove(random.random_range(0..nodes.len()));
        }
        cut_off.extend(nodes);
    }
    cut_off
}

/// Removes from a plan what its roles do not permit. Every plan passes through this, whether it comes from a seed, the
/// shrinker, a fuzzer or a file.
pub(crate) fn fit_to_roles(plan: &mut Plan) {
    if plan.cluster.roles.is_empty() {
        return;
    }
    let Plan { scenario, extension, .. } = plan;
    let Scenario { cluster, operations, faults, cut_off, .. } = scenario;
    let layout = cluster.layout();

    for operation in operations {
        operation.node = layout.route(operation.node);
    }

    let restrict = |fault: Fault| Some(Fault { kind: layout.restrict(fault.kind)?, ..fault });
    *faults = faults.drain(..).filter_map(restrict).collect();
    extension.faults.retain_mut(|fault| {
        layout.restrict(fault.kind.clone()).map(|kind| fault.kind = kind).is_some()
    });
    extension.cut_off_is_down &=
        cut_off.iter().all(|node| layout.role_of(*node).is_some_and(|role| !role.is_reliable));

    let clients = layout.hosts_for(Purpose::Client);
    if !clients.is_empty() {
        extension.pipeline_after_us = None;
    }
    let group = layout.topology.initial(layout.main_role());
    extension.aimed.scope =
        extension.aimed.is_active().then(|| AimScope { servers: layout.servers(), group, clients });

    // The assertions of a script assume that it causes every fault.
    if !layout.hosts_for(Purpose::Script).is_empty() {
        remove_faults(plan);
    }
}

/// Delays the load, the faults and the administrative steps of a plan.
pub(super) fn add_warm_up(plan: &mut Plan, delay_ms: u64) {
    if delay_ms == 0 {
        return;
    }
    let delay_us = delay_ms * 1_000;

    let is_paced = plan.extension.paced;
    let mut started = BTreeSet::new();
    for operation in
        plan.operations.iter_mut().filter(|operation| started.insert(operation.client) || is_paced)
    {
        operation.after_us += delay_us;
    }
    for fault in &mut plan.faults {
        fault.at_ms += delay_ms;
    }
    for fault in &mut plan.extension.faults {
        fault.at_us += delay_us;
    }
    for change in &mut plan.changes {
        change.at_ms += delay_ms;
    }

    plan.heal_at_ms += delay_ms;
    plan.cluster.warm_up_ms = delay_ms;
    plan.extension.aimed.from_us = delay_us;
}

/// Removes all faults and administrative steps from a plan.
pub(super) fn remove_faults(plan: &mut Plan) {
    plan.faults.clear();
    plan.changes.clear();
    plan.cut_off.clear();
    plan.extension.faults.clear();
    plan.extension.fates.clear();
    plan.extension.aimed = Aiming::default();
    plan.network.links.clear();
    plan.network.usual =
        Link { latency_us: plan.network.usual.latency_us, loss: 0, duplicate: 0, reorder: 0 };
    plan.cluster.draws_fault_points = false;
}
