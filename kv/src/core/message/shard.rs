//! Messages between shards.

use serde::{Deserialize, Serialize};
use strum::IntoStaticStr;

use crate::core::{
    record::{Listed, Record, Version},
    time::{Micros, Timestamp},
    types::{Key, OpId, Slot},
};

/// A message between shards, other than a [`KeyRequest`].
#[derive(
    Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize, IntoStaticStr,
)]
#[strum(serialize_all = "kebab-case")]
pub enum ShardBody {
    /// Replica to coordinator: the response to a single-key request.
    KeyAnswer(KeyAnswer),
    /// A request from one shard to all shards of another member. Each handles the part that concerns its slots.
    SlotsRequest {
        /// The requesting shard.
        shard: u16,
        /// The request.
        request: SlotsRequest,
    },
    /// One shard's response to a [`ShardBody::SlotsRequest`].
    SlotsAnswer {
        /// The requesting shard.
        shard: u16,
        /// The response.
        answer: SlotsAnswer,
    },
    /// Replica to replica: records that the receiver lacks.
    Delta {
        /// The slot of all these keys.
        slot: Slot,
        /// Records to merge.
        records: Vec<(Key, Record)>,
    },
    /// A clock probe, which requests the receiver's wall clock time.
    Probe {
        /// The probing shard.
        shard: u16,
        /// The sender's monotonic time, counted from an origin that differs between its incarnations.
        sent: Micros,
    },
    /// The response to a clock probe.
    ProbeReply {
        /// The probing shard.
        shard: u16,
        /// The probe's `sent` time, echoed.
        sent: Micros,
        /// The responder's wall clock time.
        now: Timestamp,
    },
}

/// A coordinator's request to a replica, for one key.
#[derive(
    Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize, IntoStaticStr,
)]
#[strum(serialize_all = "kebab-case")]
pub enum KeyRequest {
    /// Store a record and acknowledge it.
    Write {
        /// The operation id, which the response echoes.
        op: OpId,
        /// Whether this version is final, because the write was reissued or restores a record from a backup.
        again: bool,
        /// The key.
        key: Key,
        /// The record, with the coordinator's version.
        record: Record,
        /// In a read repair, the timestamp up to which the coordinator has verified that no purged tombstone deleted
        /// the record. Otherwise zero.
        sure_upto: Timestamp,
    },
    /// Return the key's record.
    Read {
        /// The operation id, which the response echoes.
        op: OpId,
        /// The key.
        key: Key,
    },
}

/// A replica's response to a coordinator.
#[derive(
    Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize, IntoStaticStr,
)]
#[strum(serialize_all = "kebab-case")]
pub enum KeyAnswer {
    /// The replica has journaled the record, or a newer one.
    Written {
        /// The write's operation.
        op: OpId,
        /// The request's `again` flag, which identifies the attempt that is acknowledged.
        again: bool,
        /// The replica's version, if it is newer than the write's.
        newer: Option<Version>,
    },
    /// The replica's record for the key.
    Found {
        /// The read's operation.
        op: OpId,
        /// The record, which may be a tombstone.
        record: Option<Record>,
        /// The GC horizon. If there is no record, a purged tombstone up to this timestamp may have deleted it.
        horizon: Timestamp,
    },
    /// The replica rejected the record, because a purged tombstone may have deleted it.
    TooLate {
        /// The write's operation.
        op: OpId,
    },
    /// The request's epoch is outdated. Nothing was applied.
    Fenced {
        /// The rejected operation.
        op: OpId,
    },
}

