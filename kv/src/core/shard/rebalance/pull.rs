//! Pulls: on a joint ring, a node that gains a slot fetches it from enough old replicas to intersect each of their
//! majorities. Those replicas respond at the joint epoch, so they accept no further write of an earlier one.
//!
//! The node requests a few slots at a time, page by page, and requests the next page as soon as a non-empty one
//! arrives. Periodic rounds resend lost requests, and replace a silent replica with the next one. A newer ring resets
//! the progress but keeps the records, so a slot whose digests already agree is not transferred again.
//!
//! An incoming replica may hold leftover records that were deleted by tombstones since purged (`tombstone_gc.rs`). So
//! it adopts the old replicas' GC horizon, drops its records up to that horizon, and restarts the pull. The old
//! replicas have any of those records that are still valid.

use std::iter::once_with;

use crate::core::{
    env::{Counter, Env},
    message::{PulledPage, ShardBody, SlotPull, SlotsAnswer, SlotsRequest},
    node_map::NodeMap,
    ring::{NodeSet, slot_of},
    shard::state::{
        Shard,
        pulls::{
            Clearing, Pull, PullDetails, SILENT_ROUNDS, index_of, memoize_by_owners,
            memoize_by_progress,
        },
    },
    time::{Micros, Timestamp},
    types::{Key, NodeId, Slot},
};

impl Shard {
    /// Runs a round of pulls: requests the next few slots from the idle old replicas, and periodically from the silent
    /// ones.
    pub(crate) fn pull_round(&mut self, env: &mut impl Env) {
        self.clear_leftovers(env);

        for rounds in self.pulls.requested.values_mut() {
            *rounds += 1;
        }
        self.pulls.rounds = self.pulls.rounds.wrapping_add(1);
        if self.pulls.rounds.is_multiple_of(SILENT_ROUNDS) {
            // Some responses may have been lost.
            for (_, pull) in &mut self.pulls.slots {
                pull.requested = NodeSet::default();
            }
        }

        let is_due = |rounds: Option<u32>| rounds.is_none_or(|n| n % SILENT_ROUNDS == 0);
        self.send_pulls(usize::MAX, usize::MAX, is_due, env);
    }

    /// Follows a response with requests to the idle replicas. Each slot is requested from one replica at a time,
    /// because identical replicas have nothing to send once the first has sent everything.
    ///
    /// The next page holds about as many slots as were `answered`, and requesting hundreds would cost more than the
    /// records do. That limit is lifted for a replica with a different number of `shards`, which responds in several
    /// parts: each part would trigger a request for slots that the others left out, and pages would arrive several
    /// times.
    fn continue_pull(&mut self, answered: usize, shards: u16, env: &mut impl Env) {
        const MIN_SLOTS: usize = 32;
        let slots = if shards == self.config.shards {
            knob!(MIN_SLOTS).max(2 * answered)
        } else {
            usize::MAX
        };
        self.send_pulls(slots, 1, |rounds| rounds.is_none(), env);
    }

    /// Requests up to `max_slots` slots, each from up to `max_sources` old replicas. `is_due` selects the replicas by
    /// the age in rounds of their unanswered request, if any.
    fn send_pulls(
        &mut self,
        max_slots: usize,
        max_sources: usize,
        is_due: impl Fn(Option<u32>) -> bool,
        env: &mut impl Env,
    ) {
        if self.pulls.slots.is_empty() {
            return;
        }

        // Each old replica that is due gets one request, which lists all the slots to pull from it.
        let rounds = |node: &NodeId| self.pulls.requested.get(node).copied();
        let members = self.ring.states().iter();
        let others = members.filter(|(id, state)| state.is_old() && *id != self.config.node);
        let due = others.map(|(id, _)| id).filter(|id| is_due(rounds(id)));
        let mut lacks: NodeMap<Vec<SlotPull>> = due.map(|id| (id, Vec::new())).collect();
        if lacks.is_empty() {
            return;
        }

        // A slot's sources are the replicas that its quorum still needs, except those that are not due or already have
        // a request for it. Thousands of slots share their replicas and their progress, so both steps are memoized.
        let mut slots = std::mem::take(&mut self.pulls.slots);
        let mut due_and_silent = memoize_by_owners(&self.ring, |owners| {
            let due = owners.positions(|id| *id != self.config.node && is_due(rounds(id)));
            (due, owners.positions(|id| rounds(id) >= Some(SILENT_ROUNDS)))
        });
        let mut sources_of = memoize_by_progress(&self.ring, move |slot, owners, pull| {
            let (due, silent) = due_and_silent(slot);
            pull.sources(slot, owners, silent, max_sources).and(due).without(pull.requested)
        });

        // The digest lets a replica with the same records respond without sending any.
        let limit = slots.len().min(max_slots);
        let open = slots.iter_mut().filter(|(_, pull)| pull.details.clearing.is_none());
        let open = open.take(self.config.bounds.slots_pulled);
        let candidates = open.map(|(slot, pull)| (*slot, sources_of(*slot, pull), pull));
        let to_request = candidates.filter(|(_, sources, _)| !sources.is_empty());
        for (slot, sources, pull) in to_request.take(limit) {
            pull.requested = pull.requested.or(sources);
            let digest = self.pull_digest(slot, env);
            let begun = self.pull_attempt_id(pull);
            for node in self.ring.owners(slot).members(sources) {
                let lacks = lacks.get_mut(node).expect("every due replica has a request list");
                lacks.reserve(if lacks.is_empty() { limit } else { 0 });
                let after = || pull.details.after.get(&node).cloned();
                lacks.extend(once_with(|| SlotPull { slot, after: after(), digest, begun }));
            }
        }
        drop(sources_of);
        self.pulls.slots = slots;

        // A repeated request keeps the age of the first, so that the replica stays silent until it responds.
        for (node, lacks) in lacks.into_iter().filter(|(_, lacks)| !lacks.is_empty()) {
            match self.pulls.requested.get(&node) {
                Some(_) => env.note(Counter::PullHedged),
                None => drop(self.pulls.requested.insert(node, 0)),
            }
            self.send_slots_request(node, SlotsRequest::Pull { lacks }, env);
        }
    }

