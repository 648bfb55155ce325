//! P14 clock-causality, for a clock that is behind a journal's high-water mark: its node acknowledges no write, and no
//! other node trusts it.
//!
//! Both hold only while it is the only wrong clock and the cluster has other clocks to compare it with.
//!
//! The *high-water mark* is a time in the journal that is ahead of the node's timestamps. The *drift bound*
//! is the configured `max_clock_drift`.

use std::collections::BTreeMap;

use kv::core::{clock::HybridClock, env::Entry, time::Seconds, types::NodeId};
use sim_engine::{Violation, low_level::invariant::StepContext};

use super::ring_history::Rings;
use crate::{
    checklist::{OperationKind, Rule},
    coverage::Sometimes,
    exemptions::Exemption,
    system::{Done, Store, inspect},
};

/// A node has stopped trusting its own clock once it estimates its error at more than this many drift bounds.
const DISTRUST_DRIFTS: u64 = 3;

/// The clock high-water mark that each node recovered at its last start, in microseconds since the Unix epoch.
#[derive(Debug, Default)]
pub struct HighWaterMarks {
    by_node: BTreeMap<NodeId, u64>,
}

impl HighWaterMarks {
    /// Records the high-water mark in a starting node's journal.
    pub fn started(&mut self, node: NodeId, entries: &[Entry]) {
        let mark = |entry: &Entry| match entry {
            Entry::ClockFloor(mark) => Some(mark.micros()),
            _ => None,
        };
        self.by_node.insert(node, entries.iter().filter_map(mark).max().unwrap_or(0));
    }

    /// Returns how far a clock reading is behind a node's journal, if the errors of correct clocks cannot explain the
    /// gap.
    fn lag(&self, context: &StepContext<'_, Store>, node: NodeId, wall_us: u64) -> Option<Seconds> {
        let drift = context.setup.config.max_clock_drift.0;
        // Without a drift bound, no clock is wrong.
        if drift == 0 {
            return None;
        }

        // Even a correct clock lags: the mark is set a step ahead of timestamps that may come from a faster clock.
        let mark_us = self.by_node.get(&node)?;
        let lag = mark_us.checked_sub(wall_us)?;
        let max_correct_lag = 4 * drift + 2 * HybridClock::FLOOR_STEP.0;
        (lag > max_correct_lag).then_some(Seconds(lag))
    }

    /// Checks the coordinator's clock for an acknowledged write.
    pub fn check_write(
        &self,
        context: &StepContext<'_, Store>,
        rings: &Rings,
        op: &Done,
    ) -> Result<(), Violation> {
        Rule::ClockBehindJournal.checked(OperationKind::of(&op.action));
        let node = NodeId(op.node);

        // A clock that jumped since the request may have been correct when the version was issued.
        let has_jumped = context.hosts.wall_us(op.node, op.invoked_us).is_none();
        if has_jumped {
            Exemption::ClockJustJumped.take();
            return Ok(());
        }

        let Some(wall_us) = context.hosts.wall_us(op.node, context.at_us) else { return Ok(()) };
        let Some(lag) = self.lag(context, node, wall_us) else { return Ok(()) };
        if !rings.always_had_peers() || !is_only_wrong_clock(context, node) {
            return Ok(());
        }

        let message = format!(
            "clock behind journal: {node} acknowledged a write with its clock {lag} behind"
        );
        Err(Violation::new("P14", message).about(op.action.key()))
    }

    /// Checks that a node does not distrust its own clock after measuring a peer's clock that is behind its journal.
    /// `ahead_us` is how far the peer's clock was ahead of the node's.
    pub fn check_measurement(
        &self,
        context: &mut StepContext<'_, Store>,
        node: NodeId,
        peer: NodeId,
        ahead_us: i64,
    ) -> Result<(), Violation> {
        let Some(own_us) = context.hosts.wall_us(node.0, context.at_us) else { return Ok(()) };
        let peer_us = own_us.saturating_add_signed(ahead_us);
        let Some(lag) = self.lag(context, node, peer_us) else { return Ok(()) };
        if !is_only_wrong_clock(context, peer) {
            return Ok(());
        }

        // All shards have the same estimates, so the first stands for the node.
        let estimates = inspect(context.hosts, node, |node| {
            node.inspect(0, |shard| (shard.clocks().offsets().len(), shard.clocks().ahead_us()))
        });
        let Some((measured_peers, own_ahead_us)) = estimates else { return Ok(()) };

        // With one measured peer, only the journal shows which clock is wrong.
        if measured_peers == 1 {
            context.tally.sometimes(Sometimes::JournalBrokeClockTie);
        }

        let max_trusted_error_us = DISTRUST_DRIFTS * context.setup.config.max_clock_drift.0;
        if own_ahead_us.unsigned_abs() <= max_trusted_error_us {
            return Ok(());
        }
        let message = format!(
            "wrong clock trusted: {node} prefers {peer}'s clock to its own, although that is {lag} behind {node}'s journal"
        );
        Err(Violation::new("P14", message))
    }
}

/// Returns whether no other node's clock has ever jumped.
fn is_only_wrong_clock(context: &StepContext<'_, Store>, node: NodeId) -> bool {
    // A clock has a reading for time zero only if it has not jumped since.
    let mut others = context.hosts.nodes().filter(|other| *other != node.0);
    let is_only_one = others.all(|other| context.hosts.wall_us(other, 0).is_some());
    if !is_only_one {
        Exemption::SeveralWrongClocks.take();
    }
    is_only_one
}
