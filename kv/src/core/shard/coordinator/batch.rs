//! Batched coordination: the requests that arrive together share one message to each replica, one acknowledgement and
//! one pending entry.
//!
//! Each request still begins where it stands among the inputs, with its version and its local read or write. Only its
//! messages wait, until the node sends the batch or the shard gets an input that is no request.
//!
//! A LINEARIZABLE write is in two batches. The first queries the versions of a majority, as in `put.rs`. Once that has
//! responded, the write gets its version, and goes on in a batch of writes under a new operation id.

use crate::core::{
    env::{Counter, Env, Reply, Request},
    message::MessageTag,
    message::{
        Body,
        batch::{
            BatchAck, BatchHeader, BatchItem, Fetched, ItemRequest, MAX_BATCH_ITEMS, fits_in_batch,
            indices,
        },
    },
    quorum::Level,
    record::{Record, RecordRef},
    shard::state::{
        Pending, Shard,
        batches::{Batch, BatchKind, Item, Share},
        requests::{Get, GetPhase, reply_found},
    },
    time::{Micros, Timestamp},
    types::{Key, NodeId, OpId, RequestId, Slot, Value},
};

/// For this long, the reads of all shards prefer the same peers, so that a pipeline's responses arrive together.
pub(super) const PEER_ROTATION: Micros = Micros::from_millis(16);
/// The number of items for which a new batch reserves room.
const INITIAL_ITEMS: usize = 16;

impl Shard {
    /// Begins a request in an open batch. Returns the request if it must run on its own.
    #[inline(always)]
    pub(crate) fn add_to_batch(
        &mut self,
        id: RequestId,
        slot: Slot,
        request: Request,
        env: &mut impl Env,
    ) -> Option<Request> {
        let me = self.config.node;
        let owners = self.ring.owners(slot);
        let is_owner = owners.position(me).is_some();

        // A batch counts acknowledgements in one replica set, and a joint ring has two. A key's only replica has no
        // peer to send a batch to.
        if self.ring.is_joint() || owners.are_only(me) {
            return Some(request);
        }

        // A coordinator that is a replica responds in this step, so it needs one acknowledgement fewer.
        let missing = (request.level().count_of(owners.all().len()) - usize::from(is_owner)) as u8;
        let item = |key, record, horizon| Item {
            request: id,
            key,
            slot,
            record,
            horizon,
            missing,
            needs_record: false,
            is_restore: false,
        };

        match request {
            // The query carries no value, so the size of that does not matter yet.
            Request::Put { key, value, level: level @ Level::Linearizable } => {
                let query = item(key, None, Timestamp(0));
                self.push_item(query, BatchKind::VersionQueries, level).values.push(value);
            }
            Request::Put { key, value, level } if fits_in_batch(value.as_ref()) => {
                self.write_in_batch(item(key, None, Timestamp(0)), value, level, is_owner, env);
            }
            // Anything but the common case is left to the general path, before this one has stored the record.
            Request::Restore { key, record, level }
                if is_owner
                    && missing > 0
                    && fits_in_batch(record.value.as_ref())
                    && self.check_clock_for(id, &record, env).is_ok() =>
            {
                if !self.store_if_newest(slot, &RecordRef::of(key.as_bytes(), &record), env) {
                    return Some(Request::Restore { key, record, level });
                }

                let restore = Item { is_restore: true, ..item(key, Some(record), Timestamp(0)) };
                self.push_item(restore, BatchKind::Writes, level);
                env.count_event(Counter::BatchItemRestored, 1);
            }
            // Without a record of its own to compare, the coordinator fetches one.
            Request::Get { key, level, at_least: None } if !is_owner => {
                let fetch = Item { needs_record: true, ..item(key, None, Timestamp(0)) };
                self.push_item(fetch, BatchKind::Reads, level);
            }
            Request::Get { key, level, at_least: None } if level.is_majority() => {
                // A replica that agrees sends no value, so its size does not matter.
                let record = self.store.get_in(slot, key.as_bytes());
                let horizon = self.horizon_of(slot, record.as_ref());
                self.push_item(item(key, record, horizon), BatchKind::Reads, level);
            }
            other => return Some(other),
        }
        None
    }

