//! Write coordination: a put is sent to all replicas at once, and succeeds when enough of them have made it durable.
//!
//! Of two consecutive puts, the later must win. Timestamps alone do not ensure that: a coordinator whose clock is
//! behind could have its write acknowledged and yet lose to the earlier one.
//!
//! At QUORUM and ALL, such a write is *reissued*. The put gets its version immediately, and each acknowledgement
//! reports the replica's version if that is newer. If any counted acknowledgement does, the coordinator writes again
//! under a version above everything reported. One reissue is enough: a majority has reported, so every quorum write
//! that was acknowledged before the put began is now older, and anything still newer is concurrent. At LINEARIZABLE,
//! the coordinator instead reads a majority's versions first, and writes once under a higher one.
//!
//! Source: Attiya, Bar-Noy and Dolev, "Sharing Memory Robustly in Message-Passing Systems" (1995), with multiple
//! writers as in Lynch and Shvartsman, "Robust Emulation of Shared Memory" (1997).

use crate::core::{
    env::{Counter, Env, Failure, Reply, Request},
    message::{KeyRequest, batch::fits_in_batch},
    quorum::{Level, Tally},
    record::{Record, Version},
    ring::{NodeSet, Owners},
    shard::{
        replica::TooLate,
        state::{
            Pending, Shard,
            requests::{Attempt, Put, PutPhase},
        },
    },
    time::{ClockError, Timestamp},
    types::{Key, NodeId, OpId, RequestId, Slot, Value},
};

impl Shard {
    /// Starts a put, which is a delete if it has no value.
    pub(crate) fn put(
        &mut self,
        request: RequestId,
        key: Key,
        slot: Slot,
        value: Option<Value>,
        level: Level,
        env: &mut impl Env,
    ) {
        let op = self.issue_op();
        let owners = self.ring.owners(slot).clone();

        // A key's only replica meets every level by its own write.
        if owners.are_only(self.config.node) {
            let Some(version) = self.first_version(request, value.as_ref(), env) else { return };
            let record = Record { version, value };
            if let Ok(None) = self.store_write(slot, &key, &record, Timestamp(0), env) {
                return env.reply(request, Reply::Written(version));
            }

            // The store has a newer version or rejected the record, so take the general path.
            return self.put_versioned(request, key, slot, record, level, env);
        }

        // Only in a batch does the first phase fetch no record, which is probably as large as the new value.
        if level == Level::Linearizable && !fits_in_batch(value.as_ref()) && !self.ring.is_joint() {
            let unbatched =
                self.add_to_batch(request, slot, Request::Put { key, value, level }, env);
            debug_assert!(unbatched.is_none(), "a batch takes any version query on a final ring");
            return self.send_batches(env);
        }

        // Only LINEARIZABLE pays a round trip to learn the replicas' versions first. The other levels trust the clock,
        // and QUORUM and ALL reissue the write if that was wrong.
        let phase = PutPhase::Querying { value, answered: Tally::new(owners) };
        let put = Put { request, key, slot, level, phase, hedges: 0 };
        if level == Level::Linearizable {
            self.query_versions(op, put, env);
        } else {
            self.write(op, put, env);
        }
    }

    /// Starts the write phase of a put that has its first version.
    pub(super) fn put_versioned(
        &mut self,
        request: RequestId,
        key: Key,
        slot: Slot,
        record: Record,
        level: Level,
        env: &mut impl Env,
    ) {
        let op = self.issue_op();
        let acknowledged = Tally::new(self.ring.owners(slot).clone());
        let phase = PutPhase::Writing { record, acknowledged, attempt: Attempt::First };
        self.begin_writing(op, Put { request, key, slot, level, phase, hedges: 0 }, env);
    }

    /// Writes a record from a backup, or a conditional command's result, to all replicas under its original version.
    pub(crate) fn put_restored(
        &mut self,
        request: RequestId,
        key: Key,
        slot: Slot,
        record: Record,
        level: Level,
        env: &mut impl Env,
    ) {
        if let Err(clock_check) = self.check_clock_for(request, &record, env) {
            env.note(Counter::ClockRefused);
            env.reply(request, Reply::Failed(Failure::Clock(clock_check)));
            return;
        }

        let acknowledged = Tally::new(self.ring.owners(slot).clone());
        // A restore is never reissued, so newer records win.
        let phase = PutPhase::Writing {
            record,
            acknowledged,
            attempt: Attempt::Restored(NodeSet::default()),
        };
        let put = Put { request, key, slot, level, phase, hedges: 0 };
        let op = self.issue_op();
        self.begin_writing(op, put, env);
    }

