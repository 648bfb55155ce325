//! Routing of a peer's messages to the local state machines.
//!
//! A node assigns a slot to the shard `slot % shards`, and nodes may differ in their number of shards. So a request
//! from one shard of a peer may concern several local shards. A reply names the local shard that sent the request.
//!
//! The parameter `batch` collects the inputs of the local machines. A *peer's batch* is a message with several
//! requests.

use crate::{
    core::{
        conditional::{RegisterInput, RegisterMessage},
        detector::DetectorInput,
        message::Body,
        message::{Message, Offer, ShardBody, SlotsRequest, batch::BatchHeader},
        record::Record,
        ring::slot_of,
        shard::{Input, may_share},
        types::{Epoch, Key, NodeId, Slot},
    },
    node::{
        io::{outbox::Batch, ports::Ports},
        state::Node,
    },
};

/// The origin of a multi-slot request: a peer, its epoch and its shard.
#[derive(Clone, Copy)]
struct Sender {
    node: NodeId,
    epoch: Epoch,
    shard: u16,
}

impl Sender {
    /// Wraps a request of this sender as an input for a local shard.
    fn input(self, request: SlotsRequest) -> Input {
        let body = ShardBody::SlotsRequest { shard: self.shard, request };
        Input::Message(self.node, Message { epoch: self.epoch, body })
    }
}

impl<P: Ports> Node<P> {
    /// Routes a message from a peer's shard to the local shards that it concerns.
    pub(crate) fn route(&self, batch: &mut Batch, from: NodeId, message: Message<ShardBody>) {
        let Message { epoch, body } = message;
        let shard = match body {
            ShardBody::SlotsRequest { shard, request } => {
                self.split(batch, Sender { node: from, epoch, shard }, request);
                return;
            }
            ShardBody::KeyAnswer(ref answer) => usize::from(answer.op().shard),
            ShardBody::SlotsAnswer { shard, .. } => usize::from(shard),
            ShardBody::Delta { slot, .. } => self.shard_of(slot),
            // Any shard can answer a clock probe. Treating the peer's shard index as a slot maps it to a local one.
            ShardBody::Probe { shard, .. } => self.shard_of(Slot(shard)),
            // Every shard needs the clock measurement.
            ShardBody::ProbeReply { .. } => {
                for inputs in &mut batch.shards {
                    inputs.push(Input::Message(from, Message { epoch, body: body.clone() }));
                }
                return;
            }
        };

        // An index out of range cannot be the reply to a request of this node.
        if let Some(inputs) = batch.shards.get_mut(shard) {
            inputs.push(Input::Message(from, Message { epoch, body }));
        }
    }

    /// Routes a message whose content is still encoded.
    pub(crate) fn route_encoded(&self, batch: &mut Batch, from: NodeId, message: Message) {
        match &message.body {
            Body::Swim(bytes) => batch.detector.push(DetectorInput::Gossip(from, bytes.clone())),
            Body::Register(_) => {
                if let Some(decoded) = RegisterMessage::decode(&message) {
                    batch.registers.push(RegisterInput::Message(from, decoded));
                }
            }
            Body::RegisterBundle(bundle) => {
                // One malformed message drops the entire bundle.
                let decoded =
                    RegisterMessage::decode_bundle(message.epoch, bundle).unwrap_or_default();
                let inputs = decoded.into_iter().map(|it| RegisterInput::Message(from, it));
                batch.registers.extend(inputs);
            }
            Body::Latency(content) => {
                if let Some(decoded) = content.decode() {
                    batch.latency.push((from, decoded));
                }
            }
            Body::Batch(encoded) => {
                let Some((header, _)) = encoded.decode() else { return };
                self.route_batch(batch, from, header, message);
            }
            Body::BatchAck(encoded) => {
                // The operation id of the batch's first item names the local shard that sent it.
                if let Some(first) = encoded.first()
                    && let Some(messages) = batch.peer_batches.get_mut(usize::from(first.shard))
                {
                    messages.push((from, message));
                }
            }
            // Every shard has a hybrid clock of its own.
            Body::HybridTime(_) => {
                for messages in &mut batch.peer_batches {
                    messages.push((from, message.clone()));
                }
            }
            // A server handles these itself.
            Body::Script(_) => {}
            Body::KeyRequest(_) | Body::Shard(_) | Body::Topology(_) => {
                unreachable!("the caller routes these by value")
            }
        }
    }