/// A request that concerns entire slots: anti-entropy, pulls, handovers, tombstone GC, hints and scans.
#[derive(
    Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize, IntoStaticStr,
)]
#[strum(serialize_all = "kebab-case")]
pub enum SlotsRequest {
    /// Anti-entropy, step 1: requests the root digest of the slots that both members own and the sending shard has.
    Compare {
        /// The sender's number of shards. The sending shard has the slots with `slot % shards == shard`.
        shards: u16,
        /// The id of the anti-entropy pass.
        pass: u64,
    },
    /// Anti-entropy, step 2, if the root digests differ: sends the group digests, and requests the groups that differ.
    Groups {
        /// The sender's number of shards.
        shards: u16,
        /// The id of the anti-entropy pass.
        pass: u64,
        /// The receiver's shard whose root digest differed.
        part: u16,
        /// The receiver's number of shards.
        parts: u16,
        /// The digest of each group in order, over the slots that both shards have.
        groups: Vec<u64>,
    },
    /// Anti-entropy, step 3: the sender's versions in the slots that differ.
    Versions {
        /// The id of the anti-entropy pass.
        pass: u64,
        /// The versions.
        ranges: Vec<Range>,
    },
    /// New replica to old replica: requests the records of these slots.
    Pull {
        /// The slots to pull, each with its cursor.
        lacks: Vec<SlotPull>,
    },
    /// Former replica to current replica: describes the sender's records in a handover, and requests the keys that the
    /// receiver lacks.
    Offer {
        /// For each slot, its digest or a page of its versions.
        offers: Vec<Offer>,
    },
    /// Tombstone GC, phase 1: checks whether the receiver holds these tombstones, or newer records.
    Tombstones {
        /// The id of the GC round.
        round: u64,
        /// The tombstones of each slot.
        slots: Vec<(Slot, Vec<(Key, Version)>)>,
    },
    /// Tombstone GC, phase 2: purges these tombstones. Every replica holds them, or newer records.
    Collect {
        /// The tombstones of each slot.
        slots: Vec<(Slot, Vec<(Key, Version)>)>,
    },
    /// Hinted handoff: delivers records to a replica that did not acknowledge their writes.
    Hints {
        /// The records.
        records: Vec<(Key, Record)>,
    },
    /// Coordinator to replica: requests a page of a slot's keys, for a scan.
    List {
        /// The operation id, which the response echoes.
        op: OpId,
        /// The slot.
        slot: Slot,
        /// The scan position at which the page starts.
        from: u32,
    },
}

/// The response to a [`SlotsRequest`].
#[derive(
    Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize, IntoStaticStr,
)]
#[strum(serialize_all = "kebab-case")]
pub enum SlotsAnswer {
    /// The response to `Compare`, from each shard that shares slots with the requester: the root digest of those slots.
    Digest {
        /// The id of the anti-entropy pass.
        pass: u64,
        /// The responding shard.
        part: u16,
        /// The responder's number of shards.
        parts: u16,
        /// The digest.
        digest: u64,
    },
    /// The response to `Groups`: the groups that differ, and the responder's slot digests in them.
    Differ {
        /// The id of the anti-entropy pass.
        pass: u64,
        /// The responding shard.
        part: u16,
        /// The responder's number of shards.
        parts: u16,
        /// The groups that differ.
        groups: Vec<u8>,
        /// The slots of those groups, each with its digest and record count. Empty slots are omitted.
        slots: Vec<(Slot, u64, u32)>,
    },
    /// The response to `Versions`: the records that the requester lacks, and the keys that the responder lacks.
    Newer {
        /// The id of the anti-entropy pass.
        pass: u64,
        /// The result for each range.
        parts: Vec<RangeDiff>,
    },
    /// The response to `Pull`: pages of the old replica's records.
    Pulled {
        /// The responding shard, and the responder's number of shards.
        of: (u16, u16),
        /// The pages.
        parts: Vec<PulledPage>,
    },
    /// The response to `Offer`: the keys that the responder lacks.
    Wanted {
        /// One entry for each slot that the responder can already answer for.
        wants: Vec<Want>,
    },
    /// The response to `Tombstones`: the responder holds the tombstones of these slots, with the listed exceptions.
    Held {
        /// The id of the GC round.
        round: u64,
        /// The slots, each with the keys whose tombstones the responder lacks.
        slots: Vec<(Slot, Vec<Key>)>,
    },
    /// The response to `Hints`: the responder holds these versions, or newer ones.
    Taken {
        /// The versions of the hints, echoed.
        versions: Vec<(Key, Version)>,
    },
    /// The response to `List`: a page of the responder's keys in the slot.
    Listed {
        /// The scan's operation.
        op: OpId,
        /// The keys.
        listed: Listed,
    },
}

/// The versions in a key range of a slot.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct Range {
    /// The slot.
    pub slot: Slot,
    /// The exclusive start of the range. `None` starts at the first key.
    pub after: Option<Key>,
    /// The inclusive end of the range. `None` extends to the last key.
    pub upto: Option<Key>,
    /// The sender's keys in the range, ascending.
    pub versions: Vec<(Key, Version)>,
}

