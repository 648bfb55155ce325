//! The server's [`Ports`]: connect a node to the system clocks, the journal, the peer links and the sessions.

use std::{
    panic::RefUnwindSafe,
    sync::Arc,
    time::{Duration, Instant, UNIX_EPOCH},
};

use strum::VariantArray as _;
use tracing::{info, warn};

use super::timers::Timers;
use crate::{
    core::{
        env::{Counter, Entry},
        record::RecordRef,
        ring::Ring,
        time::{Micros, Seconds, Timestamp},
        types::{Epoch, NodeId},
    },
    node::{
        Alarm, Era, Node, Outbox, Pause, Ports, Position,
        durability::group_commit::Commit,
        io::delivery::{Delivery, Directory, Sessions},
        sync::{
            atomic::{Ordering, Statistic},
            ordered::OrderedMutex,
        },
    },
    server::{
        config::settings::Durability,
        platform::{self, watch},
        shared::{
            journal::ReleasePolicy,
            membership::{Membership, MembershipSender},
        },
    },
};

/// Capacity of each peer's send queue, in messages. The excess is dropped; every protocol tolerates loss.
const PEER_QUEUE: usize = 16_384;

/// Reads the wall clock, and the monotonic time since `started`.
pub fn clocks(started: Instant) -> (Timestamp, Micros) {
    let uptime = Micros(saturating_micros(started.elapsed()));
    (Timestamp::from_micros(wall_us()), uptime)
}

fn saturating_micros(duration: Duration) -> u64 {
    u64::try_from(duration.as_micros()).unwrap_or(u64::MAX)
}

/// Reads the wall clock, in microseconds since the Unix epoch.
fn wall_us() -> u64 {
    let since = platform::wall_clock().duration_since(UNIX_EPOCH).unwrap_or_default();
    // A timestamp keeps its low 10 bits for a logical counter, so it cannot hold more than this.
    let max_micros = u64::MAX >> 10;
    u64::try_from(since.as_micros()).unwrap_or(max_micros)
}

/// Statistics of this node's pauses.
#[derive(Clone, Copy, Debug, Default)]
pub struct Pauses {
    /// Client connections closed because of a pause.
    pub connections_closed: u64,
    /// The length of the last pause.
    pub last: Micros,
    /// When the last pause was detected, until a majority confirms the ring.
    unconfirmed_since: Option<Instant>,
}

/// A substitute for the system's wall clock.
pub type WallClock = Arc<dyn Fn() -> Timestamp + Send + Sync + RefUnwindSafe>;

/// A node on the server's ports.
pub type ServerNode = Node<ServerPorts>;

/// The environment of a node in a server.
pub struct ServerPorts {
    me: NodeId,
    membership: MembershipSender,
    started: Instant,
    timers: Arc<Timers>,
    delivery: Delivery,
    /// The journal, if there is one, and which of its entries must be durable before the node's output is
    /// sent.
    journal: ReleasePolicy,
    /// Milliseconds added to the wall clock, to test clock skew.
    clock_offset_ms: i64,
    /// Replaces the system's wall clock, if set.
    clock: Option<WallClock>,
    pauses: OrderedMutex<Pauses>,
    /// The count of each `Counter`, indexed by its discriminant.
    counters: [Statistic; Counter::VARIANTS.len()],
}

impl ServerPorts {
    /// Creates the ports of a node that starts on `ring`. `was_evicted` matters only if the node is not in that ring.
    pub fn new(
        me: NodeId,
        ring: Arc<Ring>,
        timers: Arc<Timers>,
        clock_offset_ms: i64,
        journal: Option<(Arc<Commit>, Durability)>,
        was_evicted: bool,
    ) -> Self {
        let journal = match journal {
            None => ReleasePolicy::InMemory,
            Some((commit, Durability::Always)) => ReleasePolicy::AllEntries(commit),
            Some((commit, Durability::Interval | Durability::None)) => {
                ReleasePolicy::VitalEntries(commit)
            }
        };

        Self {
            me,
            membership: MembershipSender::new(me, ring, was_evicted),
            started: Instant::now(),
            timers,
            delivery: Delivery::new(me, knob!(PEER_QUEUE)),
            journal,
            clock_offset_ms,
            clock: None,
            pauses: OrderedMutex::default(),
            counters: std::array::from_fn(|_| Statistic::new(0)),
        }
    }

