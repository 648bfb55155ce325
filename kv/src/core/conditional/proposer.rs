//! The proposer role: prepares a ballot, and then reads, computes, proposes, writes and answers for each batch.
//!
//! 1. **Prepare** (`prepare`, `on_promise`): collect a majority's promises, and adopt the highest round that they
//!    report. Later batches reuse the ballot.
//! 2. **Read** (`read_keys`): read the batch's keys at QUORUM.
//! 3. **Compute** (`Proposer::compute`): run the batches on those records and on the pending results.
//! 4. **Accept** (`advance`, `on_accepted`): have a majority accept the new contents. The round is then *chosen*.
//! 5. **Write** (`write_results`): store the results on a majority, as ordinary records.
//! 6. **Answer** (`advance`): send the coordinators their replies.
//!
//! Only the voting is serial. The reads for the next round and the writes of the last one run meanwhile, so a hot key
//! completes one round per round trip, for all batches that wait. After any setback the proposer drops its state, and
//! the coordinators submit again.

use std::{mem, sync::Arc};

use super::{
    backoff::Backoff,
    contents::{Batch, Circumstances, Contents, Process},
    env::RegisterEnv,
    message::{Ballot, Proposal, RegisterBody, Round},
    proposers::{Answer, ChosenRound, Phase, Proposer, WaitingBatch, Write},
    small_map::{SmallList, SmallMap},
    state::{Purpose, Registers, ShardRequest, elapsed, max_message_bytes},
    turns::Turns,
};
use crate::core::{
    env::{Counter, Reply, Request},
    quorum::{Level, Tally},
    record::{Record, Version},
    time::{Micros, Timestamp},
    types::{Key, NodeId, RequestId, Slot},
};

/// An unused ballot is kept for this long, so that neither the next command nor the emptying of the register prepares
/// one.
const BALLOT_LIFETIME: Micros = Micros::from_millis(10_000);

impl Registers {
    /// Takes a coordinator's batch, unless it is already in progress.
    pub(super) fn on_submit(&mut self, slot: Slot, batch: Arc<Batch>, env: &mut impl RegisterEnv) {
        let mut proposer = self.proposers.remove(&slot).unwrap_or_else(|| self.prepare(slot, env));

        if !proposer.batches().any(|(from, id)| from == batch.coordinator && id >= batch.id) {
            // The timeout counts from the last progress, and a proposer at rest was not expected to make any.
            if proposer.is_at_rest() {
                proposer.since = env.uptime();
            }

            let unread = batch.commands.iter().map(|command| (command.key.clone(), ())).collect();
            let waiting =
                WaitingBatch { batch, arrived_at: env.now(), read: SmallMap::new(), unread };

            // Without the promises it is too early to read. `on_promise` starts the reads then.
            if !matches!(proposer.phase, Phase::Preparing(..)) {
                self.read_keys(slot, proposer.round.ballot, &waiting, env);
            }
            proposer.waiting.insert(waiting.batch.coordinator, waiting);
        }

        self.advance(slot, proposer, env);
    }

    /// Starts the first phase of Paxos, with a ballot above all that this node has used, promised or been refused for.
    fn prepare(&mut self, slot: Slot, env: &mut impl RegisterEnv) -> Box<Proposer> {
        // Ballots are ordered by epoch first, so the number of an earlier epoch's promise does not matter.
        let epoch = self.ring.epoch();
        let promised = self.registers.get(&slot).and_then(|register| register.promised);
        let promised =
            promised.filter(|ballot| ballot.epoch == epoch).map_or(0, |ballot| ballot.number);
        self.last_ballot = self.last_ballot.max(promised).saturating_add(1);
        let ballot = Ballot { epoch, number: self.last_ballot, proposer: self.process() };

        let proposer = Proposer {
            round: Round { ballot, number: 0 },
            phase: Phase::Preparing(Tally::new(self.ring.owners(slot).clone()), None),
            since: env.uptime(),
            resend: Backoff::new(&self.config, 0, env),
            contents: Arc::default(),
            waiting: SmallMap::new(),
            writes: SmallMap::new(),
            chosen: SmallList::new(),
        };
        self.request_votes(slot, &proposer, env);
        Box::new(proposer)
    }

