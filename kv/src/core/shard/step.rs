//! Input dispatch for a shard, and the handling that spans its mechanisms: ring changes, pauses, hedging and timeouts.

use std::{ops::RangeInclusive, sync::Arc};

use super::{
    config::Input,
    state::{Pending, Shard, handovers::Gives, pulls::Pulls},
};
use crate::core::{
    env::{Env, Failure, Note, Reply, Request, ShardTimer},
    message::{KeyAnswer, Message, ShardBody, SlotsAnswer, SlotsRequest},
    ring::{MemberState, Ring},
    time::Micros,
    types::{Epoch, NodeId, OpId, RequestId, Slot},
};

impl Shard {
    /// Starts the shard: arms its timers and begins any transfers that the ring requires.
    pub fn start(&mut self, env: &mut impl Env) {
        self.sync.ticked = env.uptime();
        self.clock.begin(env.uptime());
        if self.config.sync_every.0 > 0 {
            env.set_timer(ShardTimer::Sync, self.config.sync_every);
        }
        if self.config.gc_grace.0 > 0 {
            env.set_timer(ShardTimer::Collect, self.config.sync_every);
        }
        if self.guard.is_on() {
            self.guard.check_for_jump(env);
            if self.config.shard == 0 {
                self.probe(env);
            }
            env.set_timer(ShardTimer::Probe, self.probe_after());
        }
        self.begin_moves(env);
        self.arm_hints(env);
        self.watch_deadlines(env);
    }

    /// Prefetches the records that a batch of inputs will access. This affects only performance.
    #[inline]
    pub fn expect(&self, inputs: &[Input]) {
        let key = |input| match input {
            &Input::Request(_, slot, ref request) => Some((slot, request.key().as_bytes())),
            Input::KeyRequest(_, slot, message) => Some((*slot, message.body.key().as_bytes())),
            _ => None,
        };
        if inputs.len() > 1 {
            self.store.fetch(inputs.iter().filter_map(key));
        }
    }

    /// Handles one input.
    pub fn handle(&mut self, input: Input, env: &mut impl Env) {
        match input {
            Input::Request(id, slot, request) => self.request(id, slot, request, env),
            Input::List(id, slot, from) => {
                if !self.is_busy(id, env) {
                    self.list((id, slot, from), env);
                }
            }
            Input::KeyRequest(from, slot, Message { epoch, body }) => {
                if self.same_epoch(from, epoch, Some(body.op()), env) {
                    self.key_request(from, slot, body, env);
                }
            }
            Input::Message(from, message) => self.message(from, message, env),
            Input::Timer(timer) => self.timer(timer, env),
            Input::Ring(ring) => self.adopt(ring, env),
            Input::Silent(members) => self.silent = members,
            Input::Paused => self.paused(env),
            Input::GivenUp(requests) => self.given_up(&requests, env),
        }
    }

    /// Rejects a request with BUSY if too many are in flight. Returns whether it did.
    fn is_busy(&self, id: RequestId, env: &mut impl Env) -> bool {
        let is_busy = self.pending.len() >= self.config.max_in_flight;
        if is_busy {
            env.note(Note::Busy);
            env.reply(id, Reply::Failed(Failure::Busy));
        }
        is_busy
    }

    fn request(&mut self, id: RequestId, slot: Slot, request: Request, env: &mut impl Env) {
        if self.is_busy(id, env) {
            return;
        }
        match request {
            Request::Put { key, value, level } => self.put(id, (key, slot), value, level, env),
            Request::Get { key, level, at_least } => {
                self.get(id, (key, slot), level, at_least, env)
            }
            Request::Restore { key, record, level } => {
                self.put_back(id, (key, slot), record, level, env);
            }
        }
    }

    fn message(&mut self, from: NodeId, message: Message<ShardBody>, env: &mut impl Env) {
        let Message { epoch, body } = message;
        match body {
            // Clock probes and merges are valid at any epoch, because they count toward no quorum.
            ShardBody::Probe { shard, sent } => {
                let now = env.now();
                self.send(from, ShardBody::ProbeReply { shard, sent, now }, env);
            }
            ShardBody::ProbeReply { shard: _, sent, now } => self.probed(from, sent, now, env),
            ShardBody::Delta { slot, records } => self.delta((from, epoch), slot, records, env),
            // All other messages require equal epochs.
            ShardBody::KeyAnswer(answer) => {
                if self.same_epoch(from, epoch, None, env) {
                    self.key_answer(from, answer, env);
                }
            }
            ShardBody::SlotsRequest { shard, request } => {
                if self.same_epoch(from, epoch, None, env) {
                    self.slots_request(from, shard, request, env);
                }
            }
            ShardBody::SlotsAnswer { shard: _, answer } => {
                if self.same_epoch(from, epoch, None, env) {
                    self.slots_answer(from, answer, env);
                }
            }
        }
    }

