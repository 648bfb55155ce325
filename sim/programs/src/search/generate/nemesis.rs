//! The source of a run's faults, with the choices that hold for the entire run.

use std::ops::Range;

use harness::policy::plans::{AdminStep, Layout, Outage};
use sim_engine::{
    explore::swarm::pick,
    input::{
        fault::FaultKind, fault_table::FaultName, plan::PlannedFault,
        scenario::ScheduledAdminOperation,
    },
    platform::topology::NodeId,
    util::{random::Random, sort},
};

use super::{draws::shuffle, settings::ProgramSettings, shape::Shape, style::Style};

/// The downtime of a restart, in microseconds.
pub(super) const RESTART_US: Range<u64> = 1_000..50_000;

pub(super) struct Nemesis<'a> {
    pub(super) settings: &'a ProgramSettings,
    pub(super) layout: &'a Layout<'a>,
    pub(super) style: &'a Style,
    pub(super) shape: &'a Shape,
    pub(super) random: Random,
    /// The source of the times within wakes. The other choices of a run do not depend on how long those are.
    pub(super) wake_random: Random,
    /// The nodes of each role under test.
    pub(super) roles: Vec<Vec<NodeId>>,
    pub(super) crashable_servers: Vec<NodeId>,
    pub(super) faults: Vec<PlannedFault>,
    /// The starts of the actions whose sites it aims at.
    pub(super) actions: Vec<ScheduledAdminOperation<AdminStep>>,
}

/// Returns whether a node may get a type of fault.
pub(super) fn applies(
    fault: FaultName,
    node: NodeId,
    settings: &ProgramSettings,
    layout: &Layout<'_>,
) -> bool {
    let is_possible = match fault {
        FaultName::Crash => layout.crashable_servers().contains(&node),
        FaultName::CrashAll => {
            // For a lone server it is an ordinary crash.
            let is_distinct = layout.crashable_servers().len() > 1;
            layout.may_crash(node) && (is_distinct || settings.allows(FaultName::Crash))
        }
        FaultName::ProcessCrash | FaultName::GracefulStop => layout.may_crash(node),
        FaultName::Pause | FaultName::ThreadStall => layout.may_pause(node),
        FaultName::Partition => layout.topology.role_of(2).is_some(),
        _ => true,
    };
    is_possible && settings.allows(fault)
}

/// Draws two nodes that may lose their connections while they wait for a third. They are of other roles, if there are enough.
pub(super) fn draw_bystanders(
    delayed: NodeId,
    settings: &ProgramSettings,
    layout: &Layout<'_>,
    random: &mut Random,
) -> Option<(NodeId, NodeId)> {
    let mut nodes = [layout.tested_roles().concat(), layout.clients()].concat();
    if nodes.len() < 2 || !settings.allows(FaultName::StreamReset) {
        return None;
    }

    let role_of = |node| layout.topology.role_of(node);
    shuffle(&mut nodes, random);
    sort::by_key(&mut nodes, |&node| (role_of(node) == role_of(delayed), node == delayed));
    Some((nodes[0], nodes[1]))
}

impl<'a> Nemesis<'a> {
    pub(super) fn new(
        settings: &'a ProgramSettings,
        layout: &'a Layout<'a>,
        style: &'a Style,
        shape: &'a Shape,
        seed: u64,
    ) -> Self {
        let roles = layout.tested_roles();
        let crashable_servers = layout.crashable_servers();
        Self {
            settings,
            layout,
            style,
            shape,
            random: Random::new(seed, "nemesis"),
            wake_random: Random::new(seed, "times in wakes"),
            roles,
            crashable_servers,
            faults: Vec::new(),
            actions: Vec::new(),
        }
    }

    pub(super) fn add(&mut self, at_us: u64, for_us: u64, kind: FaultKind) {
        self.faults.push(PlannedFault::new(at_us, for_us, kind));
    }

    /// Starts an action on the first full millisecond from a time on.
    pub(super) fn start_action(&mut self, name: &str, node: NodeId, at_us: u64) {
        let kind = AdminStep::Task(name.into(), node);
        self.actions.push(ScheduledAdminOperation { at_ms: at_us.div_ceil(1_000), kind });
    }

    /// Draws a server. Each role gets the same share, so that a lone primary is hit as often as its many helpers together.
    pub(super) fn draw_server(&mut self) -> NodeId {
        pick(&pick(&self.roles, &mut self.random), &mut self.random)
    }

    /// Draws the length of an outage that would otherwise last `default_us`.
    pub(super) fn draw_length(&mut self, default_us: u64) -> u64 {
        self.settings
            .steering
            .outage_ms
            .clone()
            .map_or(default_us, |lengths| 1_000 * self.random.random_range(lengths))
    }

    /// Draws one of some faults that a node may get, by their weights.
    pub(super) fn draw_fault<T: Copy + Into<FaultName>>(
        &mut self,
        choices: &[T],
        node: NodeId,
    ) -> Option<T> {
        let mut lots = Vec::new();
        for &choice in choices {
            let fault = choice.into();
            if applies(fault, node, self.settings, self.layout) {
                let weight = self.settings.steering.weight(fault);
                lots.extend(std::iter::repeat_n(choice, weight as usize));
            }
        }
        (!lots.is_empty()).then(|| pick(&lots, &mut self.random))
    }

    /// Takes nodes out of service in one of the ways that [`draw_fault`](Self::draw_fault) has allowed.
    pub(super) fn add_outage(
        &mut self,
        outage: Outage,
        mut nodes: Vec<NodeId>,
        at_us: u64,
        for_us: u64,
    ) {
        if outage == Outage::Partition {
            // A deposed leader does harm only if some clients still reach it.
            let mut clients = self.layout.clients();
            clients.retain(|client| !nodes.contains(client) && self.random.random_bool(0.3));
            nodes.extend(clients);
        }
        self.take_out(outage, nodes, at_us, for_us);
    }

    /// Like [`add_outage`](Self::add_outage), but no client joins them in a partition.
    pub(super) fn take_out(&mut self, outage: Outage, nodes: Vec<NodeId>, at_us: u64, for_us: u64) {
        match outage {
            Outage::PowerFailure => self.add(at_us, for_us, FaultKind::Crash(nodes)),
            Outage::Kill => self.add(at_us, for_us, FaultKind::Kill(nodes)),
            Outage::Partition => self.add(at_us, for_us, FaultKind::Partition(nodes)),
            Outage::GracefulStop => {
                for node in nodes {
                    self.add(at_us, 0, FaultKind::GracefulStop(node));
                }
            }
            Outage::Pause => {
                for node in nodes {
                    self.add(at_us, for_us, FaultKind::Pause(node));
                }
            }
        }
    }
}