    /// Sends the current phase's request to the acceptors that have not answered it.
    fn request_votes(&self, slot: Slot, proposer: &Proposer, env: &mut impl RegisterEnv) {
        let (votes, body) = match &proposer.phase {
            Phase::Preparing(votes, _) => {
                (votes, RegisterBody::Prepare(slot, proposer.round.ballot))
            }
            Phase::Accepting(votes, _) => {
                (votes, RegisterBody::Accept(slot, (proposer.round, proposer.contents.clone())))
            }
            Phase::Idle => return,
        };

        for acceptor in votes.missing() {
            self.send(acceptor, body.clone(), env);
        }
    }

    /// Counts a promise. With a majority of them, the proposer holds the ballot.
    pub(super) fn on_promise(
        &mut self,
        from: NodeId,
        slot: Slot,
        ballot: Ballot,
        accepted: Option<Proposal>,
        env: &mut impl RegisterEnv,
    ) {
        let Some(mut proposer) = self.take_proposer(slot, ballot) else { return };

        if let Phase::Preparing(votes, highest) = &mut proposer.phase {
            votes.count(from);
            *highest = highest.take().max(accepted);

            // This majority overlaps every majority that has accepted a round, so the highest round reported includes
            // the effects of all chosen ones. The promises keep lower ballots from choosing another.
            if votes.meets(Level::Quorum) {
                proposer.contents =
                    highest.take().map(|(_, contents)| contents).unwrap_or_default();
                proposer.phase = Phase::Idle;
                proposer.since = env.uptime();
                env.count_register_event(Counter::ResultAdopted, proposer.contents.pending.len());

                // The reads must not start earlier. A result that is missing from these contents was dropped because a
                // majority had stored it, and only a read that starts now is sure to find it.
                for waiting in proposer.waiting.values() {
                    self.read_keys(slot, ballot, waiting, env);
                }
            }
        }

        self.advance(slot, proposer, env);
    }

    /// Counts a vote. With a majority of them, the round is chosen.
    pub(super) fn on_accepted(
        &mut self,
        from: NodeId,
        slot: Slot,
        round: Round,
        env: &mut impl RegisterEnv,
    ) {
        let Some(mut proposer) = self.take_proposer(slot, round.ballot) else { return };

        // Rounds share their ballot, so a late vote for the previous round must not count for this one.
        if let Phase::Accepting(votes, answers) = &mut proposer.phase
            && proposer.round == round
        {
            votes.count(from);

            // Every later proposer will adopt these results, so they may now become visible as records.
            if votes.meets(Level::Quorum) {
                let answers = mem::take(answers);
                proposer.phase = Phase::Idle;
                proposer.since = env.uptime();
                self.write_results(slot, &mut proposer, answers, env);
            }
        }

        self.advance(slot, proposer, env);
    }

    /// Drops a ballot that a higher one has overtaken. The proposer does not retry by itself; the coordinators resend
    /// their batches.
    pub(super) fn on_refused(&mut self, slot: Slot, promised: Ballot) {
        if self.proposers.get(&slot).is_some_and(|proposer| proposer.round.ballot < promised) {
            self.last_ballot = self.last_ballot.max(promised.number);
            self.proposers.remove(&slot);
        }
    }

