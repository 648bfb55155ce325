//! Ports: the interface through which a node uses clocks, timers, the journal and the network.

use std::sync::Arc;

use super::outbox::Outbox;
use std::fmt;

use crate::{
    core::{
        env::{Counter, Entry, ShardTimer, TopologyTimer},
        record::RecordRef,
        ring::Ring,
        time::{Micros, Timestamp},
        types::Epoch,
    },
    node::{
        pause::era::{Era, Pause},
        sync::locks::Lock,
    },
};

/// A journal position: the number of entries appended up to that point.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub struct Position(pub u64);

/// A timer of a node.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum Alarm {
    /// A timer of the shard with this index.
    Shard(u16, ShardTimer),
    /// A timer of the topology.
    Topology(TopologyTimer),
    /// The failure detector's timer.
    Detector,
    /// The register machine's timer.
    Registers,
    /// The timer that sends the open batches.
    Batches,
}

impl Alarm {
    /// Returns the timer's name, with its shard unless that is shard 0.
    pub fn name(self) -> String {
        match self {
            Self::Registers => "Resubmit".into(),
            Self::Batches => "SendBatches".into(),
            Self::Shard(0, timer) => format!("{timer:?}"),
            Self::Shard(shard, timer) => format!("{timer:?} of shard {shard}"),
            Self::Topology(timer) => format!("{timer:?}"),
            Self::Detector => "Detect".into(),
        }
    }
}

/// Formats the state machine and the timer.
impl fmt::Display for Alarm {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Registers => write!(f, "Registers {}", self.name()),
            Self::Batches => write!(f, "Shards {}", self.name()),
            Self::Shard(shard, timer) => write!(f, "Shard({shard}) {timer:?}"),
            Self::Topology(timer) => write!(f, "Topology {timer:?}"),
            Self::Detector => write!(f, "Detector {}", self.name()),
        }
    }
}

/// The services that an environment provides to a node, which implements the traits in [`crate::core::env`] with them.
pub trait Ports {
    /// The lock around each state machine: [`crate::node::sync::locks::Mutex`] if threads share the node.
    type Lock<T>: Lock<T>;

    /// Reads the wall clock.
    fn now(&self) -> Timestamp;
    /// Reads the monotonic clock.
    fn uptime(&self) -> Micros;
    /// Arms a timer. The environment must call [`crate::node::Node::timer`] after at least this delay.
    fn set_timer(&self, alarm: Alarm, after: Micros);
    /// Returns whether a timer without a delay fires as soon as the other ready work is done. If so, the node uses one to
    /// collect the requests of several clients in one message to each peer.
    fn defers_batches(&self) -> bool {
        false
    }
    /// Returns whether appended entries are kept. If not, the node may omit those that are costly to encode.
    fn has_journal(&self) -> bool {
        true
    }
    /// Appends to the commit buffer. Called under a state machine's lock, so it must do no I/O.
    fn append(&self, entry: Entry) -> Position;
    /// Like [`Ports::append`], for a borrowed record.
    fn append_record(&self, record: &RecordRef<'_>) -> Position {
        self.append(Entry::from(record))
    }
    /// Returns the position up to which the journal is durable. The environment must call
    /// [`crate::node::Node::durable`] whenever it advances. The position covers only the entries that were appended before
    /// the call: it may lie beyond the last entry, and fall when another is appended.
    fn durable(&self) -> Position;
    /// Counts a rare event.
    fn note(&self, note: Counter);
    /// Adds to a counter.
    fn count_event(&self, _counter: Counter, _count: usize) {}
    /// Takes messages and replies out of the outbox, and sends them.
    fn send(&self, outbox: &mut Outbox);
    /// Called when the node adopts a ring, before any output that depends on it is sent, so that a new member has a
    /// link before the first message to it.
    fn adopted(&self, _ring: &Arc<Ring>) {}
    /// Called when the node detects a pause. The environment must close the client connections of earlier eras, because
    /// the requests buffered in them are stale.
    fn paused(&self, _pause: Pause) {}
    /// Called when a majority confirms, in this era, that the ring of this epoch is current. The node then coordinates
    /// requests again.
    fn confirmed(&self, _era: Era, _epoch: Epoch) {}
}
