//! The step invariants that follow a node's exchanges: those of rounds, pauses and acceptors.

use harness::{
    violation::Violation,
    world::{INVARIANT, host::Hosts},
};
use kv::core::types::NodeId;
use rustc_hash::FxHashMap;

use super::{acceptors::Votes, pauses::PausedWrites, ring_history::Rings, rounds::Rounds};
use crate::{system::Store, text::as_text::AsText as _};

/// The state of these invariants, by node.
#[derive(Default)]
pub(super) struct Exchanges(FxHashMap<NodeId, (Rounds, PausedWrites, Votes)>);

impl Exchanges {
    /// Begins a node's next incarnation.
    pub(super) fn started(&mut self, node: NodeId) {
        let (rounds, writes, _) = self.0.entry(node).or_default();
        rounds.restart();
        *writes = PausedWrites::default();
    }

    /// Checks the exchanges of a node since its last step.
    pub(super) fn check(
        &mut self,
        hosts: &Hosts<Store>,
        rings: &Rings,
        node: NodeId,
    ) -> Result<(), Violation> {
        let Some(running) = hosts.node(node.0) else { return Ok(()) };
        let (rounds, writes, votes) = self.0.entry(node).or_default();
        for exchange in running.node.ports().exchanges().drain(..) {
            if let Some((message, key)) = writes.check(node, &exchange) {
                return Err(Violation::new("P16", message).about(key.as_str()));
            }
            if let Some(problem) = votes.check(&exchange) {
                return Err(Violation::new(INVARIANT, format!("broken promise: {node} {problem}")));
            }
            if let Some(problem) = rounds.check(node, rings, exchange) {
                return Err(Violation::new(INVARIANT, format!("wrong round: {node} {problem}")));
            }
        }
        rounds.end_step();
        Ok(())
    }
}
