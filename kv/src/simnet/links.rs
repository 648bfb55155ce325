//! Links between hosts: their latency, loss and partitions.

use std::{
    collections::BTreeMap,
    hash::{DefaultHasher, Hash as _, Hasher as _},
    net::IpAddr,
    sync::{Mutex, MutexGuard},
    time::Duration,
};

use madsim::{
    rand::{Rng as _, thread_rng},
    time::TimeHandle,
};

/// A host, identified by its IP address.
pub type Machine = IpAddr;

/// The time until a lost segment is first retransmitted. It doubles with each further loss.
const RETRANSMISSION_TIMEOUT: Duration = Duration::from_millis(200);
/// A stream breaks when a segment is still lost after this many retransmissions.
const MAX_RETRANSMISSIONS: u32 = 4;
/// A reordered segment is late by this many latencies.
const REORDER_LATENCIES: u32 = 10;

/// The behavior of a link, in one direction.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Link {
    /// Whether the link is partitioned. Data in flight waits until it heals.
    pub is_cut: bool,
    /// The minimum and maximum latency, in microseconds.
    pub latency_us: (u64, u64),
    /// The percentage of reads and writes that are short, ending at a random length.
    pub cuts: u8,
    /// The share of segments that are lost and retransmitted, in thousandths.
    pub loss: u32,
    /// The share of segments that arrive late, in thousandths. The reader gets later segments only after them.
    pub reorder: u32,
}

impl Default for Link {
    fn default() -> Self {
        Self { is_cut: false, latency_us: (100, 1_000), cuts: 10, loss: 0, reorder: 0 }
    }
}

impl Link {
    /// Draws a latency.
    pub fn latency(&self) -> Duration {
        let (from, to) = self.latency_us;
        Duration::from_micros(thread_rng().gen_range(from..=to.max(from)))
    }

    /// The time until a segment arrives, including retransmissions. `None` if all of them are lost.
    pub(crate) fn transit_time(&self) -> Option<Duration> {
        let happens = |share: u32| share > 0 && thread_rng().gen_range(0..1_000) < share;
        let losses = (0..=MAX_RETRANSMISSIONS).find(|_| !happens(self.loss))?;
        let latencies = if happens(self.reorder) { 1 + REORDER_LATENCIES } else { 1 };
        Some(RETRANSMISSION_TIMEOUT * (2_u32.pow(losses) - 1) + self.latency() * latencies)
    }

    /// Returns how many of `size` bytes one read or write transfers.
    pub fn cut(&self, size: usize) -> usize {
        if size > 1 && thread_rng().gen_range(0..100) < self.cuts {
            return thread_rng().gen_range(1..=size);
        }
        size
    }
}

/// All links of a run.
#[derive(Debug, Default)]
pub struct Links {
    inner: Mutex<Inner>,
}

#[derive(Debug, Default)]
struct Inner {
    usual: Link,
    /// The links that differ from the default.
    overrides: BTreeMap<(Machine, Machine), Link>,
    /// A hash of all writes, with their times and endpoints.
    digest: DefaultHasher,
    /// The number of writes, and the number beyond which a write panics.
    writes: u64,
    max_writes: Option<u64>,
}

impl Links {
    /// Creates links that all behave like `usual`.
    pub fn new(usual: Link) -> Self {
        Self { inner: Mutex::new(Inner { usual, ..Inner::default() }) }
    }

    fn inner(&self) -> MutexGuard<'_, Inner> {
        self.inner.lock().expect("lock is not poisoned")
    }

    /// Returns the link from `from` to `to`.
    pub fn of(&self, from: Machine, to: Machine) -> Link {
        let inner = self.inner();
        inner.overrides.get(&(from, to)).copied().unwrap_or(inner.usual)
    }

    /// Changes a link in one direction, and returns its new state.
    pub fn change(&self, from: Machine, to: Machine, change: impl FnOnce(&mut Link)) -> Link {
        let mut inner = self.inner();
        let usual = inner.usual;
        let link = inner.overrides.entry((from, to)).or_insert(usual);
        change(link);
        *link
    }

    /// Resets all links to the default.
    pub fn heal(&self) {
        self.inner().overrides.clear();
    }

    /// Adds a write to the digest.
    pub fn wrote(&self, from: Machine, to: Machine, bytes: &[u8]) {
        let now = TimeHandle::current().elapsed();
        (now, from, to, bytes).hash(&mut self.inner().digest);
    }

    /// Counts an attempt to write, and panics at the limit. The caller must hold no lock, because streams take theirs while
    /// they are dropped.
    pub fn count_write(&self, from: Machine, to: Machine) {
        let mut inner = self.inner();
        inner.writes += 1;
        let Inner { writes, max_writes, .. } = *inner;

        drop(inner);

        assert!(
            max_writes != Some(writes),
            "the step limit is exceeded: streams had {writes} writes, the last from {from} to {to}"
        );
    }

    /// Makes the write with this number panic.
    pub fn limit_writes(&self, limit: u64) {
        self.inner().max_writes = Some(limit);
    }

    /// Returns the hash of all writes so far.
    pub fn digest(&self) -> u64 {
        self.inner().digest.finish()
    }
}