    fn key_answer(&mut self, from: NodeId, answer: KeyAnswer, env: &mut impl Env) {
        match answer {
            KeyAnswer::Written { op, again, newer } => {
                self.written(from, op, again, newer, env);
            }
            KeyAnswer::Found { op, record, horizon } => {
                self.found(from, op, record, horizon, env);
            }
            KeyAnswer::TooLate { op } => self.too_late(from, op, env),
            // A fence at our own epoch is obsolete: the request has already restarted on this ring.
            KeyAnswer::Fenced { op: _ } => {}
        }
    }

    fn slots_request(
        &mut self,
        from: NodeId,
        shard: u16,
        request: SlotsRequest,
        env: &mut impl Env,
    ) {
        match request {
            SlotsRequest::Compare { shards, pass } => {
                self.tell_digest(from, (shard, shards), pass, env);
            }
            // The node has already routed the request to the right shard.
            SlotsRequest::Groups { shards, pass, part: _, parts: _, groups } => {
                self.compare_groups(from, (shard, shards), pass, &groups, env);
            }
            SlotsRequest::Versions { pass, ranges } => {
                self.compare_versions(from, shard, pass, ranges, env);
            }
            SlotsRequest::Pull { lacks } => self.pulled_from(from, shard, lacks, env),
            SlotsRequest::Offer { offers } => self.offered(from, shard, offers, env),
            SlotsRequest::Tombstones { round, slots } => {
                self.asked_about(from, (shard, round), slots, env);
            }
            SlotsRequest::Collect { slots } => self.collect(from, slots, env),
            SlotsRequest::Hints { records } => self.hinted(from, shard, records, env),
            SlotsRequest::List { op, slot, from: place } => {
                self.asked_for_keys(from, shard, (op, slot, place), env);
            }
        }
    }

    fn slots_answer(&mut self, from: NodeId, answer: SlotsAnswer, env: &mut impl Env) {
        match answer {
            SlotsAnswer::Digest { pass, part, parts, digest } => {
                self.digest_told(from, pass, (part, parts), digest, env);
            }
            SlotsAnswer::Differ { pass, part, parts, groups, slots } => {
                self.differ(from, pass, (part, parts), (groups, slots), env);
            }
            SlotsAnswer::Newer { pass, parts } => self.newer(from, pass, parts, env),
            SlotsAnswer::Pulled { of, parts } => self.pulled(from, of, parts, env),
            SlotsAnswer::Wanted { wants } => self.wanted(from, wants, env),
            SlotsAnswer::Held { round, slots } => self.held(from, round, slots, env),
            SlotsAnswer::Taken { versions } => self.taken(from, versions, env),
            SlotsAnswer::Listed { op, listed } => self.keys_told(from, op, listed, env),
        }
    }

    /// Returns whether a message is from the current epoch. A key request from an earlier epoch is fenced, and other
    /// such messages are ignored. A message from a later epoch is dropped: the topology fetches the ring, and the
    /// sender retries.
    fn same_epoch(
        &self,
        from: NodeId,
        epoch: Epoch,
        refused: Option<OpId>,
        env: &mut impl Env,
    ) -> bool {
        if epoch > self.ring.epoch() {
            env.note(Note::Behind);
        } else if epoch < self.ring.epoch()
            && let Some(op) = refused
        {
            env.note(Note::Fenced);
            self.send(from, KeyAnswer::Fenced { op }, env);
        }
        epoch == self.ring.epoch()
    }

    fn timer(&mut self, timer: ShardTimer, env: &mut impl Env) {
        match timer {
            ShardTimer::Hedge => self.sweep_hedge(env),
            ShardTimer::Timeout => self.sweep_timeout(env),
            ShardTimer::Sync => {
                self.sync_tick(env);
                env.set_timer(ShardTimer::Sync, self.config.sync_every);
            }
            ShardTimer::Probe => {
                if self.guard.check_for_jump(env) {
                    env.note(Note::ClockJumped);
                }
                if self.is_to_probe() {
                    self.probe(env);
                }
                env.set_timer(ShardTimer::Probe, self.probe_after());
            }
            ShardTimer::Pull => self.move_on(env),
            ShardTimer::Collect => self.collect_tick(env),
            ShardTimer::Hint => self.hint_tick(env),
            ShardTimer::Expire => self.expire_tick(env),
        }
    }

    /// Starts the pulls and handovers that the current ring requires, discarding those of any older ring.
    fn begin_moves(&mut self, env: &mut impl Env) {
        self.pulls = Pulls::of(&self.ring, &self.config);
        self.gives = Gives::of(&self.ring, &self.config, &self.store);
        self.told = false;
        if !self.moves {
            self.move_on(env);
        }
        if !self.hints.is_empty() {
            // A leaving node sends its hints without waiting for the timer.
            self.hint_round(env);
        }
        self.tell_if_synced(env);
    }

