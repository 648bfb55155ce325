//! Read coordination. A get queries as many replicas as its level needs, and returns the newest record. If the
//! responses of a quorum read differ, it first runs a [read repair](super::read_repair).
//!
//! At ONE and SESSION, one replica is queried. At SESSION its response counts only if it is at least as new as what the
//! connection has seen; otherwise the next replica is tried, until none is left.
//!
//! Source: Terry et al., "Session Guarantees for Weakly Consistent Replicated Data" (1994).

use crate::core::{
    env::{Counter, Env, Failure, Reply},
    message::KeyRequest,
    quorum::{Level, Tally},
    record::{Record, Version},
    shard::state::{
        Pending, Shard,
        requests::{Get, GetPhase, ReadResponse, newest, reply_found, suspect_horizon},
    },
    time::Timestamp,
    types::{Key, NodeId, OpId, RequestId, Slot},
};

impl Shard {
    /// Starts a get. At SESSION, `at_least` is the version that the connection has seen.
    pub(crate) fn get(
        &mut self,
        request: RequestId,
        key: Key,
        slot: Slot,
        level: Level,
        at_least: Option<Version>,
        env: &mut impl Env,
    ) {
        let op = self.issue_op();
        let owners = self.ring.owners(slot);

        // A key's only replica has no peer to query or to repair.
        if owners.are_only(self.config.node) && at_least.is_none() {
            return reply_found(request, self.store.get_in(slot, key.as_bytes()), &self.guard, env);
        }

        let phase = GetPhase::querying(owners.clone());
        let get = Get {
            request,
            key,
            slot,
            level,
            at_least,
            verified_upto: Timestamp::default(),
            phase,
            is_zone_local: false,
            hedges: 0,
        };
        self.begin_read_round(op, get, env);
    }

    /// Restarts a get on the current ring, discarding the responses from older epochs.
    pub(crate) fn restart_get(&mut self, op: OpId, mut get: Get, env: &mut impl Env) {
        get.phase = GetPhase::querying(self.ring.owners(get.slot).clone());
        get.verified_upto = Timestamp::default();
        get.hedges = 0;
        self.begin_read_round(op, get, env);
    }

    /// Repeats the read under a new operation id, so that late responses to the first read, which may predate a purge,
    /// are ignored.
    pub(super) fn read_again(&mut self, get: &Get, verified_upto: Timestamp, env: &mut impl Env) {
        env.note(Counter::ReadDoubted);
        let op = self.issue_op();
        let phase = GetPhase::querying(self.ring.owners(get.slot).clone());
        self.begin_read_round(op, Get { phase, verified_upto, hedges: 0, ..get.clone() }, env);
    }

    /// Queries the replicas of a get that has no responses yet.
    fn begin_read_round(&mut self, op: OpId, mut get: Get, env: &mut impl Env) {
        let me = self.config.node;
        get.is_zone_local = false;

        // A coordinator that is a replica responds first, without a message. That may already meet the level.
        let is_owner = match &get.phase {
            GetPhase::Querying { answered, .. } => answered.owners().position(me).is_some(),
            GetPhase::Repairing { .. } => false,
        };
        if is_owner {
            let record = self.store.get_in(get.slot, get.key.as_bytes());
            let horizon = self.horizon_of(get.slot, record.as_ref());
            Self::add_read_response(&mut get, ReadResponse { from: me, record, horizon }, env);
        }
        if self.advance_get(op, &mut get, env) {
            return;
        }

        // Query only as many replicas as the level still needs, starting in this zone if possible. If one of them is
        // silent, the hedge timer reaches the others.
        if let GetPhase::Querying { answered, .. } = &get.phase {
            let first =
                answered.missing().position(|it| self.is_zone_peer(it)).unwrap_or(first_choice(op));
            for owner in answered.select_nearest(get.level, first, self.avoided(), self.distance())
            {
                self.send(owner, KeyRequest::Read { op, key: get.key.clone() }, env);
            }
        }
        self.track_pending(op, Pending::Get(get), env);
    }

