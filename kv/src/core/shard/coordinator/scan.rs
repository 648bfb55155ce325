//! Scan coordination. The coordinator queries a majority of a slot's replicas, and returns the keys whose newest
//! version is live.
//!
//! Keys are ordered by hash, which is the same on every node and ring. A cursor is therefore just a hash position, and
//! any node can resume from it.

use super::get::first_choice;
use crate::core::{
    env::{Env, Note},
    message::{ShardBody, SlotsAnswer, SlotsRequest},
    quorum::Level,
    record::Listed,
    shard::state::{
        Pending, Shard,
        scans::{List, Outcome},
    },
    time::Timestamp,
    types::{NodeId, OpId, RequestId, Slot},
};

impl Shard {
    /// Scans a slot from a hash position.
    pub(crate) fn list(&mut self, asked: (RequestId, Slot, u32), env: &mut impl Env) {
        let op = self.issue_op();
        self.ask_for_keys(op, asked, Timestamp::default(), env);
    }

    /// Restarts a scan on the current ring.
    pub(crate) fn begin_list(&mut self, op: OpId, list: &List, env: &mut impl Env) {
        let asked = (list.request, list.slot, list.from);
        self.ask_for_keys(op, asked, Timestamp::default(), env);
    }

    fn ask_for_keys(
        &mut self,
        op: OpId,
        asked: (RequestId, Slot, u32),
        sure_upto: Timestamp,
        env: &mut impl Env,
    ) {
        let mut list = List::new(asked, self.ring.owners(asked.1).clone(), sure_upto);
        let me = self.config.node;
        if list.answered.owners().position(me).is_some() {
            list.hear(me, self.keys_of(list.slot, list.from, env.now()));
        }
        if self.is_listed(&list, env) {
            return;
        }
        let owners = list.answered.to_ask(Level::Quorum, first_choice(op), &self.silent);
        self.ask_owners(op, &list, owners, env);
        self.keep(op, Pending::List(list), env);
    }

    /// Replies once enough replicas have responded, or repeats the scan under a new operation id, so that responses
    /// that may predate a purge are ignored. Returns whether this operation is finished.
    fn is_listed(&mut self, list: &List, env: &mut impl Env) -> bool {
        match list.outcome() {
            None => return false,
            Some(Outcome::Reply(reply)) => env.reply(list.request, reply),
            Some(Outcome::Doubted(upto)) => {
                env.note(Note::ReadDoubted);
                let op = self.issue_op();
                self.ask_for_keys(op, (list.request, list.slot, list.from), upto, env);
            }
        }
        true
    }

    fn ask_owners(&self, op: OpId, list: &List, owners: Vec<NodeId>, env: &mut impl Env) {
        let (slot, from) = (list.slot, list.from);
        for owner in owners {
            self.ask_slots(owner, SlotsRequest::List { op, slot, from }, env);
        }
    }

    /// Returns this replica's page of a slot, from a hash position.
    fn keys_of(&self, slot: Slot, from: u32, now: Timestamp) -> Listed {
        let listed = self.store.list(slot, from, self.config.bounds.keys_listed, now);
        Listed { horizon: self.graves.horizon(slot), ..listed }
    }

    /// Sends the scan to every replica that has not responded: early at first, then rarely, because a response can hold
    /// thousands of keys.
    pub(crate) fn hedge_list(&self, op: OpId, list: &mut List, env: &mut impl Env) {
        list.hedges += 1;
        let seldom = self.config.request_timeout.0 / 3 / self.hedge_after().0.max(1);
        // Retry early a few times, because the replica may learn of our ring slightly later.
        let is_soon = matches!(list.hedges, 1 | 4 | 16);
        if is_soon || u64::from(list.hedges).is_multiple_of(seldom.max(2)) {
            env.note(Note::ReadHedged);
            self.ask_owners(op, list, list.answered.missing().collect(), env);
        }
    }

    /// Serves a coordinator's scan request.
    pub(crate) fn asked_for_keys(
        &self,
        from: NodeId,
        shard: u16,
        (op, slot, place): (OpId, Slot, u32),
        env: &mut impl Env,
    ) {
        if slot.0 < self.ring.size() && self.owns(slot, env) {
            // A replica with an untrusted clock reports no value as expired.
            let is_sure = self.guard.judge(self.peers(), &self.clock, env).is_ok();
            let now = if is_sure { env.now() } else { Timestamp::default() };
            let listed = self.keys_of(slot, place, now);
            let answer = SlotsAnswer::Listed { op, listed };
            self.send(from, ShardBody::SlotsAnswer { shard, answer }, env);
        }
    }

    /// Handles a replica's scan response.
    pub(crate) fn keys_told(&mut self, from: NodeId, op: OpId, listed: Listed, env: &mut impl Env) {
        let mut list = match self.pending.remove(&op) {
            Some(Pending::List(list)) => list,
            other => {
                self.pending.extend(other.map(|other| (op, other)));
                return env.note(Note::LateAnswer);
            }
        };
        list.hear(from, listed);
        if !self.is_listed(&list, env) {
            self.pending.insert(op, Pending::List(list));
        }
    }
}
