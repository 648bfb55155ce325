//! Steps: running a state machine under its lock, and passing its outputs through the durability barrier.
//!
//! An output must not reveal state that a crash could undo. It is *immediate* if all journal entries of its machine
//! are durable, and *held* until then otherwise. Callers go through three stages: `step` collects the outputs,
//! `submit` hands the held ones to the barrier, and `flush` sends the immediate ones.
//!
//! *Internal events* are outputs for the node's own machines. *Metadata* is any journal entry other than a record.

use std::sync::Arc;

use super::env::{ShardTag, StepEnv, TopologyTag};
use crate::{
    core::{
        conditional::RegisterInput,
        detector::DetectorInput,
        message::Message,
        ring::Ring,
        shard::Input,
        time::Micros,
        topology::{Topology, TopologyInput},
        types::NodeId,
    },
    node::{
        io::{
            outbox::{ChangedSets, InternalEvents, Outbox},
            ports::{Ports, Position},
        },
        pause::detector::Times,
        state::{Guarded, Node, NodeLock},
        sync::atomic::Ordering,
    },
};

impl<P: Ports> Node<P> {
    /// Sends the outputs that waited for the journal, after its durable position has advanced. They are sent together,
    /// so that a session waiting for many replies is woken once.
    pub fn durable(&self) {
        let mut ready = Outbox::default();
        for mut outbox in self.barrier.release(&self.ports) {
            self.deliver_internal(&mut outbox);
            // Taking over the first outbox avoids copying its contents.
            if ready.is_empty() {
                ready = outbox;
            } else {
                ready.append(outbox)
            }
        }
        self.flush(&mut ready);
    }

    /// Sends everything in an outbox. The caller must not hold a state machine's lock.
    #[inline]
    pub fn flush(&self, outbox: &mut Outbox) {
        self.deliver_internal(outbox);
        if !outbox.is_empty() {
            self.ports.send(outbox);
        }
    }

    /// Delivers an outbox's internal events to the node's own state machines.
    fn deliver_internal(&self, outbox: &mut Outbox) {
        if let Some(events) = outbox.internal.take() {
            self.deliver_internal_events(*events);
        }
    }

    /// Hands each kind of event to the machines that consume it.
    #[cold]
    fn deliver_internal_events(&self, events: InternalEvents) {
        let InternalEvents { rings, synced, registers, requests, changed, confirmed } = events;
        for ring in rings {
            self.publish(&ring);
        }
        self.deliver_to_registers(registers, requests);

        if !synced.is_empty() {
            self.step_topology(|topology, env| {
                for (shard, epoch) in synced {
                    topology.handle(TopologyInput::Synced(shard, epoch), env);
                }
            });
        }

        if changed.any() {
            self.copy_detector_sets(changed);
        }
        if let Some((era, epoch)) = confirmed {
            self.confirm(era, epoch);
        }
    }

    /// Copies the detector's current sets to the machines that use them. The detector stays locked meanwhile, so that an
    /// older set cannot replace a newer one.
    fn copy_detector_sets(&self, changed: ChangedSets) {
        let times = self.times();
        let mut outbox = Outbox::default();
        let mut outputs = StepOutputs::new(&mut outbox);

        let detector = self.detector.lock();
        if changed.silent {
            let silent = Arc::new(detector.machine.silent.clone());
            for (index, shard) in (0..).zip(&self.shards) {
                self.step(ShardTag(index), times, shard, &mut outputs, |shard, env| {
                    shard.handle(Input::Silent(silent.clone()), env);
                });
            }
            // The register machine needs the set even while conditional writes are off: enabling them does not resend it.
            let mut inputs = vec![RegisterInput::Silent(silent)];
            self.run_registers(&mut inputs, self.era(), times, &mut outputs);
        }

        self.step(TopologyTag, times, &self.topology, &mut outputs, |topology, env| {
            if changed.gone {
                topology.handle(TopologyInput::Gone(detector.machine.gone.clone()), env);
            }
            if changed.dead_joiners {
                topology.set_dead_joiners(detector.machine.dead_joiners.clone(), env);
            }
        });
        drop(detector);

        self.submit(outputs);
        self.flush(&mut outbox);
    }

    /// Frees expired values, and then as many bytes of hints as `excess` returns.
    pub(crate) fn reclaim_memory(&self, excess: impl Fn() -> usize) {
        let times = self.times();
        let mut outbox = Outbox::default();
        let mut outputs = StepOutputs::new(&mut outbox);

        for (index, shard) in (0..).zip(&self.shards) {
            self.step(ShardTag(index), times, shard, &mut outputs, |shard, env| {
                shard.expire_early(env);
            });
        }

        let mut bytes_to_free = excess();
        for (index, shard) in (0..).zip(&self.shards) {
            self.step(ShardTag(index), times, shard, &mut outputs, |shard, env| {
                let freed = shard.shed_hints(bytes_to_free, env);
                bytes_to_free = bytes_to_free.saturating_sub(freed);
            });
        }

        self.submit(outputs);
        self.flush(&mut outbox);
    }