    /// Handles a replica's response to a read request.
    pub(crate) fn on_read_response(
        &mut self,
        from: NodeId,
        op: OpId,
        record: Option<Record>,
        horizon: Timestamp,
        env: &mut impl Env,
    ) {
        // Later writes of this shard must be newer than what it has read, or than the tombstones that the replica has
        // purged. The first phase of a LINEARIZABLE put needs nothing else from the response.
        let newest =
            record.as_ref().map_or(horizon, |record| record.version.timestamp.max(horizon));
        self.clock.observe(newest, env);

        let mut get = match self.pending.remove(&op) {
            Some(Pending::Get(get)) => get,
            Some(Pending::Put(put)) => return self.on_version_response(from, op, put, env),
            Some(Pending::Scan(scan)) => {
                self.pending.insert(op, Pending::Scan(scan));
                return;
            }
            None => return env.note(Counter::LateAnswer),
        };

        Self::add_read_response(&mut get, ReadResponse { from, record, horizon }, env);
        if !self.advance_get(op, &mut get, env) {
            // The replica in this zone has responded, so the others need only confirm its version.
            if std::mem::take(&mut get.is_zone_local) {
                self.confirm_get(op, &get, env);
            }
            self.pending.insert(op, Pending::Get(get));
        }
    }

    fn add_read_response(get: &mut Get, answer: ReadResponse, env: &mut impl Env) {
        match &mut get.phase {
            GetPhase::Querying { answered, answers } => {
                if answered.count(answer.from) {
                    answers.push(answer);
                }
            }
            // The response is late, but a replica that already holds the record counts toward the repair.
            GetPhase::Repairing { record, holding } => {
                env.note(Counter::LateAnswer);
                if answer.has(Some(record), env.now()) {
                    holding.count(answer.from);
                }
            }
        }
    }

    /// Replies, or starts read repair, once enough replicas have responded. Returns whether the operation is finished.
    pub(super) fn advance_get(&mut self, op: OpId, get: &mut Get, env: &mut impl Env) -> bool {
        match &mut get.phase {
            GetPhase::Querying { answered, answers } => {
                // Any two majorities intersect. So once a majority has responded, the newest record among the responses
                // is at least as new as every quorum write that was acknowledged before the read began.
                if !answered.meets_for_read(get.level) {
                    return false;
                }
                let newest = newest(answers, answered.owners());

                // A session must not go back behind what it has seen.
                if get.level == Level::Session
                    && newest.as_ref().map(|record| record.version) < get.at_least
                {
                    return self.query_next_replica(op, get, env);
                }

                // One replica may have returned a value just before it received the tombstone, and another nothing just
                // after purging it. That looks like a write that the second has missed, and a repair would resurrect
                // the value. So read again: a replica that still has the value then proves that it was not deleted.
                if get.level.is_majority()
                    && let Some(upto) =
                        suspect_horizon(answers, answered.owners(), newest.as_ref(), env.now())
                    && newest.as_ref().is_some_and(|r| r.version.timestamp > get.verified_upto)
                {
                    self.read_again(get, upto, env);
                    return true;
                }

                // In the common case all responses agree. They already meet the level, so no repair is needed. ONE and
                // SESSION never repair.
                let mut all = answers.iter();
                if !get.level.is_majority()
                    || all.all(|answer| answer.has(newest.as_ref(), env.now()))
                {
                    reply_found(get.request, newest, &self.guard, env);
                    return true;
                }

                // The responses differ, so the newest record may be on a minority only, and a later read could miss it.
                // It may be returned only once a majority is known to hold it.
                let (holders, stale): (Vec<&ReadResponse>, Vec<&ReadResponse>) =
                    answers.iter().partition(|answer| answer.has(newest.as_ref(), env.now()));
                let mut holding = Tally::new(answered.owners().clone());
                for holder in holders {
                    holding.count(holder.from);
                }
                let needs_repair = !holding.meets(Level::Quorum);
                let Some(record) = newest.clone().filter(|_| needs_repair) else {
                    reply_found(get.request, newest, &self.guard, env);
                    return true;
                };

                env.note(Counter::ReadRepaired);
                let stale = stale.iter().map(|answer| answer.from).collect();
                self.begin_read_repair(op, get, record, holding, stale, env)
            }
            GetPhase::Repairing { .. } => get.reply_if_repaired(&self.guard, env),
        }
    }

