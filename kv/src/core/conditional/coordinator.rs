//! The coordinator role: batches the commands of a slot, and submits each batch until it is answered or times out.

use std::{collections::VecDeque, sync::Arc};

use super::{
    command::Command,
    contents::Batch,
    env::RegisterEnv,
    message::RegisterBody,
    operation::max_value_bytes,
    state::{Backoff, Registers, Submission, elapsed, max_message_bytes},
};
use crate::core::{
    env::{Event, Failure, Reply},
    time::{Micros, Timestamp},
    types::{RequestId, Slot},
};

/// Maximum number of commands in a batch.
const MAX_BATCH_COMMANDS: usize = 256;

impl Registers {
    /// Starts a client's command, or queues it behind the slot's batch in flight.
    pub(super) fn on_command(
        &mut self,
        id: RequestId,
        command: Command,
        env: &mut impl RegisterEnv,
    ) {
        if self.in_flight >= self.config.max_in_flight {
            return env.answer(id, Reply::Failed(Failure::Busy));
        }
        if !self.ring.has_conditional_writes() {
            return env.answer(id, Reply::Failed(Failure::Unavailable));
        }
        // A batch id from a clock that is ahead would keep its replies in the register for as long.
        if let Err(error) = env.check_clock() {
            return env.answer(id, Reply::Failed(Failure::Clock(error)));
        }
        self.in_flight += 1;
        let (slot, queued) =
            (self.ring.slot_of(command.key.as_bytes()), (id, command, env.uptime()));
        match self.submissions.get_mut(&slot) {
            Some(submission) => submission.queued.push_back(queued),
            None => self.submit_next(slot, [queued].into(), env),
        }
    }

    /// Forms the next batch from the queued commands, if there are any, and submits it.
    fn submit_next(
        &mut self,
        slot: Slot,
        mut queued: VecDeque<(RequestId, Command, Micros)>,
        env: &mut impl RegisterEnv,
    ) {
        let (mut requests, mut commands, mut bytes) = (Vec::new(), Vec::new(), 0);
        let limits = self.ring.limits();
        while commands.len() < knob!(MAX_BATCH_COMMANDS)
            && bytes < max_message_bytes()
            && let Some((id, command, _)) = queued.pop_front()
        {
            // Any command may leave a result of the largest size.
            bytes += command.weight(&limits).max(max_value_bytes(&limits));
            requests.push(id);
            commands.push(command);
        }
        if !commands.is_empty() {
            env.count_register_event(Event::ConditionalBatchSubmitted, 1);
            env.count_register_event(Event::ConditionalCommandSubmitted, commands.len());
            self.last_batch_id = env.now().max(self.last_batch_id.successor());
            let batch =
                Arc::new(Batch { coordinator: self.process(), id: self.last_batch_id, commands });
            let (since, resend) = (env.uptime(), self.backoff(&batch, env));
            let turn = (self.proposer_of(slot, env), since);
            let submission = Submission { batch, requests, since, turn, resend, queued };
            self.submit(slot, &submission, env);
            self.submissions.insert(slot, submission);
        }
    }

    fn backoff(&self, batch: &Batch, env: &impl RegisterEnv) -> Backoff {
        let bytes = batch.commands.iter().map(|command| command.weight(&self.ring.limits())).sum();
        Backoff::new(&self.config, bytes, env)
    }

    fn submit(&self, slot: Slot, submission: &Submission, env: &mut impl RegisterEnv) {
        self.send(submission.turn.0, RegisterBody::Submit(slot, submission.batch.clone()), env);
    }

    /// Replies to the commands of a batch, and submits the next one.
    pub(super) fn on_answer(
        &mut self,
        slot: Slot,
        id: Timestamp,
        replies: &[Reply],
        env: &mut impl RegisterEnv,
    ) {
        let is_ours = |it: &Submission| it.batch.id == id && it.requests.len() == replies.len();
        if self.submissions.get(&slot).is_some_and(is_ours) {
            self.complete(slot, |index| replies[index].clone(), env);
        }
    }

    fn complete(&mut self, slot: Slot, reply: impl Fn(usize) -> Reply, env: &mut impl RegisterEnv) {
        let Some(Submission { requests, queued, .. }) = self.submissions.remove(&slot) else {
            return;
        };
        self.in_flight -= requests.len();
        requests.into_iter().enumerate().for_each(|(index, id)| env.answer(id, reply(index)));
        self.submit_next(slot, queued, env);
    }

    /// Times out the commands that are overdue, and submits other batches again: those that are due, or all on a new ring.
    pub(super) fn resubmit(&mut self, is_new_ring: bool, env: &mut impl RegisterEnv) {
        let timeout = self.config.request_timeout;
        for slot in Vec::from_iter(self.submissions.keys().copied()) {
            self.drop_queued(slot, timeout, Failure::Unavailable, env);
            let Submission { since, mut turn, mut resend, .. } = self.submissions[&slot];
            let (is_overdue, is_turn_over) =
                (elapsed(since, env) >= timeout, self.is_turn_over(turn, env));
            if is_overdue || is_turn_over {
                self.failover.skipped_at.insert(turn.0, env.uptime());
            }
            if is_overdue {
                env.count_register_event(Event::ConditionalBatchTimedOut, 1);
                self.complete(slot, |_| Reply::Failed(Failure::Timeout), env);
                continue;
            }
            if is_turn_over || is_new_ring {
                env.count_register_event(Event::ProposerFailedOver, is_turn_over.into());
                turn = (self.proposer_of(slot, env), env.uptime());
                resend = self.backoff(&self.submissions[&slot].batch, env);
            } else if !resend.is_due(env) {
                continue;
            }
            let submission = self.submissions.get_mut(&slot).expect("it was just read");
            (submission.turn, submission.resend) = (turn, resend);
            self.submit(slot, &self.submissions[&slot], env);
        }
    }

    /// Fails all commands. Their clients may have given up during a pause, and written something newer since.
    pub(super) fn abandon_commands(&mut self, env: &mut impl RegisterEnv) {
        for slot in Vec::from_iter(self.submissions.keys().copied()) {
            self.drop_queued(slot, Micros(0), Failure::Paused, env);
            self.complete(slot, |_| Reply::Failed(Failure::Timeout), env);
        }
    }

    /// Fails the commands of a slot that have waited this long for a batch. No other node has seen them.
    fn drop_queued(
        &mut self,
        slot: Slot,
        age: Micros,
        failure: Failure,
        env: &mut impl RegisterEnv,
    ) {
        let Some(Submission { queued, .. }) = self.submissions.get_mut(&slot) else { return };
        while let Some((id, ..)) = queued.pop_front_if(|(_, _, since)| elapsed(*since, env) >= age)
        {
            self.in_flight -= 1;
            env.answer(id, Reply::Failed(failure));
        }
    }
}
