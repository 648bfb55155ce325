//! The step invariants that follow a node's exchanges: those of rounds, pauses and acceptors, and the protocol monitors.

use harness::{
    Violation,
    low_level::{invariant::StepContext, world::INVARIANT},
};
use kv::{
    core::{env::Entry, time::Micros, types::NodeId},
    node::Ports as _,
};
use rustc_hash::FxHashMap;

use super::{
    acceptors::Votes,
    monitors::{Monitors, Step, check_recovery},
    pauses::PausedWrites,
    ring_history::Rings,
    rounds::Rounds,
};
use crate::{system::Store, text::as_text::AsText as _};

/// The state of these invariants.
pub(super) struct Exchanges {
    nodes: FxHashMap<NodeId, (Rounds, PausedWrites, Votes)>,
    monitors: Monitors,
    gc_grace: Micros,
    write_lifetime: Micros,
}

fn broken(node: NodeId) -> impl Fn((&str, String)) -> Violation {
    move |(rule, detail)| Violation::new(INVARIANT, format!("{rule}: {node} {detail}"))
}

impl Exchanges {
    pub(super) fn new(config: &kv::node::config::NodeConfig) -> Self {
        Self {
            nodes: FxHashMap::default(),
            monitors: Monitors::default(),
            gc_grace: config.gc_grace,
            write_lifetime: Micros(2 * config.request_timeout.0 + config.max_clock_drift.0),
        }
    }

    /// Begins a node's next incarnation.
    pub(super) fn started(
        &mut self,
        scene: &StepContext<'_, Store>,
        node: NodeId,
    ) -> Result<(), Violation> {
        let (rounds, writes, _) = self.nodes.entry(node).or_default();
        rounds.restart();
        *writes = PausedWrites::default();
        let Some((running, entries)) = scene.hosts.node(node.0).zip(scene.hosts.entries(node.0, 0))
        else {
            return Ok(());
        };
        // The entries of the start itself are still among the exchanges.
        let recovered = entries.iter().rposition(|entry| matches!(entry, Entry::Opened(_)));
        self.monitors.started(node, &entries[..recovered.unwrap_or(0)]);
        check_recovery(&running.node, &entries).map_err(broken(node))
    }

    /// Checks the exchanges of a node since its last step.
    pub(super) fn check(
        &mut self,
        scene: &StepContext<'_, Store>,
        rings: &Rings,
        me: NodeId,
    ) -> Result<(), Violation> {
        let Some(running) = scene.hosts.node(me.0) else { return Ok(()) };
        let (rounds, writes, votes) = self.nodes.entry(me).or_default();
        let ports = running.node.ports();
        let now = ports.now();
        let Self { gc_grace, write_lifetime, .. } = *self;
        let broken = broken(me);
        self.monitors
            .synced(Step { me, now, gc_grace, write_lifetime, rings, rounds }, ports.durable().0)
            .map_err(&broken)?;
        rounds.has_purged = self.monitors.has_purged;
        for exchange in ports.exchanges().drain(..) {
            if let Some((message, key)) = writes.check(me, &exchange) {
                return Err(Violation::new("P16", message).about(key.as_str()));
            }
            if let Some(problem) = votes.check(&exchange) {
                return Err(broken(("broken promise", problem)));
            }
            self.monitors
                .check(Step { me, now, gc_grace, write_lifetime, rings, rounds }, &exchange)
                .map_err(&broken)?;
            if let Some(problem) = rounds.check(me, rings, exchange) {
                return Err(broken(("wrong round", problem)));
            }
        }
        rounds.end_step();
        Ok(())
    }
}
