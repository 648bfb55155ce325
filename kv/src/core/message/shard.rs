//! What shards say to each other.

use serde::{Deserialize, Serialize};
use strum::IntoStaticStr;

use crate::core::{
    record::{Listed, Record, Version},
    time::{Micros, Timestamp},
    types::{Key, OpId, Slot},
};

/// What a shard says to another, but for [`KeyRequest`].
#[derive(
    Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize, IntoStaticStr,
)]
#[strum(serialize_all = "kebab-case")]
pub enum ShardBody {
    /// Owner to coordinator: how a request about a key went.
    KeyAnswer(KeyAnswer),
    /// A shard of a member to all shards of another: each takes the part that concerns its slots.
    SlotsRequest {
        /// The asking shard.
        shard: u16,
        /// What it asks.
        request: SlotsRequest,
    },
    /// One of those shards to the one that asked.
    SlotsAnswer {
        /// The asking shard.
        shard: u16,
        /// The answer.
        answer: SlotsAnswer,
    },
    /// Owner to owner: records that you lack.
    Delta {
        /// The slot of all these keys.
        slot: Slot,
        /// Records to merge.
        records: Vec<(Key, Record)>,
    },
    /// What time is it at your place?
    Probe {
        /// The asking shard.
        shard: u16,
        /// The asker's monotonic clock, counted from an origin that differs between its incarnations.
        sent: Micros,
    },
    /// The answer to a probe.
    ProbeReply {
        /// The asking shard.
        shard: u16,
        /// The asker's monotonic clock, as it was sent.
        sent: Micros,
        /// The wall clock of the one who answers.
        now: Timestamp,
    },
}

/// What a coordinator asks of an owner, about a key.
#[derive(
    Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize, IntoStaticStr,
)]
#[strum(serialize_all = "kebab-case")]
pub enum KeyRequest {
    /// Store this and acknowledge.
    Write {
        /// Whom to answer.
        op: OpId,
        /// Whether this version is final: it is that of a second issue, or of a record from a backup.
        again: bool,
        /// The key.
        key: Key,
        /// The record, with the coordinator's version.
        record: Record,
        /// No tombstone up to this timestamp deleted it: a reader found that out, and writes it back.
        sure_upto: Timestamp,
    },
    /// What do you hold?
    Read {
        /// Whom to answer.
        op: OpId,
        /// The key.
        key: Key,
    },
}

/// What an owner answers to a coordinator.
#[derive(
    Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize, IntoStaticStr,
)]
#[strum(serialize_all = "kebab-case")]
pub enum KeyAnswer {
    /// My journal holds that record, or a newer one.
    Written {
        /// The write's operation.
        op: OpId,
        /// Which issue of the write is answered, as in the request.
        again: bool,
        /// The version that I hold, where it is newer than the write's own.
        newer: Option<Version>,
    },
    /// What I hold.
    Found {
        /// The read's operation.
        op: OpId,
        /// The record, a tombstone included.
        record: Option<Record>,
        /// Where there is none: it may have been deleted by a tombstone up to this timestamp, which was collected.
        horizon: Timestamp,
    },
    /// I did not take that record: it may have been deleted by a tombstone that was collected.
    TooLate {
        /// The write's operation.
        op: OpId,
    },
    /// Your epoch is over. Nothing was done.
    Fenced {
        /// The refused operation.
        op: OpId,
    },
}

