//! The coordinator's state for batches in flight.

use std::collections::BTreeMap;

use crate::core::{
    message::batch::Fetched,
    quorum::Level,
    record::Record,
    time::Timestamp,
    types::{Key, NodeId, OpId, RequestId, Slot, Value},
};

/// The kind of the requests in a batch.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub(crate) enum BatchKind {
    Reads,
    Writes,
    /// The first phase of LINEARIZABLE writes. Each continues in a batch of writes.
    VersionQueries,
}

/// A request in a batch.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub(crate) struct Item {
    pub(crate) request: RequestId,
    pub(crate) key: Key,
    pub(crate) slot: Slot,
    /// The record to write, or that of a read's first response. A coordinator that is a replica responds first.
    pub(crate) record: Option<Record>,
    /// For a read without a record, the GC horizon in that response.
    pub(crate) horizon: Timestamp,
    /// The number of acknowledgements that the reply still needs.
    pub(crate) missing: u8,
    /// Whether this is a read without any response yet.
    pub(crate) needs_record: bool,
    /// Whether this is a write whose record came with its version, and so is never reissued.
    pub(crate) is_restore: bool,
}

/// A replica's part of a batch. The sets have one bit for each item.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub(crate) struct Share {
    pub(crate) peer: NodeId,
    pub(crate) sent: u64,
    pub(crate) acknowledged: u64,
}

impl Share {
    /// Returns a peer's share, which it adds if there is none.
    #[inline]
    pub(crate) fn of(peer: NodeId, shares: &mut Vec<Self>) -> &mut Self {
        let at = shares.iter().position(|share| share.peer == peer).unwrap_or(shares.len());
        if at == shares.len() {
            shares.push(Self { peer, sent: 0, acknowledged: 0 });
        }
        &mut shares[at]
    }
}

/// Requests of one kind and level, on a final ring.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub(crate) struct Batch {
    pub(crate) kind: BatchKind,
    pub(crate) level: Level,
    pub(crate) items: Vec<Item>,
    /// For version queries, the value that each item is to write, or `None` for a delete.
    pub(crate) values: Vec<Option<Value>>,
    pub(crate) shares: Vec<Share>,
    /// The items that still belong to the batch, and those among them that have no reply yet.
    pub(crate) attached: u64,
    pub(crate) unanswered: u64,
    /// The reads that wait for a replica in this zone, before they query the others.
    pub(crate) zone_local: u64,
    /// The size of the records, in bytes.
    pub(crate) bytes: usize,
    /// The number of hedge ticks so far.
    pub(crate) hedges: u32,
}

impl Batch {
    #[inline]
    pub(crate) fn is_write(&self) -> bool {
        self.kind == BatchKind::Writes
    }

    /// Keeps the first response to a fetch, or compares a later one with it. Returns whether the response counts as an
    /// acknowledgement.
    #[inline]
    pub(crate) fn accept(&mut self, index: usize, fetched: Fetched<'_>) -> bool {
        if self.kind != BatchKind::Reads || self.attached >> index & 1 == 0 {
            return false;
        }

        let item = &mut self.items[index];
        // The first response is the reference with which the later ones must agree.
        let (version, horizon) = fetched.summary();
        if std::mem::take(&mut item.needs_record) {
            item.record = fetched.record();
            item.horizon = horizon;
            self.bytes += item.record.as_ref().map_or(0, |record| record.bytes(&item.key));
        }

        // Empty responses agree only if their horizons do, because a read resolves an absent record by its horizon.
        let first = item.record.as_ref();
        let has_value = first.is_some_and(|record| record.value.is_some());
        first.map(|record| record.version) == version
            && has_value == matches!(fetched, Fetched::Value(..))
            && item.horizon == horizon
    }
}

/// A shard's batches in flight.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash)]
pub(crate) struct Batches {
    /// The batch of each [`BatchKind`] that still takes requests.
    pub(crate) open: [Option<Batch>; 3],
    /// The ones that take no more requests, and will be sent with the open ones.
    pub(crate) closed: Vec<Batch>,
    /// The sent ones, by the operation id of their first item.
    pub(crate) all: BTreeMap<OpId, Batch>,
    /// The number of attached items, and of those without a reply, including the items of unsent batches.
    pub(crate) attached: usize,
    pub(crate) unanswered: usize,
    pub(crate) bytes: usize,
}

impl Batches {
    /// Returns the batch to which an operation is attached, and its index there.
    pub(crate) fn find(&self, op: OpId) -> Option<(OpId, usize)> {
        // The items of a batch have consecutive operation ids, so only the last batch that starts at or before `op` can
        // hold it.
        let (first, batch) =
            self.all.range(..=op).next_back().filter(|(first, _)| first.shard == op.shard)?;
        let index = usize::try_from(op.sequence - first.sequence)
            .ok()
            .filter(|index| *index < batch.items.len())?;
        (batch.attached >> index & 1 == 1).then_some((*first, index))
    }

    /// Takes items out of a batch, and drops the batch if none is left.
    pub(crate) fn release(&mut self, first: OpId, items: u64) {
        let Some(batch) = self.all.get_mut(&first) else { return };

        self.attached -= (batch.attached & items).count_ones() as usize;
        self.unanswered -= (batch.unanswered & items).count_ones() as usize;
        batch.attached &= !items;
        batch.unanswered &= !items;

        if batch.attached == 0 {
            self.bytes -= batch.bytes;
            self.all.remove(&first);
        }
    }
}