    /// Runs one step of the topology, and sends its outputs.
    pub(super) fn step_topology(
        &self,
        run: impl FnOnce(&mut Topology, &mut StepEnv<'_, P, TopologyTag>),
    ) {
        let mut outbox = Outbox::default();
        let mut outputs = StepOutputs::new(&mut outbox);
        self.step(TopologyTag, self.times(), &self.topology, &mut outputs, run);
        self.submit(outputs);
        self.flush(&mut outbox);
    }

    /// Hands a ring to the shards, one by one, each under its lock.
    fn publish(&self, ring: &Arc<Ring>) {
        let raises_limits = self.record_ring(ring);
        self.ports.adopted(ring);

        let mut batch = self.batch();
        for inputs in &mut batch.shards {
            inputs.push(Input::Ring(ring.clone()));
        }
        batch.detector.push(DetectorInput::Ring(ring.clone()));
        if ring.has_conditional_writes() {
            batch.registers.push(RegisterInput::Ring(ring.clone()));
        }
        self.run_and_flush(&mut batch);

        // These come last: their readers take no lock, and rely on the machines having the ring.
        if ring.has_conditional_writes() {
            self.has_conditional_writes.store(true, Ordering::Release);
        }
        if raises_limits {
            self.limits.complete_raise(ring.limits());
        }
        self.epoch.fetch_max(ring.epoch().0, Ordering::AcqRel);
    }

    /// Makes a ring the node's newest, unless it is outdated. Returns whether that began a raise of the limits.
    fn record_ring(&self, ring: &Arc<Ring>) -> bool {
        let mut newest = self.ring.lock();
        if ring.epoch() <= newest.epoch() {
            return false;
        }

        let raises_limits = ring.limits() != newest.limits();
        if raises_limits {
            self.limits.begin_raise(ring.limits());
        }
        *newest = ring.clone();
        raises_limits
    }

    /// Runs `action` on a state machine under its lock. The caller must then hand `outputs` to [`Self::submit`].
    #[cfg_attr(loom, track_caller)]
    pub(crate) fn step<T, N>(
        &self,
        name: N,
        times: Times,
        machine: &NodeLock<P, Guarded<T>>,
        outputs: &mut StepOutputs<'_>,
        action: impl FnOnce(&mut T, &mut StepEnv<'_, P, N>),
    ) {
        let mut guarded = machine.lock();
        let Guarded { machine, positions } = &mut *guarded;

        // If everything that the machine wrote is durable, outputs go straight into the caller's outbox.
        let durable = self.ports.durable();
        let was_durable = positions.last_entry <= durable;
        let immediate: &mut Outbox = outputs.immediate;
        let outbox = if was_durable {
            &mut *immediate
        } else {
            &mut outputs.held.get_or_insert_default().outbox
        };

        // Run the machine. The marks record where this step's outputs begin in the outbox.
        let (now, uptime) = times;
        let ports = &self.ports;
        let last_entry_before = positions.last_entry;
        let marks = outbox.marks();
        action(machine, &mut StepEnv { ports, name, now, uptime, outbox, positions });
        let positions = *positions;
        drop(guarded);

        // With no entry to wait for, the outputs are already in the right outbox.
        let has_appended = positions.last_entry != last_entry_before;
        if was_durable && !has_appended {
            return;
        }

        // Requests to peers wait only for metadata. If that is durable, set them aside for `submit` to pass on.
        let held = outputs.held.get_or_insert_default();
        if positions.last_metadata <= durable {
            let outbox = if was_durable { &mut *immediate } else { &mut held.outbox };
            outbox.take_requests(marks, &mut held.requests);
        }

        // The step's other outputs wait for its last entry, so they cannot stay in the caller's outbox.
        if was_durable {
            immediate.move_since(marks, &mut held.outbox);
        }
        held.upto = held.upto.max(positions.last_entry);
    }

    /// Moves the held outputs to the caller's outbox if their entries are durable, and otherwise to the barrier.
    #[inline]
    pub(crate) fn submit(&self, outputs: StepOutputs<'_>) {
        let Some(Held { outbox, mut requests, upto }) = outputs.held else { return };
        outputs.immediate.messages.append(&mut requests);
        if outbox.is_empty() {
            return;
        }

        // The barrier returns the outbox if the journal has caught up since the steps ran.
        let already_durable = self.barrier.hold(upto, outbox, &self.ports);
        if let Some(outbox) = already_durable {
            outputs.immediate.append(outbox);
        }
    }

    /// Returns how long outputs have waited without journal progress, not counting time before a process pause ended.
    pub fn waits_for_journal(&self) -> Option<Micros> {
        let since = self.barrier.waits_since()?.max(self.pauses.detector.resumed());
        Some(Micros(self.ports.uptime().0.saturating_sub(since.0)))
    }

    /// Times out the clients that wait for a stalled disk. Must be called periodically.
    pub fn time_out_if_stalled(&self) {
        let replies = self.barrier.time_out_replies(|| self.is_disk_stalled(self.ports.uptime()));
        self.flush(&mut Outbox { replies, ..Outbox::default() });
    }

    /// Returns whether the disk is stalled. The node then accepts no work that would wait for it, which bounds memory;
    /// the requests that already wait are past their timeout.
    pub(crate) fn is_disk_stalled(&self, uptime: Micros) -> bool {
        let Some(waits_since) = self.barrier.waits_since() else { return false };
        let is_recent =
            |time: Micros| uptime.0.saturating_sub(time.0) <= self.barrier.stall_timeout.0;

        // Time in which the process did not run does not count against the disk.
        if is_recent(waits_since) || is_recent(self.pauses.detector.resumed()) {
            return false;
        }

        // A node sends nothing, not even BUSY, until its `Opened` entry is durable.
        self.ports.durable() >= self.barrier.opened
    }
}

/// The outputs of a batch's steps. All held outputs wait for the batch's last entry, so that the client gets its
/// replies together instead of once per shard.
pub(crate) struct StepOutputs<'a> {
    /// The caller's outbox, for the outputs that need not wait.
    pub(super) immediate: &'a mut Outbox,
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
    /// The journal position that must be durable before `outbox` is sent.
    upto: Position,
}

impl<'a> StepOutputs<'a> {
    /// Starts collecting outputs. Those that need not wait are added to `immediate`.
    pub(crate) fn new(immediate: &'a mut Outbox) -> Self {
        Self { immediate, held: None }
    }
}
