//! What goes into a node, and what waits to leave it.

use std::{collections::BTreeSet, sync::Arc};

use crate::{
    core::{
        detector::DetectorInput,
        env::Reply,
        message::Message,
        ring::Ring,
        shard::Input,
        topology::TopologyInput,
        types::{Epoch, NodeId, RequestId},
    },
    node::pause::era::Era,
};

/// Effects that wait to leave a node.
#[derive(Debug, Default)]
pub struct Outbox {
    /// Messages to peers.
    pub messages: Vec<(NodeId, Message)>,
    /// Replies to clients.
    pub replies: Vec<(RequestId, Reply)>,
    /// Seldom there, and an outbox is made and moved for each step.
    pub(crate) told: Option<Box<Told>>,
}

/// What the node's own machines tell each other.
#[derive(Debug, Default)]
pub(crate) struct Told {
    /// Rings for the shards.
    pub(crate) rings: Vec<Arc<Ring>>,
    /// Shards that have done what a ring asks of them, for the topology.
    pub(crate) synced: Vec<(u16, Epoch)>,
    /// Who did not answer lately, for the shards: what the detector said last.
    pub(crate) silent: Option<BTreeSet<NodeId>>,
    /// Who seems to be gone, for the topology: what the detector said last.
    pub(crate) gone: Option<BTreeSet<NodeId>>,
    /// The joiners that the detector last reported as dead, for the topology.
    pub(crate) dead_joiners: Option<BTreeSet<NodeId>>,
    /// In which era a majority said that the ring of which epoch is the newest.
    pub(crate) confirmed: Option<(Era, Epoch)>,
}

impl Told {
    fn is_empty(&self) -> bool {
        let is_about_rings = !self.rings.is_empty() || !self.synced.is_empty();
        let is_advice = self.silent.is_some() || self.gone.is_some() || self.dead_joiners.is_some();
        !is_about_rings && !is_advice && self.confirmed.is_none()
    }
}

impl Outbox {
    /// Whether nothing waits.
    pub fn is_empty(&self) -> bool {
        self.messages.is_empty() && self.replies.is_empty() && self.told.is_none()
    }

    /// What the machines tell each other, to be added to.
    pub(crate) fn told(&mut self) -> &mut Told {
        self.told.get_or_insert_default()
    }

    #[inline]
    pub(crate) fn marks(&self) -> [usize; 4] {
        let told = self.told.as_ref().map(|told| [told.rings.len(), told.synced.len()]);
        let [rings, synced] = told.unwrap_or_default();
        [self.messages.len(), self.replies.len(), rings, synced]
    }

    /// Takes out what was added since and rests on no record.
    pub(crate) fn take_requests(
        &mut self,
        [messages, ..]: [usize; 4],
        into: &mut Vec<(NodeId, Message)>,
    ) {
        let may_go = |(_, message): &mut (NodeId, Message)| message.body.rests_on_no_record();
        into.extend(self.messages.extract_if(messages.., may_go));
    }

    /// Moves what was added since to another outbox.
    pub(crate) fn move_behind(
        &mut self,
        [messages, replies, rings, synced]: [usize; 4],
        to: &mut Self,
    ) {
        to.messages.extend(self.messages.drain(messages..));
        to.replies.extend(self.replies.drain(replies..));
        if let Some(told) = &mut self.told
            && (told.rings.len(), told.synced.len()) != (rings, synced)
        {
            to.told().rings.extend(told.rings.drain(rings..));
            to.told().synced.extend(told.synced.drain(synced..));
            self.told.take_if(|told| told.is_empty());
        }
    }

    /// Adds what another outbox has.
    pub(crate) fn append(&mut self, mut other: Self) {
        self.messages.append(&mut other.messages);
        self.replies.append(&mut other.replies);
        let Some(mut other) = other.told else { return };
        let told = self.told();
        told.rings.append(&mut other.rings);
        told.synced.append(&mut other.synced);
        told.silent = other.silent.or(told.silent.take());
        told.gone = other.gone.or(told.gone.take());
        told.dead_joiners = other.dead_joiners.or(told.dead_joiners.take());
        told.confirmed = other.confirmed.or(told.confirmed.take());
    }
}

/// Inputs, sorted by the machine that they are for. Kept and used again by whoever feeds a node.
#[derive(Debug)]
pub struct Batch {
    pub(crate) shards: Vec<Vec<Input>>,
    pub(crate) topology: Vec<TopologyInput>,
    pub(crate) detector: Vec<DetectorInput>,
    /// Of which era the clients' requests in it are.
    pub(crate) era: Era,
    /// Empty between two runs: only its room is kept.
    pub(crate) outbox: Outbox,
}

impl Batch {
    /// From now on it is for the requests of a connection that was taken in this era.
    pub fn set_era(&mut self, era: Era) {
        self.era = era;
    }

    /// Gives back room for more inputs than so many, if none waits.
    pub fn shrink(&mut self, usual: usize) {
        let usual = (usual / self.shards.len()).max(4);
        self.shards.iter_mut().for_each(|inputs| inputs.shrink_to(usual));
    }

    /// How many inputs wait.
    pub fn len(&self) -> usize {
        let others = self.topology.len() + self.detector.len();
        self.shards.iter().map(Vec::len).sum::<usize>() + others
    }

    /// Whether no input waits.
    pub fn is_empty(&self) -> bool {
        self.len() == 0
    }
}
