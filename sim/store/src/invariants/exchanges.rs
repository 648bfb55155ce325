//! The step invariants that follow a node's exchanges: those of rounds, pauses and acceptors, and the protocol monitors.
//!
//! An *exchange* is a request, response or decision of a node. A *step* is its handling of one input, and an
//! *incarnation* is its life from one start to the next.

use kv::{
    core::{env::Entry, time::Timestamp, types::NodeId},
    node::Ports as _,
};
use rustc_hash::FxHashMap;
use sim_engine::{
    Violation,
    low_level::{invariant::StepContext, world::INVARIANT},
};

use super::{
    acceptors::Votes,
    monitors::{BrokenRule, Monitors, Step, check_recovery},
    pauses::PausedWrites,
    ring_history::Rings,
    rounds::Rounds,
};
use crate::system::Store;

/// The invariants that follow a single node.
#[derive(Default)]
struct NodeChecks {
    rounds: Rounds,
    writes: PausedWrites,
    votes: Votes,
}

/// The state of these invariants.
#[derive(Default)]
pub(super) struct Exchanges {
    nodes: FxHashMap<NodeId, NodeChecks>,
    monitors: Monitors,
}

/// Returns a function that turns a rule that `node` broke into a violation.
fn broken(node: NodeId) -> impl Fn(BrokenRule) -> Violation {
    move |BrokenRule { rule, detail }| Violation::new(INVARIANT, format!("{rule}: {node} {detail}"))
}

impl Exchanges {
    /// Begins a node's next incarnation.
    pub(super) fn started(
        &mut self,
        context: &StepContext<'_, Store>,
        node: NodeId,
    ) -> Result<(), Violation> {
        // The votes stay, because they bind every later incarnation.
        let NodeChecks { rounds, writes, votes: _ } = self.nodes.entry(node).or_default();
        rounds.restart();
        *writes = PausedWrites::default();

        let Some(running) = context.hosts.node(node.0) else { return Ok(()) };
        let Some(entries) = context.hosts.entries(node.0, 0) else { return Ok(()) };

        // The monitors get only the entries before this start's `Opened`. They will see the others as exchanges.
        let this_start = entries.iter().rposition(|entry| matches!(entry, Entry::Opened(_)));
        let recovered = &entries[..this_start.unwrap_or(0)];
        self.monitors.started(node, recovered);
        check_recovery(&running.node, &entries).map_err(broken(node))
    }

    /// Checks the exchanges of a node since its last step.
    pub(super) fn check(
        &mut self,
        context: &StepContext<'_, Store>,
        rings: &Rings,
        me: NodeId,
        latest_time: Timestamp,
    ) -> Result<(), Violation> {
        let Some(running) = context.hosts.node(me.0) else { return Ok(()) };
        let NodeChecks { rounds, writes, votes } = self.nodes.entry(me).or_default();
        let ports = running.node.ports();
        let now = ports.now();
        let at_us = context.at_us;
        let config = &context.setup.config;
        let to_violation = broken(me);

        // The monitors first learn how much of the journal is durable by now.
        let step = Step { me, now, latest_time, at_us, config, rings, rounds };
        self.monitors.synced(step, ports.durable().0).map_err(&to_violation)?;
        rounds.has_purged = self.monitors.has_purged;

        for exchange in ports.exchanges().drain(..) {
            writes.check(me, &exchange)?;
            if let Some(detail) = votes.check(&exchange) {
                return Err(to_violation(BrokenRule { rule: "broken promise", detail }));
            }

            // The monitors see the rounds as they were before this exchange.
            let step = Step { me, now, latest_time, at_us, config, rings, rounds };
            self.monitors.check(step, &exchange).map_err(&to_violation)?;
            if let Some(detail) = rounds.check(me, rings, exchange) {
                return Err(to_violation(BrokenRule { rule: "wrong round", detail }));
            }
        }

        rounds.end_step();
        Ok(())
    }
}
