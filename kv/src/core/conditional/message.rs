//! Ballots, registers, and the messages about them.

use std::sync::Arc;

use serde::{Deserialize, Serialize};

use super::contents::{Batch, Contents, Process};
use crate::core::{
    env::EncodedItem,
    env::{Entry, Reply},
    message::Message,
    message::{Body, EncodedBundle},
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
    /// The proposer's ballot.
    pub ballot: Ballot,
    /// The position among the proposals of that ballot.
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
    /// Returns the entry that stores a slot's register, or records that it was dropped.
    pub fn to_entry(slot: Slot, register: Option<&Self>) -> Entry {
        Entry::Register(EncodedItem::new(&(slot, register)))
    }

    /// Returns the slot and the register of an entry, if it is such an entry.
    pub fn from_entry(entry: &Entry) -> Option<(Slot, Option<Self>)> {
        let Entry::Register(content) = entry else { return None };
        content.decode()
    }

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
    /// Returns the message that a peer message carries, if it is one of these. A bundle of several is not.
    pub fn decode(message: &Message) -> Option<Self> {
        let Body::Register(content) = &message.body else { return None };
        Some(Self { epoch: message.epoch, body: content.decode()? })
    }

    /// Returns the messages of a bundle. A bundle of which any part is malformed has none.
    pub(crate) fn decode_bundle(epoch: Epoch, bundle: &EncodedBundle) -> Option<Vec<Self>> {
        let decode = |content| Some(Self { epoch, body: postcard::from_bytes(content).ok()? });
        bundle.messages()?.into_iter().map(decode).collect()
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

/// The content of a [`RegisterMessage`].
#[derive(
    strum::IntoStaticStr, Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize,
)]
pub enum RegisterBody {
    /// A coordinator requests that a replica propose a batch.
    Submit(Slot, Arc<Batch>),
    /// The replies to a batch, whose results are on a majority.
    Answer(Slot, Process, Timestamp, Arc<[Reply]>),
    /// A proposer requests a promise.
    Prepare(Slot, Ballot),
    /// An acceptor has promised the ballot, and has accepted this.
    Promise(Slot, Ballot, Option<Proposal>),
    /// A proposer requests a vote. A node that is not a replica only learns of the round.
    Accept(Slot, Proposal),
    /// An acceptor has accepted the round.
    Accepted(Slot, Round),
    /// An acceptor has promised this higher ballot.
    Refused(Slot, Ballot),
    /// A node requests the registers of the slots that it gains, from this slot on.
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

#[cfg(test)]
mod tests {
    use super::*;
    use crate::core::{
        conditional::{Command, Condition, Mode, Operation, Snapshot, Ttl, TtlCondition},
        message::Body,
        message::MessageTag,
        record::{Record, Version},
        types::{Incarnation, Key, NodeId, Value},
    };

    const PROCESS: Process = Process { node: NodeId(2), incarnation: Incarnation(3) };
    const BALLOT: Ballot = Ballot { epoch: Epoch(4), number: 5, proposer: PROCESS };
    const ROUND: Round = Round { ballot: BALLOT, number: 6 };

    fn record() -> Record {
        Record { version: Version { timestamp: Timestamp(7), node: NodeId(2) }, value: None }
    }

    fn batch() -> Batch {
        let operand = || Value::trusted("v").into();
        let operations = [
            Operation::Read,
            Operation::Set(operand(), Ttl::Keep, Condition::Always),
            Operation::Set(operand(), Ttl::Never, Condition::Absent),
            Operation::Set(operand(), Ttl::At(9.try_into().unwrap()), Condition::Present),
            Operation::Set(operand(), Ttl::Past, Condition::Equals(operand())),
            Operation::Delete,
            Operation::Increment(-1),
            Operation::IncrementFloat(operand()),
            Operation::Append(operand()),
            Operation::Overwrite(9, operand()),
            Operation::Expire(Ttl::Never, TtlCondition { exists: Some(true), is_later: None }),
        ];

        let command = |operations: &[_], mode| Command {
            key: Key::trusted("k"),
            operations: operations.into(),
            mode,
        };
        let commands = vec![
            command(&operations, Mode::Value),
            command(&[], Mode::Presence),
            command(&[], Mode::Guarded(Snapshot::of(Some(&record())))),
        ];
        Batch { coordinator: PROCESS, id: Timestamp(8), commands }
    }

    #[test]
    fn register_messages_keep_their_bytes() {
        let replies: Arc<[Reply]> = [Reply::Found(None), Reply::Written(record().version)].into();
        let contents = Arc::new(Contents {
            pending: [(Key::trusted("k"), record())].into_iter().collect(),
            applied: [(PROCESS, (Timestamp(8), Some(replies.clone())))].into_iter().collect(),
            floor: Timestamp(9),
        });
        let slot = Slot(1);
        let empty = || (ROUND, Arc::default());

        for (body, released) in [
            (
                RegisterBody::Submit(slot, batch().into()),
                "00 01 0203 08 03 016b 0b 00 010101760000 010101760101 01010176020902 010101760303010176 02 0301 04010176 \
                 05010176 0609010176 0701010100 00 016b0001 016b000201070200",
            ),
            (
                RegisterBody::Answer(slot, PROCESS, Timestamp(8), replies),
                "01 01 0203 08 020100000702",
            ),
            (RegisterBody::Prepare(slot, BALLOT), "02 01 04050203"),
            (
                RegisterBody::Promise(slot, BALLOT, Some(empty())),
                "03 01 04050203 01 0405020306 000000",
            ),
            (
                RegisterBody::Accept(slot, (ROUND, contents)),
                "04 01 0405020306 01016b070200 0102030801020100000702 09",
            ),
            (RegisterBody::Accepted(slot, ROUND), "05 01 0405020306"),
            (RegisterBody::Refused(slot, BALLOT), "06 01 04050203"),
            (RegisterBody::Pull(slot), "07 01"),
            (
                RegisterBody::Pulled {
                    from: slot,
                    registers: vec![(Slot(2), empty())],
                    next: Some(Slot(3)),
                },
                "08 01 01 02 0405020306 000000 0103",
            ),
            (RegisterBody::InProgress, "09"),
        ] {
            let message = RegisterMessage { epoch: Epoch(4), body };
            let encoded = Message {
                epoch: Epoch(4),
                body: Body::tagged(MessageTag::Register, &message.body),
            };

            let bytes = encoded.body.tagged_bytes();
            let hex = String::from_iter(bytes.iter().map(|byte| format!("{byte:02x}")));
            assert_eq!(hex, format!("0001{}", released.replace(' ', "")));
            assert_eq!(RegisterMessage::decode(&encoded), Some(message));
        }
    }
}