    /// Reads the wall clock from a substitute, if there is one.
    pub fn with_clock(self, clock: Option<WallClock>) -> Self {
        Self { clock, ..self }
    }

    /// Returns the table of peers.
    pub fn directory(&self) -> &Directory {
        &self.delivery.directory
    }

    /// Subscribes to ring changes.
    pub fn membership(&self) -> watch::Receiver<Membership> {
        self.membership.subscribe()
    }

    /// Returns the table of client sessions.
    pub fn sessions(&self) -> &Sessions {
        &self.delivery.sessions
    }

    /// Returns the pause statistics.
    pub fn pauses(&self) -> Pauses {
        *self.pauses.lock()
    }

    /// Returns the value of a counter.
    pub fn counter(&self, counter: Counter) -> u64 {
        self.counters[counter as usize].load(Ordering::Relaxed)
    }

    /// Returns the name and the count of each protocol event.
    pub fn events(&self) -> impl Iterator<Item = (&'static str, u64)> + '_ {
        Counter::VARIANTS.iter().map(|counter| (counter.name(), self.counter(*counter)))
    }
}

impl Ports for ServerPorts {
    type Lock<T> = crate::node::sync::locks::Mutex<T>;

    fn now(&self) -> Timestamp {
        if let Some(clock) = &self.clock {
            return clock();
        }
        let offset_us = self.clock_offset_ms * 1_000;
        Timestamp::from_micros(wall_us().saturating_add_signed(offset_us))
    }

    fn uptime(&self) -> Micros {
        Micros(saturating_micros(self.started.elapsed()))
    }

    fn set_timer(&self, alarm: Alarm, after: Micros) {
        self.timers.set(alarm, after);
    }

    fn defers_batches(&self) -> bool {
        true
    }

    fn has_journal(&self) -> bool {
        self.journal.commit().is_some()
    }

    /// Without a journal, acknowledged writes are only in memory. Peers then reject the process if it restarts.
    fn append(&self, entry: Entry) -> Position {
        if let Entry::Record(key, record) = &entry {
            platform::on_append(&RecordRef::of(key.as_bytes(), record));
        }
        self.journal.commit().map_or(Position(0), |commit| commit.append(&entry))
    }

    fn append_record(&self, record: &RecordRef<'_>) -> Position {
        platform::on_append(record);
        self.journal.commit().map_or(Position(0), |commit| commit.append(&Entry::from(record)))
    }

    fn durable(&self) -> Position {
        self.journal.durable()
    }

    fn note(&self, counter: Counter) {
        self.counters[counter as usize].fetch_add(1, Ordering::Relaxed);
    }

    fn count_event(&self, counter: Counter, count: usize) {
        self.counters[counter as usize].fetch_add(count as u64, Ordering::Relaxed);
    }

    fn adopted(&self, ring: &Arc<Ring>) {
        self.delivery.directory.adopt(ring);
        self.membership.adopt(ring);
    }

    fn send(&self, outbox: &mut Outbox) {
        self.delivery.send(outbox);
    }

    fn paused(&self, pause: Pause) {
        let closed = self.sessions().end_all();
        {
            let mut pauses = self.pauses.lock();
            pauses.connections_closed += closed as u64;
            pauses.last = pause.length;
            pauses.unconfirmed_since = Some(Instant::now());
        }

        warn!(
            node = %self.me,
            duration = %Seconds(pause.length.0),
            connections_closed = closed,
            "process was paused; rejecting requests until a majority confirms the ring"
        );
    }

    fn confirmed(&self, _era: Era, epoch: Epoch) {
        let since = self.pauses.lock().unconfirmed_since.take();
        let after = since.map_or(Duration::ZERO, |since| since.elapsed());
        let micros = saturating_micros(after);

        info!(
            node = %self.me,
            epoch = epoch.0,
            elapsed = %Seconds(micros),
            "ring confirmed after the pause; accepting requests"
        );
    }
}