    /// Handles the end of a read or a write.
    pub(super) fn on_reply(&mut self, id: RequestId, reply: Reply, env: &mut impl RegisterEnv) {
        let Some(ShardRequest { slot, ballot, key, purpose }) = self.requests.remove(&id) else {
            return;
        };
        let Some(mut proposer) = self.take_proposer(slot, ballot) else { return };

        match (purpose, reply) {
            (Purpose::Read(coordinator, id), Reply::Found(record)) => {
                // A read for the coordinator's previous batch began too early to serve its next.
                let waiting = proposer.waiting.get_mut(&coordinator);
                if let Some(waiting) = waiting.filter(|waiting| waiting.batch.id == id) {
                    waiting.unread.remove(&key);
                    if let Some(record) = record {
                        waiting.learn(&key, record);
                    }
                }
            }
            (Purpose::Write(version), Reply::Written(_)) => proposer.on_written(&key, version),
            // The request has failed. Returning drops the proposer, and the coordinators submit again.
            _ => return,
        }

        proposer.since = env.uptime();
        self.advance(slot, proposer, env);
    }

    /// Drops the proposers that are stuck or unused, and repeats the requests of the others.
    pub(super) fn retry_proposals(&mut self, env: &mut impl RegisterEnv) {
        let timeout = self.config.request_timeout;
        self.proposers.resting.retain(|_, resting| {
            !fires!(BALLOT_LIFETIME, elapsed(resting.since, env) >= BALLOT_LIFETIME)
        });

        let mut due = Vec::new();
        self.proposers.busy.retain(|slot, proposer| {
            let age = elapsed(proposer.since, env);
            if age < timeout && proposer.phase != Phase::Idle && proposer.resend.is_due(env) {
                due.push(*slot);
            }
            age < timeout
        });

        // `retain` visits the slots in no particular order.
        due.sort_unstable();
        for slot in due {
            self.request_votes(slot, &self.proposers[&slot], env);
        }
    }

    /// Resumes the batches that have waited long enough for a reservation.
    pub(super) fn expire_coordinator_turns(&mut self, env: &mut impl RegisterEnv) {
        for slot in Vec::from_iter(self.coordinator_turns.reserved_slots()) {
            self.coordinator_turns.release_if_expired(slot, env.uptime());
            if let Some(proposer) = self.proposers.remove(&slot) {
                self.advance(slot, proposer, env);
            }
        }
    }

    /// Removes a slot's proposer if it has this ballot, so that responses under any other are ignored. `advance` puts
    /// it back.
    fn take_proposer(&mut self, slot: Slot, ballot: Ballot) -> Option<Box<Proposer>> {
        self.proposers.get(&slot).filter(|proposer| proposer.round.ballot == ballot)?;
        self.proposers.remove(&slot)
    }

    /// Answers the rounds whose results are written, starts the next round if one is due, and puts the proposer back.
    fn advance(&mut self, slot: Slot, mut proposer: Box<Proposer>, env: &mut impl RegisterEnv) {
        // A client gets its reply only when a majority has stored the results, so that every later quorum read finds
        // them.
        let written = proposer.chosen.iter().take_while(|round| round.unwritten.is_empty()).count();
        for round in proposer.chosen.drain(..written) {
            for Answer { coordinator, id, replies } in round.answers {
                let answer = RegisterBody::Answer(slot, coordinator, id, replies);
                self.send(coordinator.node, answer, env);
            }
        }

        let turns = &self.coordinator_turns;
        let now = env.now();
        let is_due = proposer.waiting.values().any(|waiting| waiting.is_ready(slot, turns, now))
            || self.must_release_results(&proposer);
        // A register that is full waits for its writes.
        let has_capacity =
            proposer.chosen.is_empty() || proposer.contents.pending_bytes() < max_message_bytes();

        // Each round builds on the contents of the last, so it starts only when that one is chosen.
        if proposer.phase == Phase::Idle && is_due && has_capacity {
            // The clock decides what has expired, and which batches are too old.
            if env.check_clock().is_err() {
                return;
            }

            let (horizon, lead) = env.horizon_and_lead(slot);
            let at = self.circumstances(now, lead, horizon);
            let learners = self.coordinators_below_floor(slot, &proposer, now);
            let batch_time = self.batch_time(env);
            let turns = &mut self.coordinator_turns;
            let answers = proposer.compute(&at, batch_time, slot, turns, env.uptime());

            // The round is proposed even if it changes nothing. Only the votes prove that the ballot is still valid,
            // and so that the replies rest on current results.
            proposer.phase = Phase::Accepting(Tally::new(self.ring.owners(slot).clone()), answers);
            proposer.resend = Backoff::new(&self.config, proposer.contents.bytes(), env);
            self.request_votes(slot, &proposer, env);
            for learner in learners {
                let proposal = (proposer.round, proposer.contents.clone());
                self.send(learner, RegisterBody::Accept(slot, proposal), env);
            }
        }

        self.proposers.insert(slot, proposer);
    }