/// What a member asks another about many slots: anti-entropy, and what is handed over when owners change.
#[derive(
    Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize, IntoStaticStr,
)]
#[strum(serialize_all = "kebab-case")]
pub enum SlotsRequest {
    /// Owner to owner: what is your digest of all slots that we share and that one of my shards has?
    Compare {
        /// The sender's number of shards: it has the slots `slot % shards == shard`.
        shards: u16,
        /// The number of the comparison.
        pass: u64,
    },
    /// Owner to owner, where that digest is not mine: these are mine of groups of slots. Which of yours are
    /// others?
    Groups {
        /// The sender's number of shards.
        shards: u16,
        /// The number of the comparison.
        pass: u64,
        /// The shard that told its digest.
        part: u16,
        /// Its node's number of shards.
        parts: u16,
        /// The digests of all groups of slots, one after the other, of the slots that both shards have.
        groups: Vec<u64>,
    },
    /// Owner to owner: the versions that I hold of slots that differ.
    Versions {
        /// The number of the comparison.
        pass: u64,
        /// The versions.
        ranges: Vec<Range>,
    },
    /// New owner to old owner: send me what you hold of these slots.
    Pull {
        /// What the asker lacks.
        lacks: Vec<Lack>,
    },
    /// Who gives up slots to who owns them: this is what I hold. Have you all?
    Offer {
        /// For each slot its digest, or versions.
        offers: Vec<Offer>,
    },
    /// Owner to owner: do you hold these tombstones, or anything newer?
    Tombstones {
        /// The number of the round.
        round: u64,
        /// The tombstones of each slot.
        slots: Vec<(Slot, Vec<(Key, Version)>)>,
    },
    /// Owner to owner: all owners hold these tombstones, or anything newer. Forget them.
    Collect {
        /// The tombstones of each slot.
        slots: Vec<(Slot, Vec<(Key, Version)>)>,
    },
    /// Whoever coordinated writes to an owner that did not acknowledge them: these are the records.
    Hints {
        /// The records.
        records: Vec<(Key, Record)>,
    },
    /// Coordinator to owner: which keys of this slot do you hold?
    List {
        /// Whom to answer.
        op: OpId,
        /// The slot.
        slot: Slot,
        /// The place of the first one that is meant.
        from: u32,
    },
}

/// What is answered about many slots.
#[derive(
    Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize, IntoStaticStr,
)]
#[strum(serialize_all = "kebab-case")]
pub enum SlotsAnswer {
    /// Of each shard that has slots in common with the one that asks: my digest of all of these.
    Digest {
        /// The number of the comparison.
        pass: u64,
        /// The shard that answers.
        part: u16,
        /// Its node's number of shards.
        parts: u16,
        /// The digest.
        digest: u64,
    },
    /// The answer to the digests of groups: which groups differ, and what I have in these.
    Differ {
        /// The number of the comparison.
        pass: u64,
        /// The shard that answers.
        part: u16,
        /// Its node's number of shards.
        parts: u16,
        /// The groups.
        groups: Vec<u8>,
        /// Their slots, each with its digest and the number of its records. One that is not listed is empty.
        slots: Vec<(Slot, u64, u32)>,
    },
    /// The answer to versions: the records that you lack, and keys whose records I lack.
    Newer {
        /// The number of the comparison.
        pass: u64,
        /// For each range an answer.
        parts: Vec<Compared>,
    },
    /// Old owner to new owner: what I hold.
    Pulled {
        /// The shard that answers, and how many its node has.
        of: (u16, u16),
        /// The parts.
        parts: Vec<Part>,
    },
    /// The answer to offers: what I lack.
    Wanted {
        /// For each slot of which I can say that.
        wants: Vec<Want>,
    },
    /// The answer to tombstones: I hold those of these slots.
    Held {
        /// The number of the round.
        round: u64,
        /// The slots, each with the keys of which I lack the tombstone.
        slots: Vec<(Slot, Vec<Key>)>,
    },
    /// The answer to hints: I hold these versions, or newer ones.
    Taken {
        /// The versions, as they were sent.
        versions: Vec<(Key, Version)>,
    },
    /// The keys of a slot that I hold.
    Listed {
        /// The operation that is answered.
        op: OpId,
        /// The keys.
        listed: Listed,
    },
}

/// The versions of a range of a slot's keys.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct Range {
    /// The slot.
    pub slot: Slot,
    /// The range's start, not part of it. None: from the first key.
    pub after: Option<Key>,
    /// The range's end, part of it. None: to the last key.
    pub upto: Option<Key>,
    /// The sender's keys in the range, ascending.
    pub versions: Vec<(Key, Version)>,
}

/// How a range compares.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct Compared {
    /// The slot.
    pub slot: Slot,
    /// The range's start.
    pub after: Option<Key>,
    /// Up to where it was compared: to the range's end, or less far, where it holds too much for one answer.
    pub upto: Option<Key>,
    /// The slot is compared to its last key.
    pub is_last: bool,
    /// Records that the other side lacks, or has only older versions of.
    pub records: Vec<(Key, Record)>,
    /// Keys of which this side lacks that version.
    pub want: Vec<Key>,
}

impl Compared {
    /// An answer that says nothing of a range: it is to be asked about again, or (`is_last`) not at all.
    pub fn nothing(range: Range, is_last: bool) -> Self {
        let Range { slot, after, .. } = range;
        let (upto, records, want) = (after.clone(), Vec::new(), Vec::new());
        Self { slot, after, upto, is_last, records, want }
    }
}