    /// Checks that the clock is trusted, and that a record to restore is not too far ahead of it.
    pub(super) fn check_clock_for(
        &self,
        request: RequestId,
        record: &Record,
        env: &impl Env,
    ) -> Result<(), ClockError> {
        self.guard.check_write(self.peer_count(), &self.clock, env)?;

        // Versions stay ahead after the clocks have been set back. Such a version must not block the result of a conditional
        // command, which is already decided, nor a record that this shard's writes outrank anyway.
        if request.is_of_proposer() || self.clock.has_seen(record.version.timestamp) {
            return Ok(());
        }
        self.guard.check_record(record.version.timestamp, env)
    }

    /// Restarts a put on the current ring. The put keeps its version, if any, but responses from older epochs are
    /// discarded.
    pub(crate) fn restart_put(&mut self, op: OpId, mut put: Put, env: &mut impl Env) {
        let empty_tally = Tally::new(self.ring.owners(put.slot).clone());
        // Reset the backoff: peers that learn of the ring slightly later drop what is sent now.
        put.hedges = 0;
        let may_reissue = put.may_reissue();

        match &mut put.phase {
            PutPhase::Querying { answered, .. } => {
                *answered = empty_tally;
                self.query_versions(op, put, env);
            }
            PutPhase::Writing { record, acknowledged, attempt } => {
                *acknowledged = empty_tally;
                match attempt {
                    Attempt::Restored(rejected_by) => *rejected_by = NodeSet::default(),
                    // Other nodes may have owned the key since, and acknowledged a newer write.
                    Attempt::SoleReplica
                        if !is_sole_replica(acknowledged.owners(), self.config.node) =>
                    {
                        // Of two pipelined writes, the first must not be reissued above the second.
                        let newest = self.store.version(put.key.as_bytes());
                        let later = newest.filter(|newest| *newest > record.version);
                        let is_ours = later.is_some_and(|later| later.node == self.config.node);
                        if is_ours && may_reissue {
                            return env.reply(put.request, Reply::Failed(Failure::Timeout));
                        }
                        *attempt = Attempt::First;
                    }
                    Attempt::First
                    | Attempt::Superseded
                    | Attempt::SoleReplica
                    | Attempt::Reissued => {}
                }
                self.begin_writing(op, put, env);
            }
        }
    }

    /// Runs the first phase of a LINEARIZABLE put, which reads the versions of a majority.
    fn query_versions(&mut self, op: OpId, mut put: Put, env: &mut impl Env) {
        if let PutPhase::Querying { answered, .. } = &mut put.phase {
            // This node's clock is already past every version that it stores, so no lookup is needed.
            answered.count(self.config.node);
            if answered.meets(put.level) {
                self.write(op, put, env);
                return;
            }
        }

        self.send_put(op, &put, env);
        self.track_pending(op, Pending::Put(put), env);
    }

    /// Counts a replica's response in the first phase of a LINEARIZABLE put. The clock has already observed its
    /// version.
    pub(crate) fn on_version_response(
        &mut self,
        from: NodeId,
        op: OpId,
        mut put: Put,
        env: &mut impl Env,
    ) {
        let PutPhase::Querying { answered, .. } = &mut put.phase else {
            env.note(Counter::LateAnswer);
            self.pending.insert(op, Pending::Put(put));
            return;
        };

        // Once a majority has responded, the clock is past every quorum write that was acknowledged before this put
        // began. The version that it issues next outranks them all, so no reissue is needed.
        answered.count(from);
        if answered.meets(put.level) {
            put.hedges = 0;
            self.write(op, put, env);
        } else {
            self.pending.insert(op, Pending::Put(put));
        }
    }

    /// Issues a version for a request, or fails the request if the clock is untrusted.
    pub(super) fn first_version(
        &mut self,
        request: RequestId,
        value: Option<&Value>,
        env: &mut impl Env,
    ) -> Option<Version> {
        let mut version = self.issue_version(env);
        // The expiry time comes from this node's clock. If that is behind, the replicas would discard the value early.
        if version.is_ok() && value.is_some_and(|value| value.deadline().is_some()) {
            version = self.check_clock_for_expiry(env).and(version);
            if version.is_err() {
                probe!(crate::knobs::reach("clocks: the winner of a tie rejected a TTL"));
            }
        }

        if let Err(error) = version {
            env.note(Counter::ClockRefused);
            env.reply(request, Reply::Failed(Failure::Clock(error)));
        }
        version.ok()
    }

