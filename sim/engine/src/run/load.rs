//! The start of a run, and of its first phase: the load.

use super::{Phase, Run};
use crate::{
    check::violation::Violation,
    input::fault::FaultKind,
    run::{operator::Operator as _, property::HasProperties},
    world::{MISUSE, Wake},
};

impl<S: HasProperties> Run<'_, S> {
    /// Starts the nodes, and queues the wake-ups from which the rest of the run follows.
    pub(super) fn begin(&mut self) {
        self.enter(Phase::Load, "load");
        if let Some(message) = self.missing_node() {
            return self.fail(Violation::new(MISUSE, message));
        }

        // A script invokes the operations in place of the clients. It begins before the nodes start, so that it also
        // controls their first messages and timers.
        if !self.scenario.script.is_empty() {
            self.world.begin_script();
            self.clients.clear();
            self.world.wake(1, Wake::Script(0));
        }

        self.begin_initial_faults();
        for node in self.world.hosts.nodes() {
            self.world.start(node);
        }

        // A node may exit in its start, or reach a crash point there.
        self.handle_exits();

        self.world.stale = self.scenario.stale;

        // A client needs only its first wake-up, because the end of each operation schedules the next.
        for client in 0..self.clients.len() {
            self.schedule(client);
        }
        for (index, fault) in self.scenario.faults.iter().enumerate() {
            self.world.wake(fault.at_ms * 1_000, Wake::FaultBegins(index));
        }
        if let Some(at) = self.operator.first_look() {
            self.world.wake(at, Wake::Operator);
        }

        // This wake-up ends the load.
        if !self.control.heals_on_demand {
            self.world.wake(self.scenario.heal_at_ms * 1_000, Wake::Phase);
        }
    }

    /// Describes a node that the scenario needs and does not have, if there is one.
    fn missing_node(&self) -> Option<String> {
        if self.world.hosts.nodes().next().is_none() {
            return Some("the scenario has no nodes".into());
        }
        if !self.world.has_fixed_nodes {
            return None;
        }

        let operations = self.scenario.operations.iter().map(|operation| operation.node);
        let basic = self.faults.iter().map(|fault| &fault.kind);
        let planned = self.agenda.iter().map(|(fault, _)| &fault.kind);
        let mut named = operations.chain(basic.chain(planned).flat_map(FaultKind::nodes));

        let node = named.find(|node| self.world.hosts.get(*node).is_none())?;
        Some(format!("the scenario refers to n{node}, which does not exist"))
    }
}
