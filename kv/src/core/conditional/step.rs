//! Input dispatch for the register machine.

use super::{
    env::{RegisterEnv, RegisterInput},
    message::{RegisterBody, RegisterMessage},
    state::Registers,
};
use crate::core::types::NodeId;

impl Registers {
    /// Starts the machine.
    pub fn start(&mut self, env: &mut impl RegisterEnv) {
        self.begin_transfers(env);
        self.arm_tick(env);
    }

    /// Handles one input.
    pub fn handle(&mut self, input: RegisterInput, env: &mut impl RegisterEnv) {
        match input {
            RegisterInput::Command(id, command) => self.on_command(id, command, env),
            RegisterInput::Message(from, message) => self.on_message(from, message, env),
            RegisterInput::Reply(id, reply) => self.on_reply(id, reply, env),
            RegisterInput::Tick => {
                self.is_tick_armed = false;
                self.expire_client_turns(env);
                self.expire_coordinator_turns(env);
                self.resubmit(false, env);
                self.retry_proposals(env);
                self.report_progress(env);
                self.request_pages(env);
                self.empty_idle_registers(env);
                probe!(self.assert_no_idle_register_starves(env));
            }
            RegisterInput::Ring(ring) if ring.epoch() > self.ring.epoch() => {
                // A ballot is valid only at its epoch, since its promises came from that ring's replicas.
                self.ring = ring;
                self.proposers.clear();
                self.begin_transfers(env);
                self.resubmit(true, env);
            }
            RegisterInput::Ring(_) => {}
            RegisterInput::Silent(members) => self.silent = members,
            RegisterInput::Paused => {
                // The coordinators of the batches in progress here may have timed out during the pause.
                self.proposers.clear();
                self.abandon_commands(env);
            }
        }

        self.arm_tick(env);
    }

    fn on_message(&mut self, from: NodeId, message: RegisterMessage, env: &mut impl RegisterEnv) {
        let RegisterMessage { epoch, body } = message;
        match body {
            // These three are valid at any epoch, because they count toward no quorum.
            RegisterBody::Submit(slot, batch) if self.owns(slot) && !self.is_cut_off(slot) => {
                self.on_submit(slot, batch, env)
            }
            RegisterBody::Answer(slot, coordinator, id, replies)
                if coordinator == self.process() =>
            {
                self.failover.heard_at.insert(from, env.uptime());
                self.failover.skipped_at.remove(&from);
                self.on_answer(slot, id, &replies, env);
            }
            RegisterBody::InProgress => _ = self.failover.heard_at.insert(from, env.uptime()),
            // A quorum is counted within one ring. A sender at another epoch gets no response, and retries.
            _ if epoch != self.ring.epoch() => {}
            RegisterBody::Prepare(slot, ballot) if self.owns(slot) => {
                self.on_prepare(from, slot, ballot, env)
            }
            RegisterBody::Accept(slot, proposal) if self.owns(slot) => {
                self.on_accept(from, slot, proposal, env)
            }
            RegisterBody::Accept(_, (_, contents)) => self.observe_contents(&contents, env),
            RegisterBody::Promise(slot, ballot, accepted) => {
                self.on_promise(from, slot, ballot, accepted, env)
            }
            RegisterBody::Accepted(slot, round) => self.on_accepted(from, slot, round, env),
            RegisterBody::Refused(slot, promised) => self.on_refused(slot, promised),
            RegisterBody::Pull(first) => self.on_pull(from, first, env),
            RegisterBody::Pulled { from: first, registers, next } => {
                self.on_pulled(from, first, next, registers, env);
            }
            RegisterBody::Submit(..) | RegisterBody::Answer(..) | RegisterBody::Prepare(..) => {}
        }
    }

    /// Arms the timer while there is anything to retry or to empty, or a slow member to probe.
    fn arm_tick(&mut self, env: &mut impl RegisterEnv) {
        let is_idle = self.submissions.is_empty()
            && self.held.is_empty()
            && self.proposers.is_empty()
            && self.pulls.is_none()
            && self.occupied.is_empty()
            // Otherwise a coordinator would forget a slow member between two commands, and submit the next one to it.
            && self.slow.is_subset(&self.silent);
        if !is_idle && !std::mem::replace(&mut self.is_tick_armed, true) {
            env.set_tick(self.config.tick_every);
        }
    }
}
