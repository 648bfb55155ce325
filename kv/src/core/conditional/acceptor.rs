//! The acceptor role: promises ballots and accepts rounds, and has its idle registers emptied.

use std::sync::Arc;

use super::{
    contents::{BATCH_LIFETIME, Batch},
    env::RegisterEnv,
    message::{Ballot, Proposal, Register, RegisterBody},
    state::{Registers, content_bytes, elapsed, max_message_bytes},
};
use crate::core::{
    env::Counter,
    time::{Micros, Timestamp},
    types::{NodeId, Slot},
};

/// Maximum number of registers whose emptying one tick requests.
const MAX_EMPTIED_PER_TICK: usize = 64;

impl Registers {
    /// Handles a `Prepare`: promises to refuse all lower ballots, and reports the last accepted round.
    pub(super) fn on_prepare(
        &mut self,
        from: NodeId,
        slot: Slot,
        ballot: Ballot,
        env: &mut impl RegisterEnv,
    ) {
        let Some(mut register) = self.admit(from, slot, ballot, env) else { return };

        // That round may have been chosen, so the proposer must build on it. The promise leaves only once the register
        // is durable, or a restart could break it.
        register.promised = Some(ballot);
        let accepted = register.accepted.clone();
        self.store(slot, register, env);
        self.send(from, RegisterBody::Promise(slot, ballot, accepted), env);
    }

    /// Handles an `Accept`: votes for the round, unless a higher ballot is promised.
    pub(super) fn on_accept(
        &mut self,
        from: NodeId,
        slot: Slot,
        proposal: Proposal,
        env: &mut impl RegisterEnv,
    ) {
        let (round, _) = proposal;
        let Some(register) = self.admit(from, slot, round.ballot, env) else { return };

        // A late message of an earlier round under the same ballot must not replace the later round, which may have
        // been chosen.
        if register.accepted.is_some_and(|(accepted, _)| accepted > round) {
            return;
        }

        // A vote implies the promise, which this acceptor may never have been sent. The vote too leaves only once it is
        // durable.
        self.store(slot, Register { promised: Some(round.ballot), accepted: Some(proposal) }, env);
        self.send(from, RegisterBody::Accepted(slot, round), env);
    }

    /// Returns a copy of a slot's register, or refuses the ballot if a higher one is promised.
    fn admit(
        &self,
        from: NodeId,
        slot: Slot,
        ballot: Ballot,
        env: &mut impl RegisterEnv,
    ) -> Option<Register> {
        let register = self.registers.get(&slot).cloned().unwrap_or_default();
        let Some(higher) = register.promised.filter(|promised| *promised > ballot) else {
            return Some(register);
        };

        // The refusal names the higher ballot, so that the proposer's next one can exceed it.
        env.count_register_event(Counter::RegisterBallotRefused, 1);
        self.send(from, RegisterBody::Refused(slot, higher), env);
        None
    }

    /// Replaces a slot's register, and journals it if it has changed.
    pub(super) fn store(&mut self, slot: Slot, register: Register, env: &mut impl RegisterEnv) {
        let before = self.registers.get(&slot);
        if before == Some(&register) {
            return;
        }
        self.content_bytes -= before.map_or(0, content_bytes);
        self.content_bytes += content_bytes(&register);

        env.persist_register(slot, Some(&register));
        if let Some(contents) = register.contents() {
            self.observe_contents(contents, env);
        }
        // The tick empties the registers that stay occupied for too long.
        if register.contents().is_some_and(|contents| !contents.is_empty()) {
            self.occupied.insert(slot, env.uptime());
        } else {
            self.occupied.remove(&slot);
        }
        self.registers.insert(slot, register);
    }

    /// Submits an empty batch for each register that has kept its contents for a batch's lifetime. Its round completes
    /// the writes of a proposer that has failed, and drops what is no longer needed.
    pub(super) fn empty_idle_registers(&mut self, env: &mut impl RegisterEnv) {
        let time = self.batch_time(env);
        let idle =
            self.occupied.iter().filter(|(_, since)| elapsed(**since, env) >= BATCH_LIFETIME);
        let mut bytes = 0;
        for slot in Vec::from_iter(idle.map(|(slot, _)| *slot).take(knob!(MAX_EMPTIED_PER_TICK))) {
            // A round moves the contents again. After an overload, all of them at once would prolong it.
            if bytes >= max_message_bytes() {
                break;
            }
            let contents = self.registers.get(&slot).and_then(Register::contents);
            bytes += contents.map_or(0, |contents| contents.pending_bytes());

            self.occupied.insert(slot, env.uptime());

            // Batches may live longer than this interval.
            if contents.is_some_and(|contents| contents.must_stay(time, self.batch_lifetime())) {
                continue;
            }

            let batch =
                Batch { coordinator: self.process(), id: Timestamp(0), commands: Vec::new() };
            let proposer = self.proposer_of(slot, env);
            self.send(proposer, RegisterBody::Submit(slot, Arc::new(batch)), env);
        }
    }

    /// Asserts that a tick has left an idle register only after it has used up one of its budgets.
    pub(super) fn assert_no_idle_register_starves(&self, env: &impl RegisterEnv) {
        let is_idle = |since: &Micros| elapsed(*since, env) >= BATCH_LIFETIME;
        if !self.occupied.values().any(is_idle) {
            return;
        }

        let mut served = 0;
        let mut bytes = 0;
        for (slot, _) in self.occupied.iter().filter(|(_, since)| **since == env.uptime()) {
            let contents = self.registers.get(slot).and_then(Register::contents);
            served += 1;
            bytes += contents.map_or(0, |contents| contents.pending_bytes());
        }
        assert!(
            served >= knob!(MAX_EMPTIED_PER_TICK) || bytes >= max_message_bytes(),
            "an idle register starves: the tick has served only {served} others"
        );
    }
}