    /// Returns the digest for a pull request. After the clocks have been set back, a value that is live here may have
    /// expired at the source, under the same version. The slot is then requested as if it were empty.
    #[inline]
    fn pull_digest(&self, slot: Slot, env: &impl Env) -> u64 {
        let may_have_expired = self.lead(env) > Micros(0) && self.store.expiring_in(slot) > 0;
        if may_have_expired { 0 } else { self.store.digest(slot) }
    }

    /// Returns an id that distinguishes this attempt to pull a slot from earlier ones, including those before a
    /// restart. Responses to those do not reflect what this node holds now.
    pub(crate) fn pull_attempt_id(&self, pull: &Pull) -> u32 {
        let first = self.incarnation.0.wrapping_mul(1 << 8).wrapping_add(self.nonce as u32);
        first.wrapping_add(pull.details.restarts)
    }

    /// Serves a new replica's pull request.
    pub(crate) fn on_pull_request(
        &mut self,
        from: NodeId,
        shard: u16,
        lacks: Vec<SlotPull>,
        env: &mut impl Env,
    ) {
        // The request is from this shard's epoch, so every earlier epoch is already fenced here. The response therefore
        // covers every write that this replica will ever acknowledge on an earlier ring.
        let mut parts = Vec::with_capacity(lacks.len().min(self.config.bounds.slots_pulled));
        let mut budget = self.message_budget(self.config.page);
        let me = self.config.node;
        let mut is_ours =
            memoize_by_owners(&self.ring, |owners| owners.is_old(me) && owners.is_new(from));

        for SlotPull { slot, after, digest, begun } in lacks {
            if slot.0 >= self.ring.size() || !is_ours(slot) {
                continue;
            }

            // The horizon stands for the purged tombstones, so it is part of the slot even if the digests are equal.
            let horizon = self.gc.horizon(slot);
            if digest == self.store.digest(slot) {
                // Thousands of these are built in a row. `extend` constructs each in place, which `push` does not.
                let empty_part = || PulledPage {
                    slot,
                    after,
                    records: Vec::new(),
                    is_last: true,
                    horizon,
                    begun,
                };
                parts.extend(once_with(empty_part));
                continue;
            }

            let (records, is_last) = self.store.page(slot, after.as_ref(), &mut budget);
            if !is_last {
                env.note(Counter::PullPaged);
            }
            parts.push(PulledPage { slot, after, records, is_last, horizon, begun });
            if budget.is_exhausted() {
                break;
            }
        }

        if !parts.is_empty() {
            let answer = SlotsAnswer::Pulled { of: (self.config.shard, self.config.shards), parts };
            self.send(from, ShardBody::SlotsAnswer { shard, answer }, env);
        }
    }