/// The difference between two replicas in a key range.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct RangeDiff {
    /// The slot.
    pub slot: Slot,
    /// The exclusive start of the range.
    pub after: Option<Key>,
    /// The last key compared: the end of the range, or an earlier key if the difference does not fit in one response.
    pub upto: Option<Key>,
    /// Whether the comparison reached the slot's last key.
    pub is_last: bool,
    /// Records that the requester lacks, or holds in an older version.
    pub records: Vec<(Key, Record)>,
    /// Keys for which the responder lacks the requester's version.
    pub want: Vec<Key>,
}

impl RangeDiff {
    /// Returns an empty result, which makes the requester retry the range, or skip the slot if `is_last` is set.
    pub fn nothing(range: Range, is_last: bool) -> Self {
        let Range { slot, after, .. } = range;
        let upto = after.clone();
        let records = Vec::new();
        let want = Vec::new();
        Self { slot, after, upto, is_last, records, want }
    }
}

/// A new replica's request for the next page of a slot.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct SlotPull {
    /// The slot.
    pub slot: Slot,
    /// The last key pulled so far. `None` starts at the first key.
    pub after: Option<Key>,
    /// The digest of the requester's records in the slot.
    pub digest: u64,
    /// The attempt number. A pull restarts after a process restart, and after the requester discards leftover records.
    pub begun: u32,
}

/// A description of a slot that is being handed over.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub enum Offer {
    /// The digest of the entire slot. If the replica's digest is equal, nothing more is needed.
    Whole(Slot, u64),
    /// The versions in a key range.
    Some(Range),
}

/// The keys of an offered slot that a replica lacks.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct Want {
    /// The slot.
    pub slot: Slot,
    /// The range's start, as in the offer.
    pub after: Option<Key>,
    /// The range's end, as in the offer.
    pub upto: Option<Key>,
    /// Whether the offered digest differs from the replica's, so that the replica needs the versions.
    pub differs: bool,
    /// The keys that the replica lacks, or holds in an older version.
    pub keys: Vec<Key>,
}

/// A page of a pulled slot: as many records as fit in a message.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct PulledPage {
    /// The slot.
    pub slot: Slot,
    /// The exclusive start of the page.
    pub after: Option<Key>,
    /// Records, ascending by key.
    pub records: Vec<(Key, Record)>,
    /// Whether this is the slot's last page.
    pub is_last: bool,
    /// The slot's GC horizon at the responder.
    pub horizon: Timestamp,
    /// The request's attempt number, echoed.
    pub begun: u32,
}

impl ShardBody {
    /// Returns the size of the records in the message, in bytes.
    pub fn bytes(&self) -> usize {
        let total_bytes = |records: &[(Key, Record)]| -> usize {
            records.iter().map(|(key, record)| record.bytes(key)).sum()
        };
        match self {
            ShardBody::KeyAnswer(KeyAnswer::Found { record: Some(record), .. }) => {
                record.value.as_ref().map_or(0, |value| value.as_bytes().len())
            }
            ShardBody::Delta { records, .. }
            | ShardBody::SlotsRequest { request: SlotsRequest::Hints { records }, .. } => {
                total_bytes(records)
            }
            ShardBody::SlotsAnswer { answer: SlotsAnswer::Newer { parts, .. }, .. } => {
                parts.iter().map(|part| total_bytes(&part.records)).sum()
            }
            ShardBody::SlotsAnswer { answer: SlotsAnswer::Pulled { parts, .. }, .. } => {
                parts.iter().map(|part| total_bytes(&part.records)).sum()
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

    /// Returns a short name for logs and tables.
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
    /// Returns the offered slot.
    pub fn slot(&self) -> Slot {
        match self {
            Offer::Whole(slot, _) | Offer::Some(Range { slot, .. }) => *slot,
        }
    }
}

impl KeyRequest {
    /// Returns the operation id.
    pub fn op(&self) -> OpId {
        match self {
            KeyRequest::Write { op, .. } | KeyRequest::Read { op, .. } => *op,
        }
    }

    /// Returns the key.
    pub fn key(&self) -> &Key {
        match self {
            KeyRequest::Write { key, .. } | KeyRequest::Read { key, .. } => key,
        }
    }
}

impl KeyAnswer {
    /// Returns the id of the operation that this response belongs to.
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
