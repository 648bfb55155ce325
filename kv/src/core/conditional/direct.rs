//! The direct path: a slot's only replica runs a command in one step of its shard, without a round.

use super::{
    command::{Command, CommandRef},
    state::{Registers, client_of},
};
use crate::core::{
    env::{Env, Reply},
    record::Record,
    shard::Shard,
    time::Micros,
    types::{RequestId, Slot},
};

/// The outcome of a command on the direct path.
pub(crate) struct DirectOutcome {
    pub(crate) reply: Reply,
    /// The record that the command has written, if any.
    pub(crate) result: Option<Record>,
}

impl Registers {
    /// Returns whether this node is the only replica of a slot, and no command or result of that slot is outstanding.
    pub(crate) fn is_direct(&self, slot: Slot) -> bool {
        let is_settled = || match self.proposers.get(&slot) {
            Some(proposer) => proposer.is_at_rest(),
            None => !self.occupied.contains_key(&slot),
        };
        self.ring.has_conditional_writes()
            && self.ring.owners(slot).are_only(self.config.node)
            && !self.submissions.contains_key(&slot)
            && is_settled()
            && !self.client_turns.is_reserved(slot)
    }

    /// Records the outcome of a command that ran on the direct path.
    pub(crate) fn on_direct_reply(
        &mut self,
        (slot, id): (Slot, RequestId),
        (command, reply): (&Command, &Reply),
        now: Micros,
    ) {
        self.client_turns.on_reply(slot, client_of(id), command, reply, now);
    }

    /// Runs a command of a slot for which [`Registers::is_direct`] holds. Returns `None` if nothing was applied, and
    /// the command needs a round.
    #[inline(always)]
    pub(crate) fn run_direct(
        &self,
        shard: &mut Shard,
        slot: Slot,
        command: CommandRef<'_>,
        env: &mut impl Env,
    ) -> Option<DirectOutcome> {
        if shard.epoch() != self.ring.epoch() || shard.check_clock_for_expiry(env).is_err() {
            return None;
        }

        // This replica is the only majority, so its record is current. The read and the write happen in one step, and
        // nothing can come between them.
        let at = self.circumstances(env.now(), shard.lead(env), shard.horizon(slot));
        let current = shard.record_in(slot, command.key).map(|record| record.at(at.now));
        if current.as_ref().is_some_and(|record| !at.may_follow(record.version, at.now)) {
            return None;
        }
        if !command.admits(current.as_ref()) {
            return Some(DirectOutcome { reply: Reply::Found(current), result: None });
        }

        let next = at.version_after(current.as_ref());
        let (result, reply) = command.run(current, next, &at.limits);
        if let Some(result) = &result {
            shard.merge(slot, command.key, result, env);
        }
        Some(DirectOutcome { reply, result })
    }
}