    /// Adopts an old replica's GC horizon for a slot. Returns false if leftover records must be cleared first.
    fn adopt_horizon(
        &mut self,
        slot: Slot,
        pull: &mut Pull,
        horizon: Timestamp,
        env: &mut impl Env,
    ) -> bool {
        if pull.details.clearing.is_some() {
            return false;
        }

        // Nothing needs clearing if this node has already applied that horizon, or is an old replica, which holds no
        // value that a purged tombstone deleted.
        let is_unfinished = self.gc.unfinished.contains_key(&slot);
        if (horizon <= self.gc.horizon(slot) && !is_unfinished) || self.is_old_owner(slot) {
            return true;
        }

        let horizon = horizon.max(self.gc.horizon(slot));
        // Versions issued here from now on must be above the horizon.
        self.clock.observe(horizon, env);

        // Records that arrived since the request may be below the horizon too, and were not checked against it.
        let is_clear = self.store.count(slot) == 0;
        if is_clear {
            self.purge_up_to(slot, horizon, Vec::new(), env);
        } else {
            // The pull starts over under a new attempt id, because the clearing also drops records that are still
            // valid, and responses in flight were compared with them.
            let clearing = Some(Clearing { upto: horizon, after: None });
            let begun = pull.details.restarts + 1;
            *pull = Pull::default();
            *pull.details = PullDetails { clearing, restarts: begun, ..PullDetails::default() };
            self.pulls.clearing += 1;
        }
        is_clear
    }

    /// Drops a batch of leftover records that may have been deleted since.
    fn clear_leftovers(&mut self, env: &mut impl Env) {
        if self.pulls.clearing == 0 {
            return;
        }

        let mut budget = self.config.bounds.pages * self.config.short_page();
        let mut slots = std::mem::take(&mut self.pulls.slots);
        for (slot, pull) in slots.iter_mut().filter(|(_, pull)| pull.details.clearing.is_some()) {
            let Some(Clearing { upto, after }) =
                pull.details.clearing.as_mut().filter(|_| budget > 0)
            else {
                continue;
            };

            let (versions, is_last) = self.store.versions(*slot, after.as_ref(), budget);
            budget -= versions.len();
            *after = versions.last().map(|(key, _)| key.clone());
            let old = versions.into_iter().filter(|(_, version)| version.timestamp <= *upto);
            let keys: Vec<Key> = old.map(|(key, _)| key).collect();
            if !keys.is_empty() {
                env.note(Counter::LeftoversForgotten);
            }

            // The horizon is journaled only with the last page, so that a restart in between clears the slot again.
            self.purge_page(*slot, *upto, keys, is_last, env);
            if is_last {
                pull.details.clearing = None;
                self.pulls.clearing -= 1;
            }
        }
        self.pulls.slots = slots;
    }

    /// Handles a pull response from one shard of an old replica.
    pub(crate) fn on_pull_response(
        &mut self,
        from: NodeId,
        of: (u16, u16),
        parts: Vec<PulledPage>,
        env: &mut impl Env,
    ) {
        self.pulls.on_response(&self.ring, from, of);
        let before = self.pulls.len();
        let clearing = self.pulls.clearing;
        let mut has_progressed = false;

        let mut slots = std::mem::take(&mut self.pulls.slots);
        let mut last = 0;
        let mut is_complete = vec![false; slots.len()];
        for &PulledPage { slot, ref after, ref records, is_last, horizon, begun } in &parts {
            let Some(index) = index_of(slot, &slots, last) else { continue };
            last = index;
            let (_, pull) = &mut slots[index];

            // A page counts only if it belongs to this attempt and continues where the last one from that replica
            // ended. Otherwise the pull could complete with a gap.
            if !is_complete[index]
                && (self.pull_attempt_id(pull), pull.details.after.get(&from))
                    == (begun, after.as_ref())
                && self.adopt_horizon(slot, pull, horizon, env)
            {
                // A duplicate response must not trigger another request. Nor must an empty one: a round requests many
                // empty slots at once, whereas a follow-up requests only a few.
                has_progressed |= !records.is_empty();
                if let Some((key, _)) = records.last() {
                    pull.details.after.insert(from, key.clone());
                }

                // An old replica vouches for its records, so they bypass the horizon check.
                for (key, record) in records {
                    if slot_of(key.as_bytes(), self.ring.size()) == slot {
                        self.merge(slot, key, record, env);
                    }
                }

                // The slot is complete once enough old replicas have sent their last page to intersect every majority.
                // One of them then had each acknowledged quorum write.
                let owners = self.ring.owners(slot);
                if is_last && let Some(at) = owners.position(from) {
                    pull.done.insert(at);
                    if !pull.details.after.is_empty() {
                        pull.details.after.remove(&from);
                    }
                }
                is_complete[index] = pull.is_done(owners);
            }
        }

        // Queued slots take the place of the complete ones.
        let mut is_complete = is_complete.into_iter();
        slots.retain(|_| is_complete.next() == Some(false));
        self.pulls.slots = slots;
        self.pulls.activate_queued(&self.ring, &self.config);
        if self.pulls.len() < before {
            env.note(Counter::SlotsPulled);
        }

        // Start clearing now. Waiting for the next round each time would dominate the duration of a join.
        if self.pulls.clearing > clearing {
            self.clear_leftovers(env);
            has_progressed = true;
        }

        if has_progressed {
            let (_, shards) = of;
            self.continue_pull(parts.len(), shards, env);
        }
        self.report_if_synced(env);
    }
}
