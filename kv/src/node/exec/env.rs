//! The environment that a node gives to a state machine for one step.

use std::{collections::BTreeSet, sync::Arc};

use crate::{
    core::{
        detector::Advise,
        env::{
            Clients, Clock, DetectorTimer, Entry, Journal, Network, Note, Progress, Publish, Reply,
            ShardTimer, Timers, TopologyTimer, Trace,
        },
        message::Message,
        record::RecordRef,
        ring::Ring,
        time::{Micros, Timestamp},
        types::{Epoch, NodeId, RequestId},
    },
    node::{
        io::{
            outbox::Outbox,
            ports::{Alarm, Ports},
        },
        pause::era::Era,
        state::Wrote,
    },
};

/// Marks a step of the shard with this index.
pub(crate) struct OfShard(pub(crate) u16);
/// Marks a step of the topology.
pub(crate) struct OfTopology;
/// Marks a step of the failure detector.
pub(crate) struct OfDetector;

/// The environment of one step. Outputs go to the outbox; journal entries and timers go straight to the ports.
pub(crate) struct Step<'a, P, N> {
    pub(crate) ports: &'a P,
    pub(crate) name: N,
    pub(crate) now: Timestamp,
    pub(crate) uptime: Micros,
    pub(crate) outbox: &'a mut Outbox,
    pub(crate) wrote: &'a mut Wrote,
}

impl<P: Ports, N> Clock for Step<'_, P, N> {
    fn now(&self) -> Timestamp {
        self.now
    }

    fn uptime(&self) -> Micros {
        self.uptime
    }
}

impl<P: Ports> Timers<ShardTimer> for Step<'_, P, OfShard> {
    fn set_timer(&mut self, timer: ShardTimer, after: Micros) {
        self.ports.set_timer(Alarm::Shard(self.name.0, timer), after);
    }
}

impl<P: Ports> Timers<TopologyTimer> for Step<'_, P, OfTopology> {
    fn set_timer(&mut self, timer: TopologyTimer, after: Micros) {
        self.ports.set_timer(Alarm::Topology(timer), after);
    }
}

impl<P: Ports> Timers<DetectorTimer> for Step<'_, P, OfDetector> {
    fn set_timer(&mut self, DetectorTimer: DetectorTimer, after: Micros) {
        self.ports.set_timer(Alarm::Detector, after);
    }
}

impl<P, N> Network for Step<'_, P, N> {
    fn send(&mut self, to: NodeId, message: Message) {
        self.outbox.messages.push((to, message));
    }
}

impl<P: Ports, N> Journal for Step<'_, P, N> {
    fn persist(&mut self, entry: Entry) {
        let is_record = matches!(entry, Entry::Record(..));
        self.wrote.highest = self.ports.append(entry);
        if !is_record {
            self.wrote.no_record = self.wrote.highest;
        }
    }

    fn persist_record(&mut self, record: &RecordRef<'_>) {
        self.wrote.highest = self.ports.append_record(record);
    }
}

impl<P> Clients for Step<'_, P, OfShard> {
    fn reply(&mut self, request: RequestId, reply: Reply) {
        self.outbox.replies.push((request, reply));
    }
}

impl<P: Ports, N> Trace for Step<'_, P, N> {
    fn note(&mut self, note: Note) {
        self.ports.note(note);
    }
}

impl<P> Progress for Step<'_, P, OfShard> {
    fn synced(&mut self, epoch: Epoch) {
        self.outbox.told().synced.push((self.name.0, epoch));
    }
}

impl<P> Advise for Step<'_, P, OfDetector> {
    fn silent(&mut self, members: BTreeSet<NodeId>) {
        self.outbox.told().silent = Some(members);
    }

    fn gone(&mut self, members: BTreeSet<NodeId>) {
        self.outbox.told().gone = Some(members);
    }

    fn dead_joiners(&mut self, joiners: BTreeSet<NodeId>) {
        self.outbox.told().dead_joiners = Some(joiners);
    }
}

impl<P> Publish for Step<'_, P, OfTopology> {
    fn publish(&mut self, ring: Arc<Ring>) {
        self.outbox.told().rings.push(ring);
    }

    fn confirmed(&mut self, era: u64, epoch: Epoch) {
        self.outbox.told().confirmed = Some((Era(era), epoch));
    }
}
