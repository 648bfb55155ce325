//! The links between machines: how slow they are, and whether anything passes.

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

/// A machine, by its address.
pub type Machine = IpAddr;

/// The time until a lost segment is first retransmitted. It doubles with each further loss.
const RETRANSMISSION_TIMEOUT: Duration = Duration::from_millis(200);
/// A stream breaks when a segment is still lost after this many retransmissions.
const MAX_RETRANSMISSIONS: u32 = 4;
/// A reordered segment is late by this many latencies.
const REORDER_LATENCIES: u32 = 10;

/// What a link does to what passes, in one direction.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Link {
    /// Nothing passes. What is under way waits.
    pub is_cut: bool,
    /// How long it takes, from and to, in microseconds.
    pub latency_us: (u64, u64),
    /// In how many cases out of a hundred what is written or read at a time is cut at a random place.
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
    /// How long something takes now.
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

    /// How much passes at a time of so many bytes.
    pub fn cut(&self, size: usize) -> usize {
        if size > 1 && thread_rng().gen_range(0..100) < self.cuts {
            return thread_rng().gen_range(1..=size);
        }
        size
    }
}

/// The links of a run.
#[derive(Debug, Default)]
pub struct Links {
    inner: Mutex<Inner>,
}

#[derive(Debug, Default)]
struct Inner {
    usual: Link,
    /// Those that are not as usual.
    changed: BTreeMap<(Machine, Machine), Link>,
    /// Of all that was written, when and where.
    digest: DefaultHasher,
}

impl Links {
    /// All are as they usually are.
    pub fn new(usual: Link) -> Self {
        Self { inner: Mutex::new(Inner { usual, ..Inner::default() }) }
    }

    fn inner(&self) -> MutexGuard<'_, Inner> {
        self.inner.lock().expect("nobody panics while it is held")
    }

    /// What the link does in this direction.
    pub fn of(&self, from: Machine, to: Machine) -> Link {
        let inner = self.inner();
        inner.changed.get(&(from, to)).copied().unwrap_or(inner.usual)
    }

    /// Changes one, in one direction: what it is now.
    pub fn change(&self, from: Machine, to: Machine, change: impl FnOnce(&mut Link)) -> Link {
        let mut inner = self.inner();
        let usual = inner.usual;
        let link = inner.changed.entry((from, to)).or_insert(usual);
        change(link);
        *link
    }

    /// All are as they usually are again.
    pub fn heal(&self) {
        self.inner().changed.clear();
    }

    /// Notes what was written into a stream.
    pub fn wrote(&self, from: Machine, to: Machine, bytes: &[u8]) {
        let now = TimeHandle::current().elapsed();
        (now, from, to, bytes).hash(&mut self.inner().digest);
    }

    /// A hash of all that was noted.
    pub fn digest(&self) -> u64 {
        self.inner().digest.finish()
    }
}