    /// Runs the next round of pulls and handovers.
    fn move_on(&mut self, env: &mut impl Env) {
        self.pull_round(env);
        self.give_round(env);
        self.moves = !self.pulls.is_empty() || self.gives.len() > 0;
        if self.moves {
            let is_forgetting = self.pulls.is_empty() && self.gives.is_handed_over();
            let pause = if is_forgetting { 8 } else { 1 };
            env.set_timer(ShardTimer::Pull, Micros(self.config.pull_every.0.div_ceil(pause)));
        }
    }

    /// Reports to the topology, once per joint ring, that this shard's transfers are complete.
    pub(super) fn tell_if_synced(&mut self, env: &mut impl Env) {
        let state = self.ring.states().get(self.config.node);
        let is_leaving = state == Some(MemberState::Leaving);
        let has_handed_over = !is_leaving || self.has_handed_over();
        if self.ring.is_joint() && !self.told && self.pulls.is_empty() && has_handed_over {
            self.told = true;
            env.synced(self.ring.epoch());
        }
    }

    /// Switches to a newer ring. Requests in flight restart on it, and keep any version that they have.
    fn adopt(&mut self, ring: Arc<Ring>, env: &mut impl Env) {
        if ring.epoch() <= self.ring.epoch() {
            return;
        }
        self.ring = ring;
        let ring = &self.ring;
        self.guard.retain(|node| ring.has(node));
        self.sync.adopt(ring, self.config.node);
        self.graves.round = None;
        // Probe now, so that writes are not rejected until the next probe tick.
        if self.guard.is_on() && !self.has_measured_clocks() {
            self.probe(env);
        }
        for (op, pending) in std::mem::take(&mut self.pending) {
            env.note(Note::Restarted);
            match pending {
                Pending::Put(put) => self.begin_put(op, put, env),
                Pending::Get(get) => self.begin_get(op, get, env),
                Pending::List(list) => self.begin_list(op, &list, env),
            }
        }
        self.begin_moves(env);
    }

    fn sweep_hedge(&mut self, env: &mut impl Env) {
        let Some(before) = self.hedge.fired() else { return };
        let mut pending = std::mem::take(&mut self.pending);
        let mut over = Vec::new();
        for (op, pending) in pending.range_mut(..before) {
            match pending {
                Pending::Put(put) => match self.takes_it_after_all(put, env) {
                    true => over.push(*op),
                    false => self.hedge_put(*op, put, env),
                },
                Pending::Get(get) => self.hedge_get(*op, get, env),
                Pending::List(list) => self.hedge_list(*op, list, env),
            }
        }
        self.pending = pending;
        for op in over {
            if let Some(Pending::Put(put)) = self.pending.remove(&op) {
                self.end_put(op, put, env);
            }
        }
        let (next, is_idle, period) = (self.next_op, self.pending.is_empty(), self.hedge_after());
        self.hedge.rearm(next, is_idle, period, env);
    }

    fn sweep_timeout(&mut self, env: &mut impl Env) {
        let Some(before) = self.timeout.fired() else { return };
        let young = self.pending.split_off(&before);
        for (_, pending) in std::mem::replace(&mut self.pending, young) {
            self.fail(&pending, env);
        }
        let young = self.hints.trailing.split_off(&before);
        for (_, put) in std::mem::replace(&mut self.hints.trailing, young) {
            self.hints.trailing_bytes -= put.bytes();
            self.hint(&put, env);
        }
        let is_idle = self.pending.is_empty() && self.hints.trailing.is_empty();
        let next = self.next_op;
        self.timeout.rearm(next, is_idle, self.config.request_timeout, env);
    }

    /// Fails the puts that have no version yet or may still be reissued. A version assigned now would supersede writes
    /// that were acknowledged during the pause. All other puts keep their earlier version.
    fn paused(&mut self, env: &mut impl Env) {
        let awaits_version =
            |pending: &mut Pending| matches!(pending, Pending::Put(put) if put.awaits_version());
        let awaiting: Vec<_> = self.pending.extract_if(.., |_, p| awaits_version(p)).collect();
        for (_, pending) in awaiting {
            self.fail(&pending, env);
        }
    }

    /// Fails requests that their client has abandoned. A put must not get a new version, which could supersede the
    /// client's later writes: it keeps the version that it has, and without one it is never written.
    fn given_up(&mut self, requests: &RangeInclusive<RequestId>, env: &mut impl Env) {
        let is_among = |pending: &mut Pending| requests.contains(&pending.request());
        let given_up: Vec<_> = self.pending.extract_if(.., |_, p| is_among(p)).collect();
        for (op, pending) in given_up {
            pending.give_up(env);
            if let Pending::Put(put) = pending
                && put.is_writing()
            {
                // The replicas may be about to acknowledge it.
                self.trail(op, put, env);
            }
        }
    }

    fn fail(&mut self, pending: &Pending, env: &mut impl Env) {
        pending.give_up(env);
        if let Pending::Put(put) = pending {
            self.hint(put, env);
        }
    }
}
