//! The monitors' own definitions of the registers and messages of conditional writes.
//!
//! A *register* is the CASPaxos state of one slot. The types here mirror those of `kv::core::conditional`, and
//! [`transcode`] converts them through postcard. That format has no names, so the variants and fields must stay in the
//! store's order. Only fields at the end of a message may be left out.
//!
//! A *result* is the record that a conditional command writes. It takes the version of the record that it read, with
//! the next *step*: a counter in the top 12 bits of the version's node id. A plain write has step 0.

use std::collections::BTreeMap;

use kv::core::{
    conditional::{self, Command, RegisterMessage},
    env::{Entry, Reply},
    message::Message,
    record::{Record, Version},
    time::Timestamp,
    types::{Epoch, Incarnation, Key, NodeId, Slot},
};
use serde::{Deserialize, Serialize, de::DeserializeOwned};

/// What one step adds to the node id of a version.
pub(super) const STEP: u32 = 1 << 20;

/// Returns whether a version is that of a conditional command's result.
pub(super) fn is_result(version: Version) -> bool {
    version.node.0 >= STEP
}

/// Returns the version of the plain write on which a version builds.
pub(super) fn origin(version: Version) -> Version {
    Version { node: NodeId(version.node.0 % STEP), ..version }
}

/// One start of a node.
pub(super) type Process = (NodeId, Incarnation);

/// One proposer's attempt to lead a register. Acceptors prefer the higher ballot.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Deserialize)]
pub(super) struct Ballot {
    pub epoch: Epoch,
    pub number: u64,
    pub proposer: Process,
}

/// The id of a proposal. A proposer runs consecutively numbered rounds under one ballot.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Deserialize)]
pub(super) struct Round {
    pub ballot: Ballot,
    pub number: u64,
}

/// The value of a register, on which its acceptors agree.
#[derive(Clone, Debug, Default, PartialEq, Eq, Deserialize)]
pub(super) struct Contents {
    /// The results that may not be on a majority yet.
    pub pending: BTreeMap<Key, Record>,
    /// The last batch of each coordinator.
    pub applied: BTreeMap<Process, AppliedBatch>,
    /// No batch with an id up to this one may run.
    pub floor: Timestamp,
}

/// A batch of commands that has run.
#[derive(Clone, Debug, PartialEq, Eq, Deserialize)]
pub(super) struct AppliedBatch {
    pub id: Timestamp,
    /// The reply to each command, if the register keeps them.
    pub replies: Option<Vec<Reply>>,
}

/// A round, and the contents that it proposes.
pub(super) type Proposal = (Round, Contents);

/// An acceptor's state for one slot.
#[derive(Clone, Debug, Default, PartialEq, Eq, Deserialize)]
pub(super) struct Register {
    pub promised: Option<Ballot>,
    pub accepted: Option<Proposal>,
}

/// A message of the register protocol.
#[derive(Debug, Deserialize)]
pub(super) enum RegisterBody {
    /// A coordinator requests that a replica propose a batch of commands.
    Submit { slot: Slot, coordinator: Process, id: Timestamp, commands: Vec<Command> },
    /// A proposer returns the replies to a batch.
    Answer { slot: Slot, coordinator: Process, id: Timestamp, replies: Vec<Reply> },
    /// A proposer requests a promise. The slot is decoded only because it precedes the ballot.
    Prepare { _slot: Slot, ballot: Ballot },
    /// An acceptor has promised a ballot, and reports the last proposal that it had accepted.
    Promise { slot: Slot, ballot: Ballot, accepted: Option<Proposal> },
    /// A proposer requests a vote.
    Accept { slot: Slot, proposal: Proposal },
    /// An acceptor has voted for a round.
    Accepted { slot: Slot, round: Round },
    /// An acceptor has promised a higher ballot.
    Refused,
    /// A node requests the registers of the slots that it gains in a ring change.
    Pull,
    /// The response to a pull.
    Pulled(Page),
    /// A proposer is still at work on a coordinator's batch.
    InProgress,
}

/// The registers of the slots `from..next`.
#[derive(Debug, Deserialize)]
pub(super) struct Page {
    pub from: Slot,
    /// The accepted proposal of each slot that has one.
    pub registers: BTreeMap<Slot, Proposal>,
    /// The first slot of the next page, or `None` on the last page.
    pub next: Option<Slot>,
}

impl Page {
    /// Returns whether a slot lies in the page's range.
    pub(super) fn covers(&self, slot: Slot) -> bool {
        self.from <= slot && self.next.is_none_or(|next| slot < next)
    }

    /// Returns the accepted round that the page reports for a slot, if any.
    pub(super) fn round_of(&self, slot: Slot) -> Option<Round> {
        self.registers.get(&slot).map(|(round, _)| *round)
    }
}

impl Register {
    /// Decodes a journal entry, if it is that of a register. An entry that drops the register yields an empty one.
    pub(super) fn of(entry: &Entry) -> Option<(Slot, Self)> {
        let (slot, register) = conditional::Register::from_entry(entry)?;
        Some((slot, register.as_ref().map(transcode).unwrap_or_default()))
    }

    /// Returns the round of the accepted proposal.
    pub(super) fn round(&self) -> Option<Round> {
        self.accepted.as_ref().map(|(round, _)| *round)
    }
}

impl RegisterBody {
    /// Decodes a message, if it belongs to the register protocol.
    pub(super) fn of(message: &Message) -> Option<Self> {
        RegisterMessage::decode(message).map(|message| transcode(&message.body))
    }
}

/// Converts one of the store's values to its mirror in this module.
fn transcode<T: DeserializeOwned>(value: &impl Serialize) -> T {
    let bytes = postcard::to_stdvec(value).expect("encoding into a Vec cannot fail");
    postcard::from_bytes(&bytes).expect("the format is released")
}