    /// Gives a put its version, stores it if this node is a replica, and adds it to the open batch of writes.
    #[inline(always)]
    fn write_in_batch(
        &mut self,
        item: Item,
        value: Option<Value>,
        level: Level,
        is_owner: bool,
        env: &mut impl Env,
    ) {
        let Item { request, slot, .. } = item;
        let Some(version) = self.first_version(request, value.as_ref(), env) else { return };
        let record = Record { version, value };

        // If the local store refuses the record, the put may have to be reissued or rejected, which only the general
        // path does.
        let stays_in_batch = fits_in_batch(record.value.as_ref())
            && (!is_owner
                || self.store_if_newest(slot, &RecordRef::of(item.key.as_bytes(), &record), env));
        if !stays_in_batch {
            return self.put_versioned(request, item.key, slot, record, level, env);
        }

        // At ONE and SESSION, the local write meets the level. The other replicas still get the record.
        if item.missing == 0 {
            env.reply(request, Reply::Written(version));
        }
        self.push_item(Item { record: Some(record), ..item }, BatchKind::Writes, level);
    }

    /// Starts the write phase of the puts whose version queries a majority has answered. The clock has observed the
    /// answers.
    fn write_queried(&mut self, queried: Vec<(Item, Option<Value>)>, env: &mut impl Env) {
        probe!(crate::knobs::reach("batches: a write followed its version query"));
        let level = Level::Linearizable;
        for (item, value) in queried {
            let owners = self.ring.owners(item.slot);
            let is_owner = owners.position(self.config.node).is_some();
            let missing = (level.count_of(owners.all().len()) - usize::from(is_owner)) as u8;
            self.write_in_batch(Item { missing, ..item }, value, level, is_owner, env);
        }
        self.send_batches(env);
    }

    /// Adds an item to the open batch of its kind, and returns that batch.
    #[inline(always)]
    fn push_item(&mut self, item: Item, kind: BatchKind, level: Level) -> &mut Batch {
        // A batch has one level, and one bit for each item. If the open one cannot take this item, another begins.
        let open = &mut self.batches.open[kind as usize];
        let mut capacity = INITIAL_ITEMS;
        if let Some(closed) =
            open.take_if(|batch| batch.level != level || batch.items.len() == MAX_BATCH_ITEMS)
        {
            capacity = capacity.max(closed.items.len());
            self.batches.closed.push(closed);
        }

        let batch = open.get_or_insert_with(|| Batch {
            kind,
            level,
            items: Vec::with_capacity(capacity),
            values: Vec::with_capacity(if kind == BatchKind::VersionQueries {
                capacity
            } else {
                0
            }),
            shares: Vec::new(),
            attached: 0,
            unanswered: 0,
            zone_local: 0,
            bytes: 0,
            hedges: 0,
        });

        let bit = 1 << batch.items.len();
        batch.attached |= bit;
        batch.unanswered |= if item.missing > 0 { bit } else { 0 };
        batch.bytes += item.record.as_ref().map_or(0, |record| record.bytes(&item.key));
        self.batches.attached += 1;
        self.batches.unanswered += usize::from(item.missing > 0);
        batch.items.push(item);
        batch
    }

    /// Sends the unsent batches.
    #[inline]
    pub fn send_batches(&mut self, env: &mut impl Env) {
        for batch in std::mem::take(&mut self.batches.closed) {
            self.send_batch(batch, env);
        }
        for kind in 0..self.batches.open.len() {
            if let Some(batch) = self.batches.open[kind].take() {
                self.send_batch(batch, env);
            }
        }
    }

    /// Returns whether a batch is open.
    pub(crate) fn has_open_batches(&self) -> bool {
        self.batches.open.iter().any(Option::is_some)
    }

    /// Returns the number of unsent batches that take no more requests.
    pub(crate) fn closed_batches(&self) -> usize {
        self.batches.closed.len()
    }

    /// Returns whether the unsent batches may wait for more requests. A write that has its reply must not.
    pub(crate) fn may_defer_batches(&self) -> bool {
        let mut unsent = self.batches.open.iter().flatten().chain(&self.batches.closed);
        unsent.all(|batch| batch.attached == batch.unanswered)
    }

