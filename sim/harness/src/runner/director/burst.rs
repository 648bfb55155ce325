//! The concurrent requests that a healed cluster must answer.
//!
//! A pool hands one request after another to the same healthy connection. Only concurrent requests reach those that are stuck.

use std::ops::Range;

use sim_engine::{
    check::violation::Violation,
    record::history::{AUDITOR, Outcome},
    run::{LIVENESS, clients::NO_ANSWER},
    util::text::length,
};

use super::{Director, NodeRun};
use crate::node::scenario::Call;

/// The number of bursts in a row that must each lose a request. A late failover may lose one.
const ATTEMPTS: u32 = 2;

#[derive(Default)]
pub(super) struct Burst {
    /// The operations of the latest attempt, as indices into the history.
    operations: Range<usize>,
    attempts: u32,
}

impl Director<'_> {
    /// Takes the next step of the burst, and returns whether it is over. Any reply counts, because a system may shed load.
    pub(super) fn continue_burst(
        &self,
        burst: &mut Burst,
        run: &mut NodeRun<'_>,
    ) -> Result<bool, Violation> {
        let limit_us = self.checks.time_limit_us();
        loop {
            let sent = &run.history()[burst.operations.clone()];
            if sent.iter().any(|operation| operation.returned.is_none()) {
                return Ok(false);
            }

            let is_lost = |index: &usize| {
                matches!(run.history()[*index].outcome, Outcome::Unknown(NO_ANSWER))
            };
            let lost: Vec<_> = burst.operations.clone().filter(is_lost).collect();
            match burst.attempts {
                1.. if lost.is_empty() => return Ok(true),
                ATTEMPTS => {
                    let operation = &run.history()[lost[0]];
                    let message = format!(
                        "after healing, n{} serves one request at a time, but has not answered {} of {} concurrent ones within {}, \
                         such as {:?}. Look for a pool with a stuck connection, or raise `liveness`",
                        operation.node,
                        lost.len(),
                        sent.len(),
                        length(limit_us),
                        operation.action,
                    );
                    return Err(Violation::new(LIVENESS, message).shown_by("", &lost));
                }
                _ => {}
            }

            // A server that takes one connection at a time accepts the next only when its client has left.
            burst.attempts += 1;
            self.shared.link.closes_connections.set(burst.attempts == ATTEMPTS);
            burst.operations = run.invoke_burst(self.burst_requests(run), limit_us);
        }
    }

    /// Returns copies of the final reads, for the last node that has served one.
    fn burst_requests(&self, run: &NodeRun<'_>) -> Vec<(u32, Call)> {
        let reads = (self.checks.spec().final_reads)();
        let served = run.history().iter().rev().filter(|operation| {
            operation.client == AUDITOR
                && operation.outcome.answer().is_some()
                && reads.contains(&operation.action.0)
        });

        let node = served.clone().next().map(|operation| operation.node);
        let requests = served
            .filter(|operation| Some(operation.node) == node)
            .map(|operation| (operation.node, operation.action.clone()));
        requests.cycle().take(self.plan.cluster.final_burst as usize).collect()
    }
}
