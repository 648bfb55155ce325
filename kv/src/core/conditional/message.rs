//! Ballots, registers, and the messages about them.

use std::sync::Arc;

use serde::{Deserialize, Serialize};

use super::contents::{Batch, Contents, Process};
use crate::core::{
    env::Reply,
    message::{Body, Extension, Message},
    time::Timestamp,
    types::{Epoch, Slot},
};

/// A Paxos ballot. It is valid only at its epoch, so promises need not move with a slot.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct Ballot {
    pub epoch: Epoch,
    pub number: u64,
    /// Includes the incarnation, so that a restart repeats no ballot.
    pub proposer: Process,
}

/// A proposal of new contents. A proposer that keeps its ballot makes one after another.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct Round {
    pub ballot: Ballot,
    pub number: u64,
}

/// A round with its contents.
pub type Proposal = (Round, Arc<Contents>);

/// An acceptor's state for one slot.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct Register {
    pub(super) promised: Option<Ballot>,
    pub(super) accepted: Option<Proposal>,
}

impl Register {
    /// Returns the accepted round, if there is one.
    pub fn round(&self) -> Option<Round> {
        self.accepted.as_ref().map(|(round, _)| *round)
    }

    /// Returns the accepted contents, if there are any.
    pub fn contents(&self) -> Option<&Contents> {
        self.accepted.as_ref().map(|(_, contents)| &**contents)
    }
}

/// A message between the register machines of two nodes, or from one to itself.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct RegisterMessage {
    /// The sender's epoch.
    pub epoch: Epoch,
    /// The content.
    pub body: RegisterBody,
}

impl RegisterMessage {
    /// Returns the peer message that carries this one.
    pub(crate) fn encode(&self) -> Message {
        Message { epoch: self.epoch, body: Body::from_extension(Extension::Register, &self.body) }
    }

    /// Returns the message that a peer message carries, if it is one of these.
    pub fn decode(message: &Message) -> Option<Self> {
        Some(Self {
            epoch: message.epoch,
            body: message.body.decode_extension(Extension::Register)?,
        })
    }

    /// Returns whether the message reports the state of an acceptor, which must be durable first.
    pub(crate) fn waits_for_journal(&self) -> bool {
        use RegisterBody::{
            Accept, Accepted, Answer, InProgress, Prepare, Promise, Pull, Pulled, Refused, Submit,
        };
        match self.body {
            Promise(..) | Accepted(..) | Pulled { .. } => true,
            Submit(..) | Answer(..) | Prepare(..) | Accept(..) | Refused(..) | Pull(_)
            | InProgress => false,
        }
    }
}

/// The content of a [`RegisterMessage`]. Part of peer protocol 19.
#[derive(
    strum::IntoStaticStr, Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize,
)]
pub enum RegisterBody {
    /// A coordinator asks a replica to propose a batch.
    Submit(Slot, Arc<Batch>),
    /// The replies to a batch, whose results are on a majority.
    Answer(Slot, Process, Timestamp, Arc<[Reply]>),
    /// A proposer asks for a promise.
    Prepare(Slot, Ballot),
    /// An acceptor has promised the ballot, and has accepted this.
    Promise(Slot, Ballot, Option<Proposal>),
    /// A proposer asks for a vote.
    Accept(Slot, Proposal),
    /// An acceptor has accepted the round.
    Accepted(Slot, Round),
    /// An acceptor has promised this higher ballot.
    Refused(Slot, Ballot),
    /// A node asks for the registers of the slots that it gains, from this slot on.
    Pull(Slot),
    /// A page of those registers.
    Pulled {
        /// The slot from which they were requested.
        from: Slot,
        /// The accepted proposals.
        registers: Vec<(Slot, Proposal)>,
        /// The slot at which the next page starts, unless this is the last.
        next: Option<Slot>,
    },
    /// A proposer is at work on a batch of this coordinator.
    InProgress,
}