    /// Returns the coordinators that must learn of a floor that is ahead of the clocks. A replica does so as it votes.
    fn coordinators_below_floor(
        &self,
        slot: Slot,
        proposer: &Proposer,
        now: Timestamp,
    ) -> Vec<NodeId> {
        let floor = proposer.contents.floor;
        if floor < now {
            return Vec::new();
        }

        let refused = proposer.batches().filter(|(_, id)| *id <= floor).map(|(from, _)| from.node);
        refused.filter(|node| self.ring.owners(slot).position(*node).is_none()).collect()
    }

    /// Reads a batch's keys at QUORUM. Read repair leaves each record on a majority before a command depends on it.
    fn read_keys(
        &mut self,
        slot: Slot,
        ballot: Ballot,
        waiting: &WaitingBatch,
        env: &mut impl RegisterEnv,
    ) {
        let purpose = Purpose::Read(waiting.batch.coordinator, waiting.batch.id);
        for key in waiting.unread.keys() {
            let read = Request::Get { key: key.clone(), level: Level::Quorum, at_least: None };
            self.request(slot, ballot, purpose, read, env);
        }
    }

    /// Writes the results of a chosen round, including those that it has taken over from an earlier proposer.
    fn write_results(
        &mut self,
        slot: Slot,
        proposer: &mut Proposer,
        answers: SmallList<Answer>,
        env: &mut impl RegisterEnv,
    ) {
        let mut unwritten = SmallMap::new();
        for (key, record) in proposer.contents.pending.iter() {
            let version = record.version;

            // A result may stay pending for several rounds, and is written only once. A restore keeps its version, so
            // it is never reissued above a plain write that the command has missed.
            if proposer.writes.get(key).is_none_or(|write| write.version != version) {
                proposer.writes.insert(key.clone(), Write { version, is_done: false });
                let write = Request::Restore {
                    key: key.clone(),
                    record: record.clone(),
                    level: Level::Quorum,
                };
                self.request(slot, proposer.round.ballot, Purpose::Write(version), write, env);
            }

            if !proposer.writes[key].is_done {
                unwritten.insert(key.clone(), version);
            }
        }

        // The answers wait for all pending records, because a reply may rest on the result of an earlier round.
        proposer.chosen.push(ChosenRound { unwritten, answers });
    }

    /// Sends a read or a write to the slot's shard. `on_reply` gets the outcome.
    fn request(
        &mut self,
        slot: Slot,
        ballot: Ballot,
        purpose: Purpose,
        request: Request,
        env: &mut impl RegisterEnv,
    ) {
        self.last_request = self.last_request.wrapping_add(1);
        let id = RequestId::of_proposer(self.last_request);
        let key = request.key().clone();
        self.requests.insert(id, ShardRequest { slot, ballot, key, purpose });
        env.request(id, slot, request);
    }
}

impl Proposer {
    /// Returns the coordinator and the id of each batch in progress.
    pub(super) fn batches(&self) -> impl Iterator<Item = (Process, Timestamp)> {
        let proposed = match &self.phase {
            Phase::Accepting(_, answers) => &answers[..],
            Phase::Preparing(..) | Phase::Idle => &[],
        };
        let answers = self.chosen.iter().flat_map(|round| &round.answers).chain(proposed);
        let waiting = self.waiting.values().map(|it| (it.batch.coordinator, it.batch.id));
        waiting.chain(answers.map(|answer| (answer.coordinator, answer.id)))
    }

