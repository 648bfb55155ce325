//! The environment that a node gives to a state machine for one step.
//!
//! A *step* is one run of a state machine under its lock. A *tag* type names the machine, and so selects the traits
//! that its environment implements: only a shard can reply to clients, for example.

use std::{collections::BTreeSet, sync::Arc};

use crate::{
    core::{
        detector::Advise,
        env::{
            Clients, Clock, Counter, DetectorTimer, Entry, Journal, Network, Progress, Publish,
            Reply, ShardTimer, Timers, TopologyTimer, Trace,
        },
        message::Message,
        record::RecordRef,
        ring::Ring,
        time::{Micros, Timestamp},
        types::{Epoch, NodeId, RequestId},
    },
    node::{
        io::ports::Alarm,
        io::{outbox::Outbox, ports::Ports},
        pause::era::Era,
        state::JournalPositions,
    },
};

/// Marks a step of the shard with this index.
pub(crate) struct ShardTag(pub(crate) u16);

impl ShardTag {
    #[inline]
    pub(super) fn from_index(index: usize) -> Self {
        Self(u16::try_from(index).expect("at most 2^16 shards"))
    }

    #[inline]
    pub(super) fn index(&self) -> u16 {
        self.0
    }
}

/// Marks a step of the topology.
pub(crate) struct TopologyTag;
/// Marks a step of the failure detector.
pub(crate) struct DetectorTag;

/// The environment of one step. Outputs go to the outbox; journal entries and timers go straight to the ports.
pub(crate) struct StepEnv<'a, P, N> {
    pub(crate) ports: &'a P,
    /// The tag of the machine that takes the step.
    pub(crate) name: N,
    /// The wall clock. Like the monotonic `uptime`, it was read before the step and does not advance during it.
    pub(crate) now: Timestamp,
    pub(crate) uptime: Micros,
    pub(crate) outbox: &'a mut Outbox,
    /// The positions of the machine's latest journal entries, for which its outputs wait.
    pub(crate) positions: &'a mut JournalPositions,
}

impl<P: Ports, N> Clock for StepEnv<'_, P, N> {
    fn now(&self) -> Timestamp {
        self.now
    }

    fn uptime(&self) -> Micros {
        self.uptime
    }
}

impl<P: Ports> Timers<ShardTimer> for StepEnv<'_, P, ShardTag> {
    fn set_timer(&mut self, timer: ShardTimer, after: Micros) {
        self.ports.set_timer(Alarm::Shard(self.name.index(), timer), after);
    }
}

impl<P: Ports> Timers<TopologyTimer> for StepEnv<'_, P, TopologyTag> {
    fn set_timer(&mut self, timer: TopologyTimer, after: Micros) {
        self.ports.set_timer(Alarm::Topology(timer), after);
    }
}

impl<P: Ports> Timers<DetectorTimer> for StepEnv<'_, P, DetectorTag> {
    fn set_timer(&mut self, DetectorTimer: DetectorTimer, after: Micros) {
        self.ports.set_timer(Alarm::Detector, after);
    }
}

impl<P, N> Network for StepEnv<'_, P, N> {
    fn send(&mut self, to: NodeId, message: Message) {
        self.outbox.messages.push((to, message));
    }
}

impl<P: Ports, N> Journal for StepEnv<'_, P, N> {
    fn persist(&mut self, entry: Entry) {
        // Every entry other than a record is metadata, for which even requests to peers must wait.
        let is_record = matches!(entry, Entry::Record(..));
        self.positions.last_entry = self.ports.append(entry);
        if !is_record {
            self.positions.last_metadata = self.positions.last_entry;
        }
    }

    fn persist_record(&mut self, record: &RecordRef<'_>) {
        self.positions.last_entry = self.ports.append_record(record);
    }
}

impl<P> Clients for StepEnv<'_, P, ShardTag> {
    fn reply(&mut self, request: RequestId, reply: Reply) {
        self.outbox.reply(request, reply);
    }
}

impl<P: Ports, N> Trace for StepEnv<'_, P, N> {
    fn note(&mut self, note: Counter) {
        self.ports.note(note);
    }

    fn count_event(&mut self, counter: Counter, count: usize) {
        self.ports.count_event(counter, count);
    }
}

impl<P> Progress for StepEnv<'_, P, ShardTag> {
    fn synced(&mut self, epoch: Epoch) {
        self.outbox.internal().synced.push((self.name.index(), epoch));
    }
}

/// Notes only that a set has changed. Threads deliver events in any order, so the node reads the current set from the
/// detector when it delivers this one.
impl<P> Advise for StepEnv<'_, P, DetectorTag> {
    fn silent(&mut self, _: BTreeSet<NodeId>) {
        self.outbox.internal().changed.silent = true;
    }

    fn gone(&mut self, _: BTreeSet<NodeId>) {
        self.outbox.internal().changed.gone = true;
    }

    fn dead_joiners(&mut self, _: BTreeSet<NodeId>) {
        self.outbox.internal().changed.dead_joiners = true;
    }
}

impl<P> Publish for StepEnv<'_, P, TopologyTag> {
    fn publish(&mut self, ring: Arc<Ring>) {
        self.outbox.internal().rings.push(ring);
    }

    fn confirmed(&mut self, era: u64, epoch: Epoch) {
        self.outbox.internal().confirmed = Some((Era(era), epoch));
    }
}