    /// Sends each replica its share of a batch, and tracks the batch as in flight.
    fn send_batch(&mut self, mut batch: Batch, env: &mut impl Env) {
        // Each item gets an operation id of its own, under which it continues if it is detached.
        let first = self.next_op;
        let count = batch.items.len();
        self.next_op = first.plus(count);
        env.count_event(Counter::BatchSent, 1);
        env.count_event(Counter::BatchItemSent, count);

        // Each item is encoded once, whatever the number of its replicas.
        let record_bytes = if batch.is_write() { batch.bytes } else { 0 };
        let mut encoded = Vec::with_capacity(count * size_of::<Key>() * 3 + record_bytes);
        let turn = env.uptime().0 / PEER_ROTATION.0;
        let mut peers = Vec::new();
        let mut ends = [0; MAX_BATCH_ITEMS + 1];
        for (index, item) in batch.items.iter().enumerate() {
            let key = item.key.as_bytes();
            let batch_item = match &item.record {
                Some(record) if batch.is_write() => {
                    BatchItem::write(index as u8, RecordRef::of(key, record))
                }
                _ if batch.kind == BatchKind::VersionQueries => {
                    BatchItem { index: index as u8, key, request: ItemRequest::VersionQuery }
                }
                _ if item.needs_record => {
                    BatchItem { index: index as u8, key, request: ItemRequest::Fetch }
                }
                held => BatchItem::comparison(index as u8, key, held.as_ref()),
            };
            batch_item.encode(&mut encoded);
            ends[index + 1] = encoded.len() as u32;

            // A write goes to all replicas, and any other item only to as many as its level needs.
            self.rank_peers(item.slot, turn, &mut peers);
            if !batch.is_write() {
                peers.sort_unstable_by_key(|(rank, _)| *rank);
                peers.truncate(item.missing.into());
            }

            // A fetch goes first to a replica in this zone alone, so that the value crosses no zone. The others
            // confirm its version afterwards.
            if item.needs_record
                && let [(_, nearest), _, ..] = peers[..]
                && self.is_zone_peer(nearest)
            {
                peers.truncate(1);
                batch.zone_local |= 1 << index;
            }

            for &(_, peer) in &peers {
                Share::of(peer, &mut batch.shares).sent |= 1 << index;
            }
        }

        let header = BatchHeader { first, shards: self.config.shards };
        for share in &batch.shares {
            let items = indices(share.sent)
                .map(|index| &encoded[ends[index] as usize..ends[index + 1] as usize]);
            self.send(share.peer, Body::tagged_with(MessageTag::Batch, &header, items), env);
        }

        let last = first.plus(count - 1);
        let unanswered = batch.unanswered;
        self.batches.bytes += batch.bytes;
        self.batches.all.insert(first, batch);

        if unanswered != 0 {
            let hedge_after = self.hedge_after();
            self.hedge.register(last, hedge_after, env);
        }
        self.timeout.register(last, self.config.request_timeout, env);

        // Without hints, nothing waits for the remaining acknowledgements of a write that has its reply.
        if self.config.max_hints == 0 {
            self.batches.release(first, !unanswered);
        }
        self.limit_trailing_batches(env);
    }

    /// Lists the other replicas of a slot, with their ranks. The reads of one turn prefer the same peers: responsive
    /// ones, and among them those in this zone, and then in the nearest.
    #[inline]
    pub(super) fn rank_peers(&self, slot: Slot, turn: u64, peers: &mut Vec<(u64, NodeId)>) {
        const MIX: u64 = 0x9e37_79b9_7f4a_7c15;
        let me = self.config.node;
        let salt = (turn + u64::from(me.0)).wrapping_mul(MIX) >> 32;

        // The rank sorts by class, in its top two bits, then by distance, and then by a hash that changes with each turn.
        peers.clear();
        for peer in self.ring.owners(slot).all().iter().filter(|peer| **peer != me) {
            let mixed = (salt ^ u64::from(peer.0).wrapping_mul(MIX)).wrapping_mul(MIX);
            let is_remote = self.ring.crosses_zones(me, *peer);
            let class = u64::from(self.avoided().contains(peer)) << 1 | u64::from(is_remote);
            let distance = if is_remote { self.round_trips.distance(*peer) } else { 0 };
            peers.push((class << 62 | u64::from(distance) << 54 | mixed >> 10, *peer));
        }
    }

    /// Handles a replica's responses to fetches. Returns the items on which it agrees with the earlier responses, and
    /// detaches the others.
    pub(crate) fn on_fetched<'a>(
        &mut self,
        from: NodeId,
        first: OpId,
        responses: impl Iterator<Item = (usize, Fetched<'a>)>,
        env: &mut impl Env,
    ) -> u64 {
        let mut batch = self.batches.all.get_mut(&first);
        let bytes_before = batch.as_ref().map_or(0, |batch| batch.bytes);

        let mut agreed = 0;
        let mut others = Vec::new();
        for (index, fetched) in responses {
            let (version, horizon) = fetched.summary();
            self.clock.observe(version.map_or(horizon, |version| version.timestamp), env);
            if batch.as_mut().is_some_and(|batch| batch.accept(index, fetched)) {
                agreed |= 1 << index
            } else {
                others.push((first.plus(index), fetched.record(), horizon))
            }
        }
        self.batches.bytes += batch.map_or(0, |batch| batch.bytes) - bytes_before;

        // A response that differs may call for read repair, so its item continues as an ordinary get.
        for (op, record, horizon) in others {
            self.detach_op(op, env);
            self.on_read_response(from, op, record, horizon, env);
        }
        agreed
    }