    /// Issues a version above all that this shard has seen, provided that the clock is trusted.
    #[inline]
    pub(crate) fn issue_version(&mut self, env: &mut impl Env) -> Result<Version, ClockError> {
        // A jump of the wall clock invalidates the measurements of the peers' clocks. Probing at once shortens the time
        // in which writes are refused.
        if self.guard.check_for_jump(env) {
            env.note(Counter::ClockJumped);
            self.probe(env);
        }

        self.guard.check_write(self.peer_count(), &self.clock, env)?;
        Ok(Version { timestamp: self.clock.issue(env), node: self.config.node })
    }

    /// Assigns the first version and starts the write phase.
    fn write(&mut self, op: OpId, mut put: Put, env: &mut impl Env) {
        let value = match &put.phase {
            PutPhase::Querying { value, .. } => value.as_ref(),
            PutPhase::Writing { .. } => None,
        };
        let Some(version) = self.first_version(put.request, value, env) else { return };

        if let PutPhase::Querying { value, answered } = &mut put.phase {
            let record = Record { version, value: value.take() };
            let owners = answered.owners();
            let is_sole_replica = is_sole_replica(owners, self.config.node);
            let attempt = if is_sole_replica { Attempt::SoleReplica } else { Attempt::First };
            let acknowledged = Tally::new(owners.clone());
            put.phase = PutPhase::Writing { record, acknowledged, attempt };
        }
        self.begin_writing(op, put, env);
    }

    /// Runs one attempt of the write phase: stores the record here, and sends it to the replicas that have not
    /// acknowledged it.
    fn begin_writing(&mut self, op: OpId, mut put: Put, env: &mut impl Env) {
        let me = self.config.node;

        // A coordinator that is a replica acknowledges like any other, and that includes reporting a newer version.
        if let PutPhase::Writing { record, acknowledged, attempt } = &put.phase
            && acknowledged.owners().position(me).is_some()
        {
            let again = attempt.is_last();
            match self.store_write(put.slot, &put.key, record, Timestamp(0), env) {
                Ok(newer) => drop(put.acknowledge(me, again, newer.is_some())),
                Err(TooLate) if put.record_rejection(me) => {
                    return env.reply(put.request, Reply::Failed(put.rejection_failure()));
                }
                Err(TooLate) => {}
            }
        }

        // All replicas get the record, even if the level is already met. The level decides only when the client gets
        // its reply.
        self.send_put(op, &put, env);
        if put.is_acknowledged() {
            self.complete_or_reissue(op, put, env)
        } else {
            self.track_pending(op, Pending::Put(put), env)
        }
    }

    /// Handles a replica's acknowledgement of a put or a read repair. `newer` is the replica's version, if that is
    /// higher.
    pub(crate) fn on_write_ack(
        &mut self,
        from: NodeId,
        op: OpId,
        again: bool,
        newer: Option<Version>,
        env: &mut impl Env,
    ) {
        // A reissue takes its version from the clock, which must therefore pass every version that is reported.
        if let Some(newer) = newer {
            self.clock.observe(newer.timestamp, env);
        }

        let is_complete = match self.pending.get_mut(&op) {
            Some(Pending::Put(put)) => {
                if !put.acknowledge(from, again, newer.is_some()) {
                    env.note(Counter::LateAnswer);
                }
                put.is_acknowledged()
            }
            Some(Pending::Get(get)) => get.on_repair_ack(from, &self.guard, env),
            Some(Pending::Scan(_)) => false,
            None => {
                // The client has its reply, but the acknowledgement still saves the replica a hint.
                env.note(Counter::LateAnswer);
                self.on_trailing_ack(from, op, again);
                false
            }
        };

        if is_complete && let Some(Pending::Put(put)) = self.pending.remove(&op) {
            self.complete_or_reissue(op, put, env);
        }
    }