    /// Routes a peer's batch to the shards that may have its slots.
    fn route_batch(&self, batch: &mut Batch, from: NodeId, header: BatchHeader, message: Message) {
        let our_count = u16::try_from(self.shards.len()).expect("at most 2^16 - 1 shards");
        let peer_count = header.shards;
        let peer_shard = header.first.shard;
        let is_malformed = peer_shard >= peer_count;
        if is_malformed {
            return;
        }

        // With the same number of shards, both nodes divide the slots alike.
        if peer_count == our_count {
            batch.peer_batches[usize::from(peer_shard)].push((from, message));
            return;
        }

        for (index, messages) in (0..our_count).zip(&mut batch.peer_batches) {
            if may_share((peer_shard, peer_count), (index, our_count)) {
                messages.push((from, message.clone()));
            }
        }
    }

    /// Splits a multi-slot request among the local shards by slot. The peer may have a different number of shards.
    fn split(&self, batch: &mut Batch, sender: Sender, request: SlotsRequest) {
        match request {
            // A comparison covers all slots of the sender's shard, so it goes to each shard that may have some of them.
            SlotsRequest::Compare { shards: peer_count, .. } => {
                let our_count = u16::try_from(self.shards.len()).expect("at most 2^16 - 1 shards");
                for (index, inputs) in (0..our_count).zip(&mut batch.shards) {
                    if may_share((sender.shard, peer_count), (index, our_count)) {
                        inputs.push(sender.input(request.clone()));
                    }
                }
            }
            // Addressed to one local shard, and valid only if the number of shards has not changed.
            SlotsRequest::Groups { part: our_shard, parts: assumed_count, .. } => {
                let is_count_current = usize::from(assumed_count) == self.shards.len();
                if is_count_current
                    && let Some(inputs) = batch.shards.get_mut(usize::from(our_shard))
                {
                    inputs.push(sender.input(request));
                }
            }
            SlotsRequest::Versions { pass, ranges } => {
                let request = |ranges| SlotsRequest::Versions { pass, ranges };
                self.split_list(batch, sender, ranges, |range| range.slot, request);
            }
            SlotsRequest::Pull { lacks } => {
                let request = |lacks| SlotsRequest::Pull { lacks };
                self.split_list(batch, sender, lacks, |lack| lack.slot, request);
            }
            SlotsRequest::Offer { offers } => {
                let request = |offers| SlotsRequest::Offer { offers };
                self.split_list(batch, sender, offers, Offer::slot, request);
            }
            SlotsRequest::Tombstones { round, slots } => {
                let request = |slots| SlotsRequest::Tombstones { round, slots };
                self.split_list(batch, sender, slots, |(slot, _)| *slot, request);
            }
            SlotsRequest::Collect { slots } => {
                let request = |slots| SlotsRequest::Collect { slots };
                self.split_list(batch, sender, slots, |(slot, _)| *slot, request);
            }
            SlotsRequest::List { slot, .. } => {
                batch.shards[self.shard_of(slot)].push(sender.input(request));
            }
            SlotsRequest::Hints { records } => {
                let request = |records| SlotsRequest::Hints { records };
                let slot = |(key, _): &(Key, Record)| slot_of(key.as_bytes(), self.ring_size);
                self.split_list(batch, sender, records, slot, request);
            }
        }
    }

    /// Partitions a list by shard, and sends each shard a request with its part.
    /// `slot_of` returns the slot of an item, and `request` builds the request for a part.
    fn split_list<T>(
        &self,
        batch: &mut Batch,
        sender: Sender,
        list: Vec<T>,
        slot_of: impl Fn(&T) -> Slot,
        request: impl Fn(Vec<T>) -> SlotsRequest,
    ) {
        let shards = self.shards.len();
        let shard_of = |item: &T| self.shard_of(slot_of(item));

        // Common case: if the peer has the same number of shards, all items belong to one of ours.
        if let Some(only) = list.first().map(shard_of)
            && list.iter().all(|item| shard_of(item) == only)
        {
            batch.shards[only].push(sender.input(request(list)));
            return;
        }

        let mut lists: Vec<Vec<T>> = (0..shards).map(|_| Vec::new()).collect();
        for item in list {
            lists[shard_of(&item)].push(item);
        }
        for (inputs, list) in batch.shards.iter_mut().zip(lists) {
            if !list.is_empty() {
                inputs.push(sender.input(request(list)));
            }
        }
    }
}
