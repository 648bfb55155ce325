//! Steps: running a state machine under its lock, and passing its outputs through the durability barrier.

use std::sync::Arc;

use super::env::{OfTopology, Step};
use crate::{
    core::{
        detector::DetectorInput,
        message::Message,
        ring::Ring,
        shard::Input,
        time::{Micros, Timestamp},
        topology::TopologyInput,
        types::NodeId,
    },
    node::{
        io::{
            outbox::{Outbox, Told},
            ports::{Ports, Position},
        },
        state::{Guarded, Node},
        sync::locks::{Lock as _, atomic::Ordering},
    },
};

impl<P: Ports> Node<P> {
    /// Sends the outputs that waited for the journal, after its durable position has advanced. They are sent together,
    /// so that a session waiting for many replies is woken once.
    pub fn durable(&self) {
        let upto = self.ports.durable();
        let mut ready = Outbox::default();
        for mut outbox in self.gate.open(upto, self.ports.uptime()) {
            self.tell(&mut outbox);
            match ready.is_empty() {
                true => ready = outbox,
                false => ready.append(outbox),
            }
        }
        self.flush(&mut ready);
    }

    /// Sends everything in an outbox. The caller must not hold a state machine's lock.
    #[inline]
    pub fn flush(&self, outbox: &mut Outbox) {
        self.tell(outbox);
        if !outbox.is_empty() {
            self.ports.send(outbox);
        }
    }

    /// Delivers an outbox's internal events to the node's own state machines.
    fn tell(&self, outbox: &mut Outbox) {
        if let Some(told) = outbox.told.take() {
            self.tell_machines(*told);
        }
    }

    #[cold]
    fn tell_machines(&self, Told { rings, synced, silent, gone, dead_joiners, confirmed }: Told) {
        for ring in rings {
            self.publish(&ring);
        }
        let mut batch = self.batch();
        if let Some(silent) = silent.map(Arc::new) {
            batch.shards.iter_mut().for_each(|inputs| inputs.push(Input::Silent(silent.clone())));
        }
        let synced = synced.into_iter().map(|(shard, epoch)| TopologyInput::Synced(shard, epoch));
        batch.topology.extend(synced);
        batch.topology.extend(gone.map(TopologyInput::Gone));
        if !batch.is_empty() {
            self.run_and_flush(&mut batch);
        }
        if let Some(joiners) = dead_joiners {
            let mut outbox = Outbox::default();
            let mut leaving = Leaving::new(&mut outbox);
            self.step(OfTopology, self.times(), &self.topology, &mut leaving, |topology, env| {
                topology.set_dead_joiners(joiners, env);
            });
            self.pass(leaving);
            self.flush(&mut outbox);
        }
        if let Some((era, epoch)) = confirmed {
            self.confirm(era, epoch);
        }
    }

    /// Hands a ring to the shards, one by one, each under its lock.
    fn publish(&self, ring: &Arc<Ring>) {
        {
            let mut newest = self.ring.lock();
            if ring.epoch() > newest.epoch() {
                *newest = ring.clone();
            }
        }
        self.ports.adopted(ring);
        let mut batch = self.batch();
        for inputs in &mut batch.shards {
            inputs.push(Input::Ring(ring.clone()));
        }
        batch.detector.push(DetectorInput::Ring(ring.clone()));
        self.run_and_flush(&mut batch);
        self.epoch.fetch_max(ring.epoch().0, Ordering::AcqRel);
    }

    /// Runs `action` on a state machine under its lock. The caller must then hand `outputs` to [`Self::submit`].
    pub(crate) fn step<T, N>(
        &self,
        name: N,
        (now, uptime): (Timestamp, Micros),
        machine: &P::Lock<Guarded<T>>,
        leaving: &mut Leaving<'_>,
        act: impl FnOnce(&mut T, &mut Step<'_, P, N>),
    ) {
        let mut guarded = machine.lock();
        let Guarded { machine, wrote } = &mut *guarded;
        // If everything that the machine wrote is durable, outputs go straight into the caller's outbox.
        let durable = self.ports.durable();
        let is_open = wrote.highest <= durable;
        let Leaving { at_once, held } = leaving;
        let outbox =
            if is_open { &mut **at_once } else { &mut held.get_or_insert_default().outbox };
        let ports = &self.ports;
        let before = wrote.highest;
        let marks = outbox.marks();
        act(machine, &mut Step { ports, name, now, uptime, outbox, wrote });
        let wrote = *wrote;
        drop(guarded);
        if is_open && wrote.highest == before {
            return;
        }
        let held = held.get_or_insert_default();
        if wrote.no_record <= durable {
            let outbox = if is_open { &mut **at_once } else { &mut held.outbox };
            outbox.take_requests(marks, &mut held.requests);
        }
        if is_open {
            at_once.move_behind(marks, &mut held.outbox);
        }
        held.upto = held.upto.max(wrote.highest);
    }

    /// Moves the held outputs to the caller's outbox if their entries are durable, and otherwise to the barrier.
    #[inline]
    pub(crate) fn pass(&self, leaving: Leaving<'_>) {
        let Some(Held { outbox, mut requests, upto }) = leaving.held else { return };
        leaving.at_once.messages.append(&mut requests);
        if !outbox.is_empty()
            && let Some(outbox) = self.gate.hold(upto, outbox, &self.ports)
        {
            leaving.at_once.append(outbox);
        }
    }

    /// Returns how long outputs have waited without journal progress, not counting time before a process pause ended.
    pub fn waits_for_journal(&self) -> Option<Micros> {
        let since = self.gate.waits_since()?.max(self.pauses.pulse.resumed());
        Some(Micros(self.ports.uptime().0.saturating_sub(since.0)))
    }

    /// Times out the clients that wait for a stalled disk. Must be called periodically.
    pub fn give_up_if_stuck(&self) {
        if self.is_stuck(self.ports.uptime()) {
            let replies = self.gate.give_up_answers();
            self.flush(&mut Outbox { replies, ..Outbox::default() });
        }
    }

    /// Returns whether the disk is stalled. The node then accepts no work that would wait for it, which bounds memory;
    /// the requests that already wait are past their timeout.
    pub(crate) fn is_stuck(&self, uptime: Micros) -> bool {
        let is_long = |since: Micros| uptime.0.saturating_sub(since.0) > self.gate.patience.0;
        // A node sends nothing, not even BUSY, until its `Opened` entry is durable.
        self.gate.waits_since().is_some_and(is_long)
            && is_long(self.pauses.pulse.resumed())
            && self.ports.durable() >= self.gate.opened
    }
}

/// The outputs of a batch's steps. All held outputs wait for the batch's last entry, so that the client gets its
/// replies together instead of once per shard.
pub(crate) struct Leaving<'a> {
    at_once: &'a mut Outbox,
    /// `None` for most batches, which write nothing.
    held: Option<Held>,
}

/// Outputs of machines that have entries that are not durable yet.
#[derive(Default)]
struct Held {
    outbox: Outbox,
    /// Key requests to peers, which need not wait for records. A write thus reaches the other replicas' disks in
    /// parallel with the local one.
    requests: Vec<(NodeId, Message)>,
    upto: Position,
}

impl<'a> Leaving<'a> {
    /// Starts collecting outputs. Those that need not wait are added to `immediate`.
    pub(crate) fn new(at_once: &'a mut Outbox) -> Self {
        Self { at_once, held: None }
    }
}
