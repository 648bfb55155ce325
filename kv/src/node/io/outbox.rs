//! Batches of inputs to a node, and outboxes of its outputs.

use std::sync::Arc;

use crate::{
    core::{
        conditional::{LatencyMessage, RegisterInput, Registers},
        detector::DetectorInput,
        env::{Reply, Request},
        message::Message,
        ring::Ring,
        shard::Input,
        topology::TopologyInput,
        types::{Epoch, NodeId, RequestId},
    },
    node::pause::era::Era,
};

/// Outputs that have not been sent yet.
#[derive(Debug, Default)]
pub struct Outbox {
    /// Messages to peers.
    pub messages: Vec<(NodeId, Message)>,
    /// Replies to clients.
    pub replies: Vec<(RequestId, Reply)>,
    /// Boxed, because it is rarely present and an outbox is created and moved for each step.
    pub(crate) internal: Option<Box<InternalEvents>>,
}

/// Events from one of a node's state machines to its others.
#[derive(Debug, Default)]
pub(crate) struct InternalEvents {
    /// Rings for the shards.
    pub(crate) rings: Vec<Arc<Ring>>,
    /// Shards that have finished their part of a ring change, for the topology.
    pub(crate) synced: Vec<(u16, Epoch)>,
    /// Inputs for the register machine: its own votes, and the shards' replies.
    pub(crate) registers: Vec<RegisterInput>,
    /// The register machine's requests, for the shards.
    pub(crate) requests: Vec<(RequestId, Request)>,
    pub(crate) changed: ChangedSets,
    /// The era in which a majority confirmed the ring, and that ring's epoch.
    pub(crate) confirmed: Option<(Era, Epoch)>,
}

/// Which of the detector's sets have changed. The sets themselves stay in the detector, because threads deliver events in
/// any order.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct ChangedSets {
    pub(crate) silent: bool,
    pub(crate) gone: bool,
    pub(crate) dead_joiners: bool,
}

impl ChangedSets {
    pub(crate) fn any(self) -> bool {
        self.silent || self.gone || self.dead_joiners
    }
}

impl InternalEvents {
    fn marks(&self) -> [usize; 3] {
        [self.rings.len(), self.synced.len(), self.registers.len()]
    }

    pub(crate) fn is_empty(&self) -> bool {
        let is_about_rings = !self.rings.is_empty() || !self.synced.is_empty();
        let is_about_registers = !self.registers.is_empty() || !self.requests.is_empty();
        !is_about_rings && !self.changed.any() && !is_about_registers && self.confirmed.is_none()
    }
}

impl Outbox {
    /// Returns whether the outbox has no outputs.
    pub fn is_empty(&self) -> bool {
        self.messages.is_empty() && self.replies.is_empty() && self.internal.is_none()
    }

    /// Returns the internal events for appending, allocating them if needed.
    pub(crate) fn internal(&mut self) -> &mut InternalEvents {
        self.internal.get_or_insert_default()
    }

    /// Adds a shard's reply, for a client or for the register machine.
    #[inline(always)]
    pub(crate) fn reply(&mut self, request: RequestId, reply: Reply) {
        if Registers::is_own(request) {
            self.internal().registers.push(RegisterInput::Reply(request, reply))
        } else {
            self.replies.push((request, reply))
        }
    }

    #[inline]
    pub(crate) fn marks(&self) -> [usize; 5] {
        let [rings, synced, registers] =
            self.internal.as_deref().map(InternalEvents::marks).unwrap_or_default();
        [self.messages.len(), self.replies.len(), rings, synced, registers]
    }

    /// Extracts the messages added since [`Outbox::marks`] that do not depend on a record being durable.
    pub(crate) fn take_requests(
        &mut self,
        [messages, ..]: [usize; 5],
        into: &mut Vec<(NodeId, Message)>,
    ) {
        let is_independent =
            |(_, message): &mut (NodeId, Message)| message.body.is_independent_of_records();
        into.extend(self.messages.extract_if(messages.., is_independent));
    }

    /// Moves the outputs added since [`Outbox::marks`] to another outbox.
    pub(crate) fn move_since(
        &mut self,
        [messages, replies, rings, synced, registers]: [usize; 5],
        to: &mut Self,
    ) {
        to.messages.extend(self.messages.drain(messages..));
        to.replies.extend(self.replies.drain(replies..));
        if let Some(internal) = &mut self.internal
            && internal.marks() != [rings, synced, registers]
        {
            to.internal().rings.extend(internal.rings.drain(rings..));
            to.internal().synced.extend(internal.synced.drain(synced..));
            to.internal().registers.extend(internal.registers.drain(registers..));
            self.internal.take_if(|internal| internal.is_empty());
        }
    }

    /// Appends the contents of another outbox.
    pub(crate) fn append(&mut self, mut other: Self) {
        self.messages.append(&mut other.messages);
        self.replies.append(&mut other.replies);
        let Some(mut other) = other.internal else { return };
        let internal = self.internal();
        internal.rings.append(&mut other.rings);
        internal.synced.append(&mut other.synced);
        internal.registers.append(&mut other.registers);
        internal.requests.append(&mut other.requests);
        internal.changed.silent |= other.changed.silent;
        internal.changed.gone |= other.changed.gone;
        internal.changed.dead_joiners |= other.changed.dead_joiners;
        internal.confirmed = other.confirmed.max(internal.confirmed);
    }
}

/// Inputs, grouped by the state machine that they are for. Callers reuse a batch to avoid allocations.
#[derive(Debug)]
pub struct Batch {
    pub(crate) shards: Vec<Vec<Input>>,
    /// For each shard, the peers' batches and their acknowledgements.
    pub(crate) peer_batches: Vec<Vec<(NodeId, Message)>>,
    /// Whether the deferred batches are due.
    pub(crate) sends_batches: bool,
    pub(crate) topology: Vec<TopologyInput>,
    pub(crate) detector: Vec<DetectorInput>,
    pub(crate) registers: Vec<RegisterInput>,
    /// The peers' latency probes and reports, for the register machine.
    pub(crate) latency: Vec<(NodeId, LatencyMessage)>,
    /// The era of the client requests in the batch.
    pub(crate) era: Era,
    /// Empty between runs; kept only for its capacity.
    pub(crate) outbox: Outbox,
}

impl Batch {
    /// Sets the era of the batch's client requests: the era in which their connection was accepted.
    pub fn set_era(&mut self, era: Era) {
        self.era = era;
    }

    /// Releases spare capacity beyond about `capacity` inputs.
    pub fn shrink(&mut self, capacity: usize) {
        let capacity = (capacity / self.shards.len()).max(4);
        for inputs in self.shards.iter_mut() {
            inputs.shrink_to(capacity);
        }
        self.registers.shrink_to(capacity * self.shards.len());
    }

    /// Returns the number of inputs.
    pub fn len(&self) -> usize {
        let others = self.topology.len() + self.detector.len() + self.registers.len();
        let others = others + self.latency.len() + usize::from(self.sends_batches);
        self.shards
            .iter()
            .map(Vec::len)
            .chain(self.peer_batches.iter().map(Vec::len))
            .sum::<usize>()
            + others
    }

    /// Returns whether the batch has no inputs.
    pub fn is_empty(&self) -> bool {
        self.len() == 0
    }
}
