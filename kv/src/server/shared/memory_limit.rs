//! The limit on a node's dataset (`--max-memory`).
//!
//! The dataset is counted, not read from the operating system: the resident size lags behind deletes, and includes the
//! host program of an embedded node. Counting locks every shard, so it is repeated only when enough input has arrived
//! to use up a part of the remaining headroom.
//!
//! That amount of input is the *budget*. A *hint* is a write kept for a replica that did not acknowledge it. A limit
//! of zero means no limit.

use super::status::Pressure;
use crate::{
    core::shard::Shard,
    node::{
        Node, Ports,
        sync::{
            atomic::{AtomicI64, Ordering},
            ordered::{OrderedMutex, Rank},
        },
    },
};

const MIB: u64 = 1 << 20;
/// Memory that the default limit leaves for client buffers, peer queues and the journal's buffers.
const RESERVED: u64 = 512 * MIB;
/// Bytes of index for each record, with the slack of growing tables.
const INDEX_BYTES: usize = 10;
/// A record takes at most this many times the bytes that it took on the wire.
const MAX_EXPANSION: u64 = 4;
/// Minimum bytes of input between two counts.
const MIN_BUDGET: u64 = 4 * 1024;

/// Returns the default limit for a process that may use `available` bytes.
pub fn default_limit(available: u64) -> u64 {
    // Three quarters less the reserve. On a small host the reserve would leave nothing, so a quarter is the minimum.
    let quarter = available / 4;
    (3 * quarter).saturating_sub(RESERVED).max(quarter)
}

/// Returns the size that neither tombstones nor one large command may take the dataset beyond: an eighth above `max`.
pub fn hard_limit(max: u64) -> u64 {
    max.saturating_add(max / 8)
}

/// Returns the bytes used by a shard's records and their index.
fn stored_bytes(shard: &Shard) -> usize {
    let (records, _live_keys) = shard.counts();
    shard.record_bytes() + INDEX_BYTES * records
}

/// Sums a size over a node's shards.
fn total(node: &Node<impl Ports>, bytes: impl Fn(&Shard) -> usize) -> u64 {
    (0..node.shards()).map(|index| node.inspect(index, &bytes)).sum::<usize>() as u64
}

/// Returns the bytes used by records, their index, hints, and the contents of registers.
pub fn dataset_bytes(node: &Node<impl Ports>) -> u64 {
    total(node, |shard| stored_bytes(shard) + shard.hint_bytes()) + node.register_bytes() as u64
}

/// Returns the bytes used by records and their index. Hints are dropped when records need their memory, and registers
/// are emptied within seconds.
pub(crate) fn bytes_without_hints(node: &Node<impl Ports>) -> u64 {
    total(node, stored_bytes)
}

/// Returns an upper bound on the size of one of a node's records, in bytes.
pub(crate) fn largest_record(node: &Node<impl Ports>) -> usize {
    (0..node.shards()).map(|index| node.inspect(index, Shard::largest_record)).max().unwrap_or(0)
}

/// Like [`dataset_bytes`], but above the limit `max` it first frees expired values and hints. The result exceeds `max` only if
/// the records do, or the registers alone.
pub fn reclaim_and_count(node: &Node<impl Ports>, max: u64) -> u64 {
    let used = dataset_bytes(node);
    if max == 0 || used <= max {
        return used;
    }

    let excess_bytes = || dataset_bytes(node).saturating_sub(max) as usize;
    node.reclaim_memory(excess_bytes);

    // Hints that have arrived meanwhile are freed at the next count. They must not make the node reject a write, so
    // they count only up to the limit.
    let with_hints = dataset_bytes(node);

    // So do registers, whose copies of the values leave by themselves. If they do not, as when rounds keep failing, the limit
    // applies to them separately.
    let ceiling = bytes_without_hints(node).max(node.register_bytes() as u64).max(max);
    with_hints.min(ceiling)
}

/// A limit, and the input that may arrive before the dataset has to be counted again.
#[derive(Debug)]
pub struct MemoryLimit {
    /// Zero: no limit.
    max: u64,
    /// The bytes of input until the next count, which is due at zero or below.
    budget: AtomicI64,
    /// Held from a count until it is published, so that an older count cannot replace a newer one.
    counting: OrderedMutex<()>,
}

impl MemoryLimit {
    /// A limit of `max` bytes, or none if `max` is zero.
    pub fn new(max: u64) -> Self {
        Self { max, budget: AtomicI64::new(0), counting: OrderedMutex::with_rank(Rank::Server, ()) }
    }

    pub fn max(&self) -> u64 {
        self.max
    }

    /// Accounts for input from a client or a peer. Returns whether the dataset has to be counted again.
    #[inline]
    pub fn charge(&self, bytes: usize) -> bool {
        if self.max == 0 || bytes == 0 {
            return false;
        }

        let bytes = i64::try_from(bytes).unwrap_or(i64::MAX);
        let budget_before = self.budget.fetch_sub(bytes, Ordering::Release);
        budget_before <= bytes
    }

    /// Counts the dataset, and passes its size and the resulting pressure to `publish`.
    pub fn recount(
        &self,
        count: impl FnOnce() -> u64,
        publish: impl FnOnce(u64, Pressure),
    ) -> Pressure {
        let _counting = self.counting.lock();
        let before = self.budget.load(Ordering::Acquire);
        let used = count();

        // The next count is due when the input could have filled the headroom. Above the limit there is none, but writes
        // are rejected and the dataset grows slowly, so a small part of the limit takes its place.
        let growth_above_limit = self.max / 64;
        let allowed_growth = self.max.checked_sub(used).unwrap_or(growth_above_limit);
        let budget = (allowed_growth / MAX_EXPANSION).max(MIN_BUDGET);

        // Added rather than stored: the count may have missed the input that was charged meanwhile.
        self.budget.fetch_add(budget.cast_signed() - before, Ordering::Relaxed);

        let pressure = if self.max == 0 || used <= self.max {
            Pressure::Normal
        } else if used <= hard_limit(self.max) {
            Pressure::Full
        } else {
            Pressure::Exhausted
        };
        publish(used, pressure);
        pressure
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn default_limit_leaves_room_for_buffers() {
        assert_eq!(default_limit(400 * MIB), 100 * MIB);
        assert_eq!(default_limit(2_048 * MIB), 1_024 * MIB);
        assert_eq!(default_limit(16_384 * MIB), 11_776 * MIB);
    }

    #[test]
    fn dataset_is_recounted_before_input_can_fill_the_headroom() {
        let limit = MemoryLimit::new(9 * MIB);
        assert_eq!(limit.recount(|| MIB, |_, _| ()), Pressure::Normal);
        assert!(!limit.charge(2 * MIB as usize - 1));
        assert!(limit.charge(1));
    }

    #[test]
    fn pressure_rises_above_the_limit_and_again_an_eighth_later() {
        let limit = MemoryLimit::new(800);
        let found = [800, 801, 900, 901].map(|used| limit.recount(|| used, |_, _| ()));
        assert_eq!(found, [Pressure::Normal, Pressure::Full, Pressure::Full, Pressure::Exhausted]);
    }

    #[test]
    fn zero_limit_never_counts_or_rejects() {
        let limit = MemoryLimit::new(0);
        assert!(!limit.charge(usize::MAX));
        assert_eq!(limit.recount(|| u64::MAX, |_, _| ()), Pressure::Normal);
    }
}
