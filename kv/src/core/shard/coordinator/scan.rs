//! Scan coordination. The coordinator queries a majority of a slot's replicas, and returns the keys whose newest
//! version is live.
//!
//! Keys are ordered by hash, which is the same on every node and ring. A cursor is therefore just a hash position, and
//! any node can resume from it.

use super::get::first_choice;
use crate::core::{
    env::{Counter, Env},
    message::{ShardBody, SlotsAnswer, SlotsRequest},
    quorum::Level,
    record::Listed,
    shard::state::{
        Pending, Shard,
        scans::{Outcome, Scan, ScanTarget},
    },
    time::Timestamp,
    types::{NodeId, OpId, Slot},
};

impl Shard {
    /// Scans a slot from a hash position.
    pub(crate) fn scan(&mut self, target: ScanTarget, env: &mut impl Env) {
        let op = self.issue_op();
        self.begin_scan_round(op, target, Timestamp::default(), env);
    }

    /// Restarts a scan on the current ring.
    pub(crate) fn restart_scan(&mut self, op: OpId, scan: &Scan, env: &mut impl Env) {
        self.begin_scan_round(op, scan.target(), Timestamp::default(), env);
    }

    fn begin_scan_round(
        &mut self,
        op: OpId,
        target: ScanTarget,
        verified_upto: Timestamp,
        env: &mut impl Env,
    ) {
        let ScanTarget { request, slot, from } = target;
        let owners = self.ring.owners(slot).clone();
        let mut scan = Scan::new((request, slot, from), owners, verified_upto);

        // A coordinator that is a replica responds first, without a message.
        let me = self.config.node;
        if scan.answered.owners().position(me).is_some() {
            scan.add_response(me, self.scan_page(scan.slot, scan.from, env));
        }
        if self.advance_scan(&scan, env) {
            return;
        }

        let owners = scan.answered.select_nearest(
            Level::Quorum,
            first_choice(op),
            &self.silent,
            self.distance(),
        );
        self.send_scan(op, &scan, owners, env);
        self.track_pending(op, Pending::Scan(scan), env);
    }

    /// Replies once enough replicas have responded, or repeats the scan under a new operation id, so that responses
    /// that may predate a purge are ignored. Returns whether this operation is finished.
    fn advance_scan(&mut self, scan: &Scan, env: &mut impl Env) -> bool {
        match scan.outcome() {
            None => return false,
            Some(Outcome::Reply(reply)) => env.reply(scan.request, reply),
            Some(Outcome::Recheck(upto)) => {
                env.note(Counter::ReadDoubted);
                let op = self.issue_op();
                self.begin_scan_round(op, scan.target(), upto, env);
            }
        }
        true
    }

    fn send_scan(&self, op: OpId, scan: &Scan, owners: Vec<NodeId>, env: &mut impl Env) {
        let slot = scan.slot;
        let from = scan.from;
        for owner in owners {
            self.send_slots_request(owner, SlotsRequest::List { op, slot, from }, env);
        }
    }

    /// Returns this replica's page of a slot, from a hash position.
    fn scan_page(&self, slot: Slot, from: u32, env: &impl Env) -> Listed {
        // A replica whose clock is in doubt reports no value as expired.
        let is_clock_trusted = self.guard.check_expired_read(env).is_ok();
        let now = if is_clock_trusted { env.now() } else { Timestamp::default() };

        let listed = self.store.list(slot, from, self.config.bounds.keys_listed, now);
        Listed { horizon: self.gc.horizon(slot), ..listed }
    }

    /// Sends the scan to every replica that has not responded: early at first, then rarely, because a response can hold
    /// thousands of keys.
    pub(crate) fn hedge_scan(&self, op: OpId, scan: &mut Scan, env: &mut impl Env) {
        scan.hedges += 1;
        let ticks = self.overdue_ticks(scan.hedges, scan.answered.missing());
        let resend_ticks = self.config.request_timeout.0 / 3 / self.hedge_after().0.max(1);

        // Retry early a few times, because the replica may learn of our ring slightly later.
        let is_soon = matches!(ticks, 1 | 4 | 16);
        if is_soon || ticks > 0 && u64::from(ticks).is_multiple_of(resend_ticks.max(2)) {
            env.note(Counter::ReadHedged);
            self.send_scan(op, scan, scan.answered.missing().collect(), env);
        }
    }

    /// Serves a coordinator's scan request.
    pub(crate) fn on_scan_request(
        &self,
        from: NodeId,
        shard: u16,
        op: OpId,
        slot: Slot,
        position: u32,
        env: &mut impl Env,
    ) {
        if slot.0 < self.ring.size() && self.owns(slot, env) {
            let listed = self.scan_page(slot, position, env);
            let answer = SlotsAnswer::Listed { op, listed };
            self.send(from, ShardBody::SlotsAnswer { shard, answer }, env);
        }
    }

    /// Handles a replica's scan response.
    pub(crate) fn on_scan_response(
        &mut self,
        from: NodeId,
        op: OpId,
        listed: Listed,
        env: &mut impl Env,
    ) {
        let mut scan = match self.pending.remove(&op) {
            Some(Pending::Scan(scan)) => scan,
            other => {
                self.pending.extend(other.map(|other| (op, other)));
                return env.note(Counter::LateAnswer);
            }
        };

        scan.add_response(from, listed);
        if !self.advance_scan(&scan, env) {
            self.pending.insert(op, Pending::Scan(scan));
        }
    }
}