    /// Returns whether every batch is answered, and every result of the last round is on a majority.
    pub(super) fn is_at_rest(&self) -> bool {
        self.phase == Phase::Idle && self.waiting.is_empty() && self.chosen.is_empty()
    }

    /// Records that a majority has stored a result.
    fn on_written(&mut self, key: &Key, version: Version) {
        if let Some(write) = self.writes.get_mut(key) {
            write.is_done |= write.version == version;
        }

        // A newer version supersedes an older one, so its write serves the earlier rounds too.
        for round in &mut self.chosen {
            if round.unwritten.get(key).is_some_and(|needed| *needed <= version) {
                round.unwritten.remove(key);
            }
        }
    }

    /// Computes the next round from the batches whose reads have ended, as far as the register has room.
    fn compute(
        &mut self,
        at: &Circumstances,
        batch_time: Timestamp,
        slot: Slot,
        turns: &mut Turns<Process>,
        uptime: Micros,
    ) -> SmallList<Answer> {
        let mut contents = Contents::clone(&self.contents);
        contents.expire(batch_time, at);

        // A result leaves the register once a majority has stored it, since any read that starts later finds it.
        let is_written = |key: &Key, record: &Record| {
            self.writes.get(key) == Some(&Write { version: record.version, is_done: true })
        };
        for (key, record) in contents.pending.iter().filter(|(key, it)| is_written(key, it)) {
            // A read that began before the write ended may have missed it.
            for waiting in self.waiting.values_mut() {
                waiting.learn(key, record.clone());
            }
        }
        contents.pending.retain(|key, record| !is_written(key, record));
        self.writes.retain(|key, _| contents.pending.contains_key(key));

        // Run the holder of a reservation first, and then the oldest batches, so that no coordinator starves.
        let is_holder = |it: &Batch| turns.holder(slot, &it.commands) == Some(it.coordinator);
        let batches = self.waiting.values().map(|waiting| &*waiting.batch);
        let mut order =
            SmallList::from_iter(batches.map(|it| (!is_holder(it), it.id, it.coordinator)));
        order.sort_unstable();

        // Each batch sees the results of those before it. One that `run` skips gets no answer, and its coordinator
        // resends it or times out.
        let mut answers = SmallList::new();
        for (_, id, coordinator) in order {
            if contents.pending_bytes() < max_message_bytes()
                && self.waiting[&coordinator].is_ready(slot, turns, at.now)
                && let Some(WaitingBatch { batch, arrived_at, read, .. }) =
                    self.waiting.remove(&coordinator)
                && let Some(replies) = contents.run(&batch, &read, arrived_at, at)
            {
                if turns.holder(slot, &batch.commands) == Some(coordinator) {
                    turns.release(slot);
                }
                for (command, reply) in batch.commands.iter().zip(&*replies) {
                    turns.on_reply(slot, coordinator, command, reply, uptime);
                }
                answers.push(Answer { coordinator, id, replies });
            }
        }

        self.contents = Arc::new(contents);
        self.round.number += 1;
        answers
    }
}

impl WaitingBatch {
    /// Returns whether the reads have ended, and the batch need not wait for another coordinator's turn.
    fn is_ready(&self, slot: Slot, turns: &Turns<Process>, now: Timestamp) -> bool {
        let holder = turns.holder(slot, &self.batch.commands);
        self.unread.is_empty()
            && (holder.is_none_or(|holder| holder == self.batch.coordinator)
                || now >= self.arrived_at.plus(turns.max_delay()))
    }

    /// Takes note of a record, if the batch names its key.
    fn learn(&mut self, key: &Key, record: Record) {
        if self.batch.commands.iter().any(|command| command.key == *key) {
            let newest = self.read.remove(key).into_iter().fold(record, Record::merge);
            self.read.insert(key.clone(), newest);
        }
    }
}
