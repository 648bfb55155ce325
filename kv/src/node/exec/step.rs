//! The gate: what a machine does leaves the node only when the journal holds what it rests on.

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
    /// The journal's durable part grew: sends what waited for it, all at once, so that whoever waits for many answers
    /// is woken for all of them.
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

    /// Sends all that is in an outbox. No lock of a machine may be held.
    #[inline]
    pub fn flush(&self, outbox: &mut Outbox) {
        self.tell(outbox);
        if !outbox.is_empty() {
            self.ports.send(outbox);
        }
    }

    /// Tells the node's own machines what is for them in an outbox.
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

    /// Runs `act` on a machine under its lock. What it did leaves with [`Self::pass`].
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
        // With nothing to wait for, effects go straight into the caller's outbox.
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

    /// Lets what was held back through to the caller's outbox if the journal is far enough; else keeps it.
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

    /// For how long the journal has not moved, though something waits for it. While the process stood still it could not.
    pub fn waits_for_journal(&self) -> Option<Micros> {
        let since = self.gate.waits_since()?.max(self.pauses.pulse.resumed());
        Some(Micros(self.ports.uptime().0.saturating_sub(since.0)))
    }

    /// While the disk hangs, whoever waits for it is told that this takes too long. To be called now and then.
    pub fn give_up_if_stuck(&self) {
        if self.is_stuck(self.ports.uptime()) {
            let replies = self.gate.give_up_answers();
            self.flush(&mut Outbox { replies, ..Outbox::default() });
        }
    }

    /// Whether the disk hangs: then nothing is taken in that would wait for it, or memory would grow for as long as that
    /// lasts. Whoever asked has given up by then.
    pub(crate) fn is_stuck(&self, uptime: Micros) -> bool {
        let is_long = |since: Micros| uptime.0.saturating_sub(since.0) > self.gate.patience.0;
        // Before the node's start is durable it says nothing at all.
        self.gate.waits_since().is_some_and(is_long)
            && is_long(self.pauses.pulse.resumed())
            && self.ports.durable() >= self.gate.opened
    }
}

/// What the steps of a batch did. All that has to wait for the journal waits for the last of its entries: whoever asked
/// is then answered once, and not once for each shard.
pub(crate) struct Leaving<'a> {
    at_once: &'a mut Outbox,
    /// None in most batches: they write nothing.
    held: Option<Held>,
}

/// What machines did while some of their entries were not durable.
#[derive(Default)]
struct Held {
    outbox: Outbox,
    /// What peers are asked about keys: it need not wait for records. So a write is on its way to the disks of its owners
    /// while it is on its way to ours.
    requests: Vec<(NodeId, Message)>,
    upto: Position,
}

impl<'a> Leaving<'a> {
    /// Nothing yet. What need not wait is added to this outbox.
    pub(crate) fn new(at_once: &'a mut Outbox) -> Self {
        Self { at_once, held: None }
    }
}
