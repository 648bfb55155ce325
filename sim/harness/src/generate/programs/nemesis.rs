//! The source of a run's faults, with the choices that hold for the entire run.

use std::ops::Range;

use super::shape::Shape;
use crate::{
    explore::swarm::pick,
    generate::{settings::Settings, steering::Outage},
    input::{
        fault::FaultKind,
        fault_table::FaultType,
        plan::{PlannedFault, PlannedKind},
    },
    node::layout::Layout,
    platform::topology::NodeId,
    util::random::Random,
};

/// The downtime of a restart, in microseconds.
pub(super) const RESTART_US: Range<u64> = 1_000..50_000;

pub(super) struct Nemesis<'a> {
    pub(super) settings: &'a Settings,
    pub(super) layout: &'a Layout<'a>,
    pub(super) shape: &'a Shape,
    pub(super) random: Random,
    /// The nodes of each role under test.
    pub(super) roles: Vec<Vec<NodeId>>,
    pub(super) crashable_servers: Vec<NodeId>,
    pub(super) faults: Vec<PlannedFault>,
}

impl<'a> Nemesis<'a> {
    pub(super) fn new(
        settings: &'a Settings,
        layout: &'a Layout<'a>,
        shape: &'a Shape,
        random: Random,
    ) -> Self {
        let roles = layout.tested_roles();
        let crashable_servers = layout.crashable_servers();
        Self { settings, layout, shape, random, roles, crashable_servers, faults: Vec::new() }
    }

    pub(super) fn add(&mut self, at_us: u64, for_us: u64, kind: impl Into<PlannedKind>) {
        self.faults.push(PlannedFault::new(at_us, for_us, kind));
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
    pub(super) fn draw_fault<T: Copy + Into<FaultType>>(
        &mut self,
        choices: &[T],
        node: NodeId,
    ) -> Option<T> {
        let mut lots = Vec::new();
        for &choice in choices {
            let fault = choice.into();
            let applies = match fault {
                FaultType::Crash => self.crashable_servers.contains(&node),
                FaultType::CrashAll => {
                    // For a lone server it is an ordinary crash.
                    let is_distinct = self.crashable_servers.len() > 1;
                    self.layout.may_crash(node)
                        && (is_distinct || self.settings.allows(FaultType::Crash))
                }
                FaultType::ProcessCrash | FaultType::GracefulStop => self.layout.may_crash(node),
                FaultType::Partition => self.layout.topology.role_of(2).is_some(),
                _ => true,
            };
            if applies && self.settings.allows(fault) {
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
        match outage {
            Outage::PowerFailure => self.add(at_us, for_us, FaultKind::Crash(nodes)),
            Outage::Kill => self.add(at_us, for_us, PlannedKind::Kill(nodes)),
            Outage::Partition => {
                // A deposed leader does harm only if some clients still reach it.
                let mut clients = self.layout.clients();
                clients.retain(|client| !nodes.contains(client) && self.random.random_bool(0.3));
                nodes.extend(clients);
                self.add(at_us, for_us, FaultKind::Partition(nodes));
            }
            Outage::GracefulStop => {
                for node in nodes {
                    self.add(at_us, 0, PlannedKind::GracefulStop(node));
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