    /// Handles a replica's acknowledgement of a batch.
    pub(crate) fn on_batch_ack(&mut self, from: NodeId, ack: BatchAck, env: &mut impl Env) {
        // Later writes must be newer than the versions that the replica has reported, and the tombstones that it has purged.
        self.clock.observe(ack.horizon, env);

        let mut detached = ack.items;
        let mut queried = Vec::new();
        if let Some(batch) =
            self.batches.all.get_mut(&ack.first).filter(|batch| batch.is_write() == ack.is_write)
            && let Some(share) = batch.shares.iter_mut().find(|share| share.peer == from)
        {
            detached &= !batch.attached;

            // An acknowledgement may be duplicated, and a replica must count only once for each item.
            let fresh = ack.items & batch.attached & share.sent & !share.acknowledged;
            share.acknowledged |= fresh;
            for index in indices(fresh & batch.unanswered) {
                let item = &mut batch.items[index];
                item.missing -= 1;
                if item.missing == 0 {
                    batch.unanswered &= !(1 << index);
                    self.batches.unanswered -= 1;
                    match (batch.kind, &item.record) {
                        (BatchKind::Writes, Some(record)) => {
                            env.reply(item.request, Reply::Written(record.version))
                        }
                        (BatchKind::VersionQueries, _) => {
                            queried.push((item.clone(), batch.values[index].take()))
                        }
                        _ => reply_found(item.request, item.record.take(), &self.guard, env),
                    }
                }
            }

            // An answered write stays until every replica has it, because it may still become a hint.
            let awaited =
                batch.shares.iter().fold(0, |all, share| all | share.sent & !share.acknowledged);
            let may_become_hints = batch.is_write() && self.config.max_hints > 0;
            let kept = batch.unanswered | if may_become_hints { awaited } else { 0 };
            let fetched = fresh & batch.zone_local;
            self.batches.release(ack.first, !kept);

            // A replica in this zone has returned these records, so the others can confirm their versions.
            if fetched != 0 {
                self.confirm_items(ack.first, fetched, from, env);
            }
        }

        if !queried.is_empty() {
            self.write_queried(queried, env);
        }

        // For an item that was detached in the meantime, the bit stands for the ordinary response.
        for op in indices(detached).map(|index| ack.first.plus(index)) {
            if ack.is_write {
                self.on_write_ack(from, op, false, None, env)
            } else {
                self.on_agreement(from, op, env)
            }
        }
    }

    /// Counts a replica that agrees with the first response to a detached read: this node's own, or one from its zone.
    /// For a detached put, counts the replica's response to its version query.
    fn on_agreement(&mut self, from: NodeId, op: OpId, env: &mut impl Env) {
        let first = match self.pending.get(&op) {
            Some(Pending::Get(Get { phase: GetPhase::Querying { answers, .. }, .. })) => {
                answers.first()
            }
            Some(Pending::Put(_)) => {
                return self.on_read_response(from, op, None, Timestamp(0), env);
            }
            Some(Pending::Get(_) | Pending::Scan(_)) | None => None,
        };

        match first.map(|first| first.record.clone()) {
            // The acknowledgement has the highest horizon of several slots, which must not count as this slot's.
            Some(record) => self.on_read_response(from, op, record, Timestamp(0), env),
            None => env.note(Counter::LateAnswer),
        }
    }

    /// Detaches the items without a reply from the batches before `before` that are due to be hedged.
    pub(crate) fn hedge_batches(&mut self, before: OpId, env: &mut impl Env) {
        let waiting = self.batches.all.range(..before).filter(|(_, batch)| batch.unanswered != 0);
        let is_due = |batch: &Batch| {
            let is_awaited =
                |share: &&Share| share.sent & !share.acknowledged & batch.unanswered != 0;
            let awaited = batch.shares.iter().filter(is_awaited).map(|share| share.peer);
            self.should_hedge(self.overdue_ticks(batch.hedges + 1, awaited), 0, batch.is_write())
        };
        let waiting = waiting.map(|(first, batch)| (*first, batch.unanswered, is_due(batch)));

        for (first, items, is_due) in Vec::from_iter(waiting) {
            if is_due {
                self.detach(first, items, env);
            } else if let Some(batch) = self.batches.all.get_mut(&first) {
                batch.hedges += 1;
            }
        }
    }
}
