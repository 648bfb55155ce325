//! Input dispatch for a shard, and the handling that spans its mechanisms: ring changes, pauses, hedging and timeouts.

use std::{ops::RangeInclusive, sync::Arc};

use super::{
    config::Input,
    state::{Pending, Shard, handovers::Handovers, pulls::Pulls, scans::ScanTarget},
};
use crate::core::{
    env::{Counter, Env, Failure, Reply, Request, ShardTimer},
    message::Body,
    message::{KeyAnswer, Message, ShardBody, SlotsAnswer, SlotsRequest},
    ring::{MemberState, Ring},
    time::Micros,
    types::{Epoch, NodeId, OpId, RequestId, Slot},
};

impl Shard {
    /// Starts the shard: arms its timers and begins any transfers that the ring requires.
    pub fn start(&mut self, env: &mut impl Env) {
        self.anti_entropy.last_tick = env.uptime();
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
            env.set_timer(ShardTimer::Probe, self.next_probe_delay());
        }

        // A restart may have interrupted transfers, and recovered hints and values with a TTL.
        self.begin_transfers(env);
        self.arm_hint_timer(env);
        self.schedule_expiry(env);
    }

    /// Prefetches the records that a batch of inputs will access. This affects only performance.
    #[inline]
    pub fn prefetch(&self, inputs: &[Input]) {
        let key = |input| match input {
            &Input::Request(_, slot, ref request) => Some((slot, request.key().as_bytes())),
            Input::KeyRequest(_, slot, message) => Some((*slot, message.body.key().as_bytes())),
            _ => None,
        };
        if inputs.len() > 1 {
            let replicas = inputs.iter().filter_map(key).map(|(slot, _)| self.ring.owners(slot));
            std::hint::black_box(replicas.map(|owners| owners.all().len()).sum::<usize>());
            self.store.prefetch(inputs.iter().filter_map(key));
        }
    }

    /// Handles one input.
    pub fn handle(&mut self, input: Input, env: &mut impl Env) {
        // Requests that wait in a batch began before this input, so their messages leave first.
        self.send_batches(env);

        match input {
            Input::Request(id, slot, request) => self.request(id, slot, request, env),
            Input::List(id, slot, from) => {
                if !self.reject_if_busy(id, env) {
                    self.scan(ScanTarget { request: id, slot, from }, env);
                }
            }
            Input::KeyRequest(from, slot, Message { epoch, body }) => {
                if self.check_epoch(from, epoch, Some(body.op()), env) {
                    self.on_key_request(from, slot, body, env);
                }
            }
            Input::Message(from, message) => self.message(from, message, env),
            Input::Timer(timer) => self.timer(timer, env),
            Input::Ring(ring) => self.adopt(ring, env),
            Input::Silent(members) => self.set_silent(members),
            Input::Paused => self.on_pause(env),
            Input::GivenUp(requests) => self.on_abandoned(&requests, env),
        }

        // The input may have detached answered puts from their batches.
        self.limit_detached_puts(env);
    }

    /// Like [`Shard::handle`], but a request may join a batch. The caller must call [`Shard::send_batches`] soon.
    #[inline]
    pub fn handle_in_batch(&mut self, input: Input, env: &mut impl Env) {
        let Input::Request(id, slot, request) = input else { return self.handle(input, env) };
        if !self.reject_if_busy(id, env)
            && let Some(request) = self.add_to_batch(id, slot, request, env)
        {
            self.request(id, slot, request, env);
        }
    }

    /// Handles peers' tagged messages: batches, their acknowledgements, and the hybrid time.
    pub fn handle_batches(&mut self, messages: &[(NodeId, Message)], env: &mut impl Env) {
        self.on_batches(messages, env);

        for (from, Message { epoch, body }) in messages {
            match body {
                Body::BatchAck(encoded) => {
                    if let Some((mut ack, fetched)) = encoded.decode()
                        && self.check_epoch(*from, *epoch, None, env)
                    {
                        ack.items |= self.on_fetched(*from, ack.first, fetched, env);
                        self.on_batch_ack(*from, ack, env);
                        self.limit_detached_puts(env);
                    }
                }
                Body::HybridTime(encoded) => {
                    if let Some(time) = encoded.decode() {
                        self.on_hybrid_time(*from, time, env);
                    }
                }
                // Batches are served together, above. The node routes the others elsewhere.
                Body::Batch(_)
                | Body::KeyRequest(_)
                | Body::Shard(_)
                | Body::Topology(_)
                | Body::Swim(_)
                | Body::Register(_)
                | Body::RegisterBundle(_)
                | Body::Latency(_)
                | Body::Script(_) => {}
            }
        }
    }

    /// Rejects a request with BUSY if too many are in flight. Returns whether it did.
    fn reject_if_busy(&self, id: RequestId, env: &mut impl Env) -> bool {
        let is_full = self.in_flight() >= self.config.max_in_flight;
        if is_full {
            env.note(Counter::Busy);
            env.reply(id, Reply::Failed(Failure::Busy));
        }
        is_full
    }

    fn request(&mut self, id: RequestId, slot: Slot, request: Request, env: &mut impl Env) {
        if self.reject_if_busy(id, env) {
            return;
        }

        match request {
            Request::Put { key, value, level } => self.put(id, key, slot, value, level, env),
            Request::Get { key, level, at_least } => self.get(id, key, slot, level, at_least, env),
            Request::Restore { key, record, level } => {
                self.put_restored(id, key, slot, record, level, env);
            }
        }
    }

    fn message(&mut self, from: NodeId, message: Message<ShardBody>, env: &mut impl Env) {
        let Message { epoch, body } = message;
        match body {
            // Clock probes and merges are valid at any epoch, because they count toward no quorum.
            ShardBody::Probe { shard, sent } => {
                // The hybrid time goes first, so that the peer has it before the reply lets it coordinate writes.
                self.send_hybrid_time(from, env);
                let now = env.now();
                self.send(from, ShardBody::ProbeReply { shard, sent, now }, env);
            }
            ShardBody::ProbeReply { shard: _, sent, now } => {
                self.on_probe_reply(from, sent, now, env)
            }
            ShardBody::Delta { slot, records } => self.on_delta(from, epoch, slot, records, env),
            // All other messages require equal epochs.
            ShardBody::KeyAnswer(answer) => {
                if self.check_epoch(from, epoch, None, env) {
                    self.on_key_answer(from, answer, env);
                }
            }
            ShardBody::SlotsRequest { shard, request } => {
                if self.check_epoch(from, epoch, None, env) {
                    self.on_slots_request(from, shard, request, env);
                }
            }
            ShardBody::SlotsAnswer { shard: _, answer } => {
                if self.check_epoch(from, epoch, None, env) {
                    self.on_slots_answer(from, answer, env);
                }
            }
        }
    }

    fn on_key_answer(&mut self, from: NodeId, answer: KeyAnswer, env: &mut impl Env) {
        // A replica sends an ordinary response to an item of a batch if an acknowledgement cannot express it.
        self.detach_op(answer.op(), env);

        match answer {
            KeyAnswer::Written { op, again, newer } => {
                self.on_write_ack(from, op, again, newer, env);
            }
            KeyAnswer::Found { op, record, horizon } => {
                self.on_read_response(from, op, record, horizon, env);
            }
            KeyAnswer::TooLate { op } => self.on_write_rejected(from, op, env),
            // A fence at our own epoch is obsolete: the request has already restarted on this ring.
            KeyAnswer::Fenced { op: _ } => {}
        }
    }

    fn on_slots_request(
        &mut self,
        from: NodeId,
        shard: u16,
        request: SlotsRequest,
        env: &mut impl Env,
    ) {
        match request {
            SlotsRequest::Compare { shards, pass } => {
                self.send_root_digest(from, (shard, shards), pass, env);
            }
            // The node has already routed the request to the right shard.
            SlotsRequest::Groups { shards, pass, part: _, parts: _, groups } => {
                self.compare_groups(from, (shard, shards), pass, &groups, env);
            }
            SlotsRequest::Versions { pass, ranges } => {
                self.compare_versions(from, shard, pass, ranges, env);
            }
            SlotsRequest::Pull { lacks } => self.on_pull_request(from, shard, lacks, env),
            SlotsRequest::Offer { offers } => self.on_offer(from, shard, offers, env),
            SlotsRequest::Tombstones { round, slots } => {
                self.on_gc_query(from, shard, round, slots, env);
            }
            SlotsRequest::Collect { slots } => self.on_purge_request(from, slots, env),
            SlotsRequest::Hints { records } => self.on_hints(from, shard, records, env),
            SlotsRequest::List { op, slot, from: position } => {
                self.on_scan_request(from, shard, op, slot, position, env);
            }
        }
    }

    fn on_slots_answer(&mut self, from: NodeId, answer: SlotsAnswer, env: &mut impl Env) {
        match answer {
            SlotsAnswer::Digest { pass, part, parts, digest } => {
                self.on_root_digest(from, pass, (part, parts), digest, env);
            }
            SlotsAnswer::Differ { pass, part, parts, groups, slots } => {
                self.on_slot_digests(from, pass, (part, parts), groups, slots, env);
            }
            SlotsAnswer::Newer { pass, parts } => self.on_versions_response(from, pass, parts, env),
            SlotsAnswer::Pulled { of, parts } => self.on_pull_response(from, of, parts, env),
            SlotsAnswer::Wanted { wants } => self.on_offer_response(from, wants, env),
            SlotsAnswer::Held { round, slots } => self.on_gc_response(from, round, slots, env),
            SlotsAnswer::Taken { versions } => self.on_hints_ack(from, versions, env),
            SlotsAnswer::Listed { op, listed } => self.on_scan_response(from, op, listed, env),
        }
    }

    /// Returns whether a message is from the current epoch. A key request from an earlier epoch is fenced, and other
    /// such messages are ignored. A message from a later epoch is dropped: the topology fetches the ring, and the
    /// sender retries.
    fn check_epoch(
        &self,
        from: NodeId,
        epoch: Epoch,
        op_to_fence: Option<OpId>,
        env: &mut impl Env,
    ) -> bool {
        if epoch > self.ring.epoch() {
            env.note(Counter::Behind);
        } else if epoch < self.ring.epoch()
            && let Some(op) = op_to_fence
        {
            env.note(Counter::Fenced);
            self.send(from, KeyAnswer::Fenced { op }, env);
        }
        epoch == self.ring.epoch()
    }

    fn timer(&mut self, timer: ShardTimer, env: &mut impl Env) {
        match timer {
            ShardTimer::Hedge => self.sweep_hedge(env),
            ShardTimer::Timeout => self.sweep_timeout(env),
            ShardTimer::Sync => {
                fires!(sync_every);
                self.anti_entropy_tick(env);
                env.set_timer(ShardTimer::Sync, self.config.sync_every);
            }
            ShardTimer::Probe => {
                fires!(probe_every);
                if self.guard.check_for_jump(env) {
                    env.note(Counter::ClockJumped);
                }
                if self.should_probe() {
                    self.probe(env);
                }
                self.journal_lead(env);
                env.set_timer(ShardTimer::Probe, self.next_probe_delay());
            }
            ShardTimer::Pull => {
                fires!(pull_every);
                self.transfer_round(env);
            }
            ShardTimer::Collect => self.gc_tick(env),
            ShardTimer::Hint => self.hint_tick(env),
            ShardTimer::Expire => self.expire_tick(env),
        }
    }

    /// Starts the pulls and handovers that the current ring requires, discarding those of any older ring.
    fn begin_transfers(&mut self, env: &mut impl Env) {
        self.pulls = Pulls::for_ring(&self.ring, &self.config);
        self.handovers = Handovers::for_ring(&self.ring, &self.config, &self.store);
        self.has_reported_synced = false;

        // If the timer is armed, its next round starts the new transfers.
        if !self.is_transfer_timer_armed {
            self.transfer_round(env);
        }
        if !self.hints.is_empty() {
            // A leaving node sends its hints without waiting for the timer.
            self.hint_round(env);
        }

        // This shard may have nothing to transfer.
        self.report_if_synced(env);
    }

    /// Runs the next round of pulls and handovers.
    fn transfer_round(&mut self, env: &mut impl Env) {
        self.pull_round(env);
        self.handover_round(env);

        self.is_transfer_timer_armed = !self.pulls.is_empty() || self.handovers.len() > 0;
        if self.is_transfer_timer_armed {
            let is_only_dropping = self.pulls.is_empty() && self.handovers.is_handed_over();
            let speedup = if is_only_dropping { 8 } else { 1 };
            env.set_timer(ShardTimer::Pull, Micros(self.config.pull_every.0.div_ceil(speedup)));
        }
    }

    /// Reports to the topology, once per joint ring, that this shard's transfers are complete.
    pub(super) fn report_if_synced(&mut self, env: &mut impl Env) {
        // A new replica must have pulled before the ring becomes final, or a quorum of the new set could miss a write.
        // A leaving member must have handed over, since it may hold the only copy of a write at ONE.
        let state = self.ring.states().get(self.config.node);
        let is_leaving = state == Some(MemberState::Leaving);
        let has_handed_over = !is_leaving || self.has_handed_over();
        if self.ring.is_joint()
            && !self.has_reported_synced
            && self.pulls.is_empty()
            && has_handed_over
            && self.may_become_established(env)
        {
            self.has_reported_synced = true;
            env.synced(self.ring.epoch());
        }
    }

    /// Switches to a newer ring. Requests in flight restart on it, and keep any version that they have.
    fn adopt(&mut self, ring: Arc<Ring>, env: &mut impl Env) {
        if ring.epoch() <= self.ring.epoch() {
            return;
        }

        // The items of a batch are counted against the previous ring's replicas, so they must be detached before the
        // ring changes.
        self.detach_all(|_, _| true, env);
        self.ring = ring;

        // The results of anti-entropy and the confirmations of a GC round hold only for the previous replicas.
        let ring = &self.ring;
        self.guard.adopt(ring, self.config.node);
        self.anti_entropy.adopt(ring, self.config.node);
        self.gc.round = None;

        // Probe now, so that writes are not rejected until the next probe tick.
        if self.guard.is_on() && !self.has_measured_clocks() {
            self.probe(env);
        }

        // Only responses from the current epoch count toward a quorum, so each request collects them again.
        for (op, pending) in std::mem::take(&mut self.pending) {
            env.note(Counter::Restarted);
            match pending {
                Pending::Put(put) => self.restart_put(op, put, env),
                Pending::Get(get) => self.restart_get(op, get, env),
                Pending::Scan(scan) => self.restart_scan(op, &scan, env),
            }
        }

        self.begin_transfers(env);
    }

    /// Handles the hedge timer: resends the requests that are overdue.
    fn sweep_hedge(&mut self, env: &mut impl Env) {
        let Some(before) = self.hedge.fired() else { return };

        // This detaches the overdue items of batches, so the loop below hedges them too.
        self.hedge_batches(before, env);

        let mut pending = std::mem::take(&mut self.pending);
        let mut completed = Vec::new();
        for (op, pending) in pending.range_mut(..before) {
            match pending {
                Pending::Put(put) => {
                    if self.retry_local_restore(put, env) {
                        completed.push(*op)
                    } else {
                        self.hedge_put(*op, put, env)
                    }
                }
                Pending::Get(get) => self.hedge_get(*op, get, env),
                Pending::Scan(scan) => self.hedge_scan(*op, scan, env),
            }
        }
        self.pending = pending;

        for op in completed {
            if let Some(Pending::Put(put)) = self.pending.remove(&op) {
                self.complete_or_reissue(op, put, env);
            }
        }

        let next = self.next_op;
        let is_idle = self.in_flight() == 0;
        let period = self.hedge_after();
        self.hedge.rearm(next, is_idle, period, env);
    }

    /// Handles the timeout timer, for the operations that were in flight when it was armed.
    fn sweep_timeout(&mut self, env: &mut impl Env) {
        let Some(before) = self.timeout.fired() else { return };
        self.detach_all(|first, _| first < before, env);

        // Operation ids increase, so those below `before` have had at least a full timeout.
        let young = self.pending.split_off(&before);
        for (_, pending) in std::mem::replace(&mut self.pending, young) {
            self.fail(&pending, env);
        }

        // The wait for the remaining acknowledgements of answered puts ends too. Each silent replica gets a hint.
        let young = self.hints.trailing.split_off(&before);
        for (_, put) in std::mem::replace(&mut self.hints.trailing, young) {
            self.hints.trailing_bytes -= put.bytes();
            self.hint(&put, env);
        }

        let is_idle = self.pending.is_empty()
            && self.hints.trailing.is_empty()
            && self.batches.all.is_empty();
        let next = self.next_op;
        self.timeout.rearm(next, is_idle, self.config.request_timeout, env);
    }

    /// Fails the puts that have no version yet or may still be reissued. A version assigned now would supersede writes
    /// that were acknowledged during the pause. All other puts keep their earlier version.
    fn on_pause(&mut self, env: &mut impl Env) {
        self.detach_all(|_, _| true, env);
        let awaits_version =
            |pending: &mut Pending| matches!(pending, Pending::Put(put) if put.awaits_version());
        let awaiting: Vec<_> = self.pending.extract_if(.., |_, p| awaits_version(p)).collect();
        for (_, pending) in awaiting {
            self.fail(&pending, env);
        }
    }

    /// Fails requests that their client has abandoned. A put must not get a new version, which could supersede the
    /// client's later writes: it keeps the version that it has, and without one it is never written.
    fn on_abandoned(&mut self, requests: &RangeInclusive<RequestId>, env: &mut impl Env) {
        self.detach_all(
            |_, batch| batch.items.iter().any(|item| requests.contains(&item.request)),
            env,
        );

        let is_among = |pending: &mut Pending| requests.contains(&pending.request());
        let abandoned: Vec<_> = self.pending.extract_if(.., |_, p| is_among(p)).collect();
        for (op, pending) in abandoned {
            pending.reply_timed_out(env);
            if let Pending::Put(put) = pending
                && put.is_writing()
            {
                // The replicas may be about to acknowledge it.
                self.track_trailing(op, put, env);
            }
        }
    }

    /// Times out a request. A put with a version may be on some replicas already, so the others get hints.
    fn fail(&mut self, pending: &Pending, env: &mut impl Env) {
        pending.reply_timed_out(env);
        if let Pending::Put(put) = pending {
            self.hint(put, env);
        }
    }
}
