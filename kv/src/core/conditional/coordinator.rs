//! The coordinator role: batches the commands of a slot, and submits each batch until it is answered or times out.

use std::{cmp::Reverse, collections::VecDeque, mem, slice, sync::Arc};

use super::{
    backoff::Backoff,
    command::{Command, Mode},
    contents::Batch,
    env::RegisterEnv,
    message::RegisterBody,
    small_map::SmallList,
    state::{
        Assignment, MAX_BATCH_COMMANDS, QueuedCommand, Registers, Submission, client_of, elapsed,
        max_message_bytes,
    },
};
use crate::core::{
    env::{Counter, Failure, Reply},
    time::{Micros, Timestamp},
    types::{RequestId, Slot},
};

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
        assert_bound!(max_in_flight, self.in_flight, self.config.max_in_flight);

        let slot = self.ring.slot_of(command.key.as_bytes());
        if self.client_turns.release_if_expired(slot, env.uptime()) {
            self.enqueue_held(slot, None, env);
        }

        // A reserved key admits only its holder's command, which ends the reservation and goes ahead of those that were
        // held back.
        let holder = self.client_turns.holder(slot, slice::from_ref(&command));
        let queued = QueuedCommand { id, command, arrived_at: env.uptime() };
        match holder {
            None => self.enqueue(slot, [queued], env),
            Some(holder) if holder == client_of(id) => {
                self.client_turns.release(slot);
                self.enqueue_held(slot, Some(queued), env);
            }
            Some(_) => self.held.entry(slot).or_default().push(queued),
        }
    }

    /// Queues commands for a slot. One batch is in flight at a time, because a register remembers only each
    /// coordinator's last.
    fn enqueue(
        &mut self,
        slot: Slot,
        commands: impl IntoIterator<Item = QueuedCommand>,
        env: &mut impl RegisterEnv,
    ) {
        match self.submissions.get_mut(&slot) {
            Some(submission) => submission.queued.extend(commands),
            None => self.submit_next(slot, commands.into_iter().collect(), env),
        }
    }

    /// Queues the commands that have waited for a reservation, behind that of its holder.
    fn enqueue_held(
        &mut self,
        slot: Slot,
        first: Option<QueuedCommand>,
        env: &mut impl RegisterEnv,
    ) {
        let held = self.held.remove(&slot).unwrap_or_default();
        self.enqueue(slot, first.into_iter().chain(held), env);
    }

    /// Ends the reservations whose clients have not returned in time.
    pub(super) fn expire_client_turns(&mut self, env: &mut impl RegisterEnv) {
        for slot in Vec::from_iter(self.client_turns.reserved_slots()) {
            if self.client_turns.release_if_expired(slot, env.uptime()) {
                self.enqueue_held(slot, None, env);
            }
        }
    }

    /// Forms the next batch from the queued commands, if there are any, and submits it.
    fn submit_next(
        &mut self,
        slot: Slot,
        mut queued: VecDeque<QueuedCommand>,
        env: &mut impl RegisterEnv,
    ) {
        if queued.is_empty() {
            return;
        }

        // Fill the batch up to the size of a message. If its results are larger, the proposer splits it.
        let proposer = self.proposer_of(slot, env);
        let mut requests = SmallList::new();
        let mut commands = Vec::with_capacity(queued.len().min(knob!(MAX_BATCH_COMMANDS)));
        let mut bytes = 0;
        while commands.len() < knob!(MAX_BATCH_COMMANDS)
            && bytes < max_message_bytes()
            && let Some(QueuedCommand { id, command, arrived_at }) = queued.pop_front()
        {
            bytes += command.weight(0);
            requests.push((id, arrived_at));
            commands.push(command);
        }
        env.count_register_event(Counter::ConditionalBatchSubmitted, 1);
        env.count_register_event(Counter::ConditionalCommandSubmitted, commands.len());

        self.last_batch_id = self.next_batch_id(env);
        let batch =
            Arc::new(Batch { coordinator: self.process(), id: self.last_batch_id, commands });

        let since = env.uptime();
        let resend = self.backoff(&batch, env);
        let assignment = Assignment { proposer, since };
        let submission = Submission { batch, requests, since, assignment, resend, queued };
        self.submit(slot, &submission, env);
        self.submissions.insert(slot, submission);
    }

    /// Returns an id that the registers accept, even after the clocks have been set back.
    fn next_batch_id(&self, env: &mut impl RegisterEnv) -> Timestamp {
        // A register refuses a batch below the coordinator's last.
        let lowest = self.last_batch_id.successor();

        // The clock may have jumped while these commands were queued. Its time must not reach the other members.
        if env.check_clock().is_ok() { self.batch_time(env).max(lowest) } else { lowest }
    }

    fn backoff(&self, batch: &Batch, env: &impl RegisterEnv) -> Backoff {
        Backoff::new(&self.config, batch.commands.iter().map(|it| it.weight(0)).sum(), env)
    }

    fn submit(&self, slot: Slot, submission: &Submission, env: &mut impl RegisterEnv) {
        let body = RegisterBody::Submit(slot, submission.batch.clone());
        self.send(submission.assignment.proposer, body, env);
    }

    /// Replies to the commands of a batch that have run, and submits the next one.
    pub(super) fn on_answer(
        &mut self,
        slot: Slot,
        id: Timestamp,
        replies: &[Reply],
        env: &mut impl RegisterEnv,
    ) {
        // A resent batch may be answered twice, and the second answer must not complete the next batch.
        let is_ours =
            |it: &&mut Submission| it.batch.id == id && it.requests.len() >= replies.len();
        let Some(Submission { batch, requests, queued, .. }) =
            self.submissions.get_mut(&slot).filter(is_ours)
        else {
            return;
        };

        // The proposer has split the batch. The other commands have not run, so they return to the front of the queue.
        if replies.len() < requests.len() {
            env.count_register_event(Counter::ConditionalBatchSplit, 1);
            let rest = requests.drain(replies.len()..).zip(&batch.commands[replies.len()..]);
            for ((id, arrived_at), command) in rest.rev() {
                queued.push_front(QueuedCommand { id, command: command.clone(), arrived_at });
            }
            self.drop_queued(slot, self.config.request_timeout, Failure::Unavailable, env);
        }

        self.take_turns(slot, replies, env.uptime());
        self.complete(slot, |index| replies[index].clone(), env);
    }

    /// Reserves a key for the client of a batch with the most conflicts, and holds the others' queued commands.
    fn take_turns(&mut self, slot: Slot, replies: &[Reply], now: Micros) {
        let Some(Submission { batch, requests, queued, .. }) = self.submissions.get_mut(&slot)
        else {
            return;
        };

        // The first reservation of a slot wins, so the clients with the most conflicts go first.
        let clients = requests.iter().map(|(id, _)| client_of(*id));
        let outcomes = clients.zip(batch.commands.iter().zip(replies));
        let mut guarded =
            Vec::from_iter(outcomes.filter(|(_, (it, _))| matches!(it.mode, Mode::Guarded(_))));
        let turns = &mut self.client_turns;
        guarded.sort_by_key(|(client, (it, _))| Reverse(turns.conflicts(&it.key, *client)));
        for (client, (command, reply)) in guarded {
            turns.on_reply(slot, client, command, reply, now);
        }
        if !turns.is_reserved(slot) {
            return;
        }

        let must_wait = |QueuedCommand { id, command, .. }: &QueuedCommand| {
            turns.holder(slot, slice::from_ref(command)).is_some_and(|it| it != client_of(*id))
        };
        let (older, rest): (VecDeque<_>, _) = mem::take(queued).into_iter().partition(must_wait);
        *queued = rest;
        // The rest of a split batch precedes the commands that are held already.
        self.held.entry(slot).or_default().splice(..0, older);
    }

    /// Ends a slot's batch in flight with a reply to each of its commands, and submits the next.
    fn complete(&mut self, slot: Slot, reply: impl Fn(usize) -> Reply, env: &mut impl RegisterEnv) {
        let Some(Submission { requests, queued, .. }) = self.submissions.remove(&slot) else {
            return;
        };

        self.in_flight -= requests.len();
        for (index, (id, _)) in requests.into_iter().enumerate() {
            env.answer(id, reply(index));
        }

        self.submit_next(slot, queued, env);
    }

    /// Times out the commands that are overdue, and submits other batches again: those that are due, or all on a new
    /// ring.
    pub(super) fn resubmit(&mut self, is_new_ring: bool, env: &mut impl RegisterEnv) {
        let timeout = self.config.request_timeout;
        for slot in Vec::from_iter(self.submissions.keys().copied()) {
            self.drop_queued(slot, timeout, Failure::Unavailable, env);

            // Later batches avoid a proposer that has failed this one.
            let Submission { since, mut assignment, mut resend, .. } = self.submissions[&slot];
            let is_overdue = elapsed(since, env) >= timeout;
            let must_fail_over = self.must_fail_over(slot, assignment, env);
            if is_overdue || must_fail_over {
                self.failover.skipped_at.insert(assignment.proposer, env.uptime());
            }

            // The outcome is unknown: the batch may have run, or may still.
            if is_overdue {
                env.count_register_event(Counter::ConditionalBatchTimedOut, 1);
                self.complete(slot, |_| Reply::Failed(Failure::Timeout), env);
                continue;
            }

            // A resend keeps the batch's id, so it runs at most once, whichever proposers get it.
            if must_fail_over || is_new_ring {
                env.count_register_event(Counter::ProposerFailedOver, must_fail_over.into());
                assignment =
                    Assignment { proposer: self.proposer_of(slot, env), since: env.uptime() };
                resend = self.backoff(&self.submissions[&slot].batch, env);
            } else if !resend.is_due(env) {
                continue;
            }

            let submission = self.submissions.get_mut(&slot).expect("it was just read");
            submission.assignment = assignment;
            submission.resend = resend;
            self.submit(slot, &self.submissions[&slot], env);
        }
    }

    /// Fails all commands. Their clients may have timed out during a pause, and written something newer since.
    pub(super) fn abandon_commands(&mut self, env: &mut impl RegisterEnv) {
        for QueuedCommand { id, .. } in mem::take(&mut self.held).into_values().flatten() {
            self.in_flight -= 1;
            env.answer(id, Reply::Failed(Failure::Paused));
        }

        // A queued command has certainly not run, whereas the outcome of a submitted one is unknown.
        for slot in Vec::from_iter(self.submissions.keys().copied()) {
            self.drop_queued(slot, Micros(0), Failure::Paused, env);
            self.complete(slot, |_| Reply::Failed(Failure::Timeout), env);
        }
    }

    /// Fails the commands of a slot that have waited this long for a batch. None of them has run, or can still run.
    fn drop_queued(
        &mut self,
        slot: Slot,
        age: Micros,
        failure: Failure,
        env: &mut impl RegisterEnv,
    ) {
        let Some(Submission { queued, .. }) = self.submissions.get_mut(&slot) else { return };
        while let Some(QueuedCommand { id, .. }) =
            queued.pop_front_if(|command| elapsed(command.arrived_at, env) >= age)
        {
            self.in_flight -= 1;
            env.answer(id, Reply::Failed(failure));
        }
    }
}