    /// Tries the next replica when all responses to a SESSION read are older than what the connection has seen. Returns
    /// whether the operation is finished.
    fn query_next_replica(&self, op: OpId, get: &Get, env: &mut impl Env) -> bool {
        let GetPhase::Querying { answered, answers } = &get.phase else { return false };

        // Every response is empty, with a GC horizon that covers the version seen.
        let is_purged = |seen: Version| {
            let mut all = answers.iter();
            all.all(|answer| answer.record.is_none() && seen.timestamp <= answer.horizon)
        };
        if get.at_least.is_some_and(is_purged) && answered.meets_in_old(Level::Quorum) {
            // The key was deleted, and a majority has purged the tombstone. The other replicas may be down.
            env.reply(get.request, Reply::Found(None));
            return true;
        }

        match answered.next_old(first_choice(op)) {
            Some(owner) => {
                env.note(Counter::SessionBehind);
                self.send(owner, KeyRequest::Read { op, key: get.key.clone() }, env);
                false
            }
            None => {
                env.note(Counter::SessionStale);
                env.reply(get.request, Reply::Failed(Failure::Stale));
                true
            }
        }
    }

    /// Sends the read or the repair to every replica that has not responded, queried or not, with exponential backoff.
    pub(crate) fn hedge_get(&mut self, op: OpId, get: &mut Get, env: &mut impl Env) {
        get.hedges += 1;
        let ticks = match &get.phase {
            // It has queried only a replica in this zone so far.
            GetPhase::Querying { .. } if get.is_zone_local => get.hedges,
            GetPhase::Querying { answered, .. } => {
                self.overdue_ticks(get.hedges, answered.missing())
            }
            GetPhase::Repairing { holding, .. } => {
                self.overdue_ticks(get.hedges, holding.missing())
            }
        };

        let bytes = match &get.phase {
            // The first hedge is early, to reach other replicas. Later ones allow time for a large response.
            GetPhase::Querying { .. } if ticks == 1 => 0,
            GetPhase::Querying { .. } => self.largest_record(),
            GetPhase::Repairing { record, .. } => record.bytes(&get.key),
        };
        let is_write = matches!(get.phase, GetPhase::Repairing { .. });
        if !self.should_hedge(ticks, bytes, is_write) {
            return;
        }

        match &get.phase {
            GetPhase::Querying { answered, .. } => {
                env.note(Counter::ReadHedged);
                get.is_zone_local = false;
                self.send_reads(op, &get.key, answered, env);
            }
            GetPhase::Repairing { record, holding } => {
                env.note(Counter::RepairHedged);
                // If this node is missing, it rejected the record.
                for owner in holding.missing().filter(|owner| *owner != self.config.node) {
                    self.send(owner, get.repair_request(op, record), env);
                }
            }
        }
    }

    fn send_reads(&self, op: OpId, key: &Key, answered: &Tally, env: &mut impl Env) {
        for owner in answered.missing() {
            self.send(owner, KeyRequest::Read { op, key: key.clone() }, env);
        }
    }
}

/// Returns the rotation offset that picks an operation's first replica, to spread reads. The offset is remixed every
/// eight operations; otherwise a client that alternates reads and writes would always read from the same replica.
pub(crate) fn first_choice(op: OpId) -> usize {
    const MIX: u64 = 0x9e37_79b9_7f4a_7c15;
    let order = (op.sequence / 8).wrapping_mul(MIX) >> 56;
    usize::try_from((op.sequence + order) % 256).expect("a value below 256 fits in usize")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn first_choice_spreads_reads_evenly_for_any_interleaving() {
        for (every, owners) in (1..=16).flat_map(|every| (2..=5).map(move |owners| (every, owners)))
        {
            let mut reads = vec![0; owners];
            for read in 0..6_000 {
                reads[first_choice(OpId { shard: 0, sequence: read * every }) % owners] += 1;
            }
            let fair = 6_000 / owners;
            let is_fair = |reads: &usize| reads.abs_diff(fair) < fair / 5;
            assert!(reads.iter().all(is_fair), "one read per {every} operations: {reads:?}");
        }
    }
}