/// A slot that a new owner pulls.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct Lack {
    /// The slot.
    pub slot: Slot,
    /// The last key that it has pulled. None: it begins with the first.
    pub after: Option<Key>,
    /// The digest of what it holds of the slot.
    pub digest: u64,
    /// Tells this attempt from earlier ones: the asker begins anew after a restart, and after it forgot what it held.
    pub begun: u32,
}

/// What an owner is told of a slot that is handed over.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub enum Offer {
    /// The digest of all of it. Where the owner has the same, that is all.
    Whole(Slot, u64),
    /// The versions of some keys.
    Some(Range),
}

/// What an owner lacks of a slot that was offered.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct Want {
    /// The slot.
    pub slot: Slot,
    /// The range's start, as in the offer.
    pub after: Option<Key>,
    /// The range's end, as in the offer.
    pub upto: Option<Key>,
    /// The digest that was offered is not the owner's: it has to see the versions.
    pub differs: bool,
    /// The keys that the owner lacks, or holds only older versions of.
    pub keys: Vec<Key>,
}

/// Records of a slot, as far as they fit into a message.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct Part {
    /// The slot.
    pub slot: Slot,
    /// The key before the first one.
    pub after: Option<Key>,
    /// Records, ascending by key.
    pub records: Vec<(Key, Record)>,
    /// Nothing follows.
    pub is_last: bool,
    /// Up to where tombstones of the slot may have been collected.
    pub horizon: Timestamp,
    /// As in the question.
    pub begun: u32,
}

impl ShardBody {
    /// The bytes of the records that it carries.
    pub fn bytes(&self) -> usize {
        let all = |records: &[(Key, Record)]| -> usize {
            records.iter().map(|(key, record)| record.bytes(key)).sum()
        };
        match self {
            ShardBody::KeyAnswer(KeyAnswer::Found { record: Some(record), .. }) => {
                record.value.as_ref().map_or(0, |value| value.as_bytes().len())
            }
            ShardBody::Delta { records, .. }
            | ShardBody::SlotsRequest { request: SlotsRequest::Hints { records }, .. } => {
                all(records)
            }
            ShardBody::SlotsAnswer { answer: SlotsAnswer::Newer { parts, .. }, .. } => {
                parts.iter().map(|part| all(&part.records)).sum()
            }
            ShardBody::SlotsAnswer { answer: SlotsAnswer::Pulled { parts, .. }, .. } => {
                parts.iter().map(|part| all(&part.records)).sum()
            }
            ShardBody::SlotsAnswer { answer: SlotsAnswer::Listed { listed, .. }, .. } => {
                listed.keys.iter().map(|(key, ..)| key.as_bytes().len()).sum()
            }
            ShardBody::KeyAnswer(_)
            | ShardBody::SlotsRequest { .. }
            | ShardBody::SlotsAnswer { .. }
            | ShardBody::Probe { .. }
            | ShardBody::ProbeReply { .. } => 0,
        }
    }

    /// A short name for logs and tables.
    pub fn name(&self) -> &'static str {
        match self {
            ShardBody::KeyAnswer(answer) => answer.into(),
            ShardBody::SlotsRequest { request, .. } => request.into(),
            ShardBody::SlotsAnswer { answer, .. } => answer.into(),
            body => body.into(),
        }
    }
}

impl Offer {
    /// The slot that is offered.
    pub fn slot(&self) -> Slot {
        match self {
            Offer::Whole(slot, _) | Offer::Some(Range { slot, .. }) => *slot,
        }
    }
}

impl KeyRequest {
    /// Whom to answer.
    pub fn op(&self) -> OpId {
        match self {
            KeyRequest::Write { op, .. } | KeyRequest::Read { op, .. } => *op,
        }
    }

    /// The key.
    pub fn key(&self) -> &Key {
        match self {
            KeyRequest::Write { key, .. } | KeyRequest::Read { key, .. } => key,
        }
    }
}

impl KeyAnswer {
    /// The operation that is answered.
    pub fn op(&self) -> OpId {
        match self {
            KeyAnswer::Written { op, .. }
            | KeyAnswer::Found { op, .. }
            | KeyAnswer::TooLate { op }
            | KeyAnswer::Fenced { op } => *op,
        }
    }
}

impl From<KeyAnswer> for ShardBody {
    fn from(answer: KeyAnswer) -> Self {
        ShardBody::KeyAnswer(answer)
    }
}