    /// Handles a replica's rejection of a record at or below its GC horizon.
    pub(crate) fn on_write_rejected(&mut self, from: NodeId, op: OpId, env: &mut impl Env) {
        if let Some(Pending::Put(put)) = self.pending.get_mut(&op)
            && put.record_rejection(from)
        {
            env.reply(put.request, Reply::Failed(put.rejection_failure()));

            // The horizon can be above a recent version only if the clocks have been set back. The response to a read
            // takes this shard's clock past it, so that the client's retry succeeds.
            let is_recent = matches!(&put.phase, PutPhase::Writing { record, .. }
                if record.version.timestamp.plus(self.config.gc_grace) > env.now());
            let key = put.key.clone();
            self.pending.remove(&op);
            if is_recent {
                let op = self.issue_op();
                self.send(from, KeyRequest::Read { op, key }, env);
            }
        }
    }

    /// Completes a put that has met its level, or reissues it if a replica reported a newer version.
    ///
    /// The second version is the successor of the highest timestamp that this shard has seen. It does not read the wall
    /// clock, so the clock guard does not apply: however far ahead the version is, some replica already holds one as
    /// far ahead.
    pub(crate) fn complete_or_reissue(&mut self, op: OpId, mut put: Put, env: &mut impl Env) {
        let PutPhase::Writing { record, acknowledged, attempt } = &mut put.phase else { return };

        // No counted replica has a newer version, or this attempt may not be reissued. The put stays until the
        // remaining replicas acknowledge it, or get hints.
        if *attempt != Attempt::Superseded {
            env.reply(put.request, Reply::Written(record.version));
            self.track_trailing(op, put, env);
            return;
        }

        // The newer version may belong to a write that was acknowledged before this one began, and this one must win.
        // Write the same value again, and collect a new quorum: the acknowledgements so far cover only the first
        // version.
        env.note(Counter::WriteReissued);
        record.version.timestamp = self.clock.issue_next(env);
        *acknowledged = Tally::new(acknowledged.owners().clone());
        *attempt = Attempt::Reissued;
        put.hedges = 0;
        self.begin_writing(op, put, env);
    }

    /// Retries the local write of a restored record that this node rejected before it had pulled the key. Returns
    /// whether that succeeded and the put now meets its level.
    pub(crate) fn retry_local_restore(&mut self, put: &mut Put, env: &mut impl Env) -> bool {
        let me = self.config.node;
        let PutPhase::Writing { record, acknowledged, attempt: Attempt::Restored(_) } = &put.phase
        else {
            return false;
        };
        if !acknowledged.missing().any(|owner| owner == me) {
            return false;
        }

        let result = self.store_write(put.slot, &put.key, record, Timestamp(0), env);
        result.is_ok_and(|newer| put.acknowledge(me, true, newer.is_some()))
            && put.is_acknowledged()
    }

    /// Resends a put to the silent replicas, with exponential backoff.
    pub(crate) fn hedge_put(&mut self, op: OpId, put: &mut Put, env: &mut impl Env) {
        put.hedges += 1;
        let (PutPhase::Querying { answered: tally, .. }
        | PutPhase::Writing { acknowledged: tally, .. }) = &put.phase;
        let ticks = self.overdue_ticks(put.hedges, tally.missing());

        let bytes = match &put.phase {
            PutPhase::Querying { .. } if ticks == 1 => 0,
            // The responses carry the entire record.
            PutPhase::Querying { .. } => self.largest_record(),
            PutPhase::Writing { record, .. } => record.bytes(&put.key),
        };

        if self.should_hedge(ticks, bytes, put.is_writing()) {
            env.note(match put.phase {
                PutPhase::Querying { .. } => Counter::VersionsHedged,
                PutPhase::Writing { .. } => Counter::WriteHedged,
            });
            self.send_put(op, put, env);
        }
    }

    /// Sends the current phase's request to every replica that has not responded.
    fn send_put(&self, op: OpId, put: &Put, env: &mut impl Env) {
        match &put.phase {
            PutPhase::Querying { answered, .. } => {
                for owner in answered.missing() {
                    self.send(owner, KeyRequest::Read { op, key: put.key.clone() }, env);
                }
            }
            PutPhase::Writing { record, acknowledged, attempt } => {
                let again = attempt.is_last();
                // If this node is missing, it rejected the record, which it may later receive from the others.
                let me = self.config.node;
                for owner in acknowledged.missing().filter(|owner| *owner != me) {
                    let key = put.key.clone();
                    let record = record.clone();
                    let sure_upto = Timestamp(0);
                    let write = KeyRequest::Write { op, again, key, record, sure_upto };
                    self.send(owner, write, env);
                }
            }
        }
    }
}

/// Returns whether a node is the only old replica.
fn is_sole_replica(owners: &Owners, node: NodeId) -> bool {
    owners.members(owners.old()).eq([node])
}
