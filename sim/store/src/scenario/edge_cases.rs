//! The faults of edge cases: a link that loses one kind of message, and a graceful stop.

use std::fmt;

use kv::core::{
    conditional::{RegisterBody, RegisterMessage},
    message::Body,
    message::{
        KeyAnswer, KeyRequest, Message, Paxos, ShardBody, SlotsAnswer, SlotsRequest, TopologyBody,
    },
};
use serde::{Deserialize, Serialize};
use strum::VariantArray;

/// A time during which all messages of one kind are lost, and no others. A bundle is a kind of its own, whatever it holds.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub(crate) struct LostMessages {
    pub kind: MessageKind,
    /// The sender. `None` stands for every node.
    pub from: Option<u32>,
    /// The receiver. `None` stands for every node.
    pub to: Option<u32>,
    pub at_ms: u64,
    pub for_ms: u64,
}

impl fmt::Display for LostMessages {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let name = |node: Option<u32>| node.map_or("any node".into(), |node| format!("n{node}"));
        write!(f, "{:?} messages from {} to {}", self.kind, name(self.from), name(self.to))
    }
}

/// A full server that gets SIGTERM `at_ms` into the load. Once it has exited it loses power, and starts `for_ms` later.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub(crate) struct GracefulStop {
    pub node: u32,
    pub at_ms: u64,
    pub for_ms: u64,
}

/// The kinds of message between the nodes of the node simulation. A new message does not compile, or fails every run with
/// edge cases, until it is listed.
#[derive(
    Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize, VariantArray,
)]
pub(crate) enum MessageKind {
    // Reads, writes and scans.
    Write,
    Read,
    Written,
    Found,
    TooLate,
    Fenced,
    Batch,
    BatchAck,
    List,
    Listed,

    // Hinted handoff.
    Hints,
    Taken,

    // Anti-entropy.
    Compare,
    Digest,
    Groups,
    Differ,
    Versions,
    Newer,
    Delta,

    // Tombstone GC.
    Tombstones,
    Held,
    Collect,

    // Transfers of slots.
    Pull,
    Pulled,
    Offer,
    Wanted,

    // Clocks, liveness and latency of peers.
    Probe,
    ProbeReply,
    HybridTime,
    Gossip,
    Latency,

    // Rings, and the Paxos that decides them.
    Ring,
    RingRequest,
    Synced,
    IsNewest,
    Newest,
    RingPrepare,
    RingPromise,
    RingAccept,
    RingAccepted,
    RingRefused,

    // Conditional writes.
    Submit,
    InProgress,
    Answer,
    RegisterPrepare,
    RegisterPromise,
    RegisterAccept,
    RegisterAccepted,
    RegisterRefused,
    RegisterPull,
    RegisterPulled,
    RegisterBundle,
}

impl MessageKind {
    /// Returns the kind of a message, unless only full servers send it.
    pub(crate) fn of(message: &Message) -> Option<Self> {
        Some(match &message.body {
            Body::KeyRequest(KeyRequest::Write { .. }) => Self::Write,
            Body::KeyRequest(KeyRequest::Read { .. }) => Self::Read,
            Body::Batch(_) => Self::Batch,
            Body::BatchAck(_) => Self::BatchAck,
            Body::Swim(_) => Self::Gossip,
            Body::HybridTime(_) => Self::HybridTime,
            Body::Latency(_) => Self::Latency,
            Body::RegisterBundle(_) => Self::RegisterBundle,
            Body::Shard(body) => Self::of_shard(body),
            Body::Topology(body) => Self::of_topology(body),
            Body::Register(_) => Self::of_register(&RegisterMessage::decode(message)?.body),
            Body::Script(_) => return None,
        })
    }

    /// Returns the event that a run counts when it loses such a message.
    pub(crate) fn loss_event(self) -> String {
        format!("only {self:?} messages were lost")
    }

    fn of_shard(body: &ShardBody) -> Self {
        match body {
            ShardBody::KeyAnswer(answer) => match answer {
                KeyAnswer::Written { .. } => Self::Written,
                KeyAnswer::Found { .. } => Self::Found,
                KeyAnswer::TooLate { .. } => Self::TooLate,
                KeyAnswer::Fenced { .. } => Self::Fenced,
            },
            ShardBody::SlotsRequest { request, .. } => match request {
                SlotsRequest::Compare { .. } => Self::Compare,
                SlotsRequest::Groups { .. } => Self::Groups,
                SlotsRequest::Versions { .. } => Self::Versions,
                SlotsRequest::Pull { .. } => Self::Pull,
                SlotsRequest::Offer { .. } => Self::Offer,
                SlotsRequest::Tombstones { .. } => Self::Tombstones,
                SlotsRequest::Collect { .. } => Self::Collect,
                SlotsRequest::Hints { .. } => Self::Hints,
                SlotsRequest::List { .. } => Self::List,
            },
            ShardBody::SlotsAnswer { answer, .. } => match answer {
                SlotsAnswer::Digest { .. } => Self::Digest,
                SlotsAnswer::Differ { .. } => Self::Differ,
                SlotsAnswer::Newer { .. } => Self::Newer,
                SlotsAnswer::Pulled { .. } => Self::Pulled,
                SlotsAnswer::Wanted { .. } => Self::Wanted,
                SlotsAnswer::Held { .. } => Self::Held,
                SlotsAnswer::Taken { .. } => Self::Taken,
                SlotsAnswer::Listed { .. } => Self::Listed,
            },
            ShardBody::Delta { .. } => Self::Delta,
            ShardBody::Probe { .. } => Self::Probe,
            ShardBody::ProbeReply { .. } => Self::ProbeReply,
        }
    }

    fn of_topology(body: &TopologyBody) -> Self {
        match body {
            TopologyBody::Ring(_) => Self::Ring,
            TopologyBody::RingRequest => Self::RingRequest,
            TopologyBody::Synced => Self::Synced,
            TopologyBody::IsNewest { .. } => Self::IsNewest,
            TopologyBody::Newest { .. } => Self::Newest,
            TopologyBody::Paxos(paxos) => match paxos {
                Paxos::Prepare { .. } => Self::RingPrepare,
                Paxos::Promise { .. } => Self::RingPromise,
                Paxos::Accept { .. } => Self::RingAccept,
                Paxos::Accepted { .. } => Self::RingAccepted,
                Paxos::Refused { .. } => Self::RingRefused,
            },
        }
    }

    fn of_register(body: &RegisterBody) -> Self {
        match body {
            RegisterBody::Submit(..) => Self::Submit,
            RegisterBody::InProgress => Self::InProgress,
            RegisterBody::Answer(..) => Self::Answer,
            RegisterBody::Prepare(..) => Self::RegisterPrepare,
            RegisterBody::Promise(..) => Self::RegisterPromise,
            RegisterBody::Accept(..) => Self::RegisterAccept,
            RegisterBody::Accepted(..) => Self::RegisterAccepted,
            RegisterBody::Refused(..) => Self::RegisterRefused,
            RegisterBody::Pull(_) => Self::RegisterPull,
            RegisterBody::Pulled { .. } => Self::RegisterPulled,
        }
    }
}
