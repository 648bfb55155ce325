//! Dispatch: routing inputs to a node's state machines, and running them.
//!
//! The caller collects inputs in a [`Batch`] and runs it. Each machine that has inputs then takes one *step*: it
//! handles them all under its lock. `submit` passes the outputs through the durability barrier, and `flush` sends
//! those that need not wait. An *era* lasts from one process pause to the next.
//!
//! The *open*, *deferred* and *peer* batches are something else: messages that carry several requests to one replica.

use std::{ops::RangeInclusive, sync::Arc};

use super::{
    conditional,
    env::{DetectorTag, ShardTag, StepEnv, TopologyTag},
    step::StepOutputs,
};
use crate::{
    core::{
        conditional::RegisterInput,
        detector::{Detector, DetectorInput},
        env::{Clients as _, Counter, Entry, Failure, Reply, Request, Trace as _},
        message::{Body, Message},
        ring::{Change, Ring},
        shard::{Input, Shard},
        topology::TopologyInput,
        types::{NodeId, RequestId, Slot},
    },
    node::{
        config::NodeConfig,
        durability::{barrier::DurabilityBarrier, recovery::Recovered},
        io::{
            outbox::{Batch, Outbox},
            ports::{Alarm, Ports},
        },
        pause::{
            detector::Times,
            era::{Era, Pauses},
        },
        state::{Guarded, JournalPositions, Node},
        sync::{
            atomic::{AtomicBool, AtomicU64, Ordering},
            limit_bounds::LimitBounds,
            ordered::{OrderedLock, Rank},
        },
    },
};

impl<P: Ports> Node<P> {
    /// Starts a node from its recovered state. `first_ring` is used only if the journal has no ring.
    pub fn start(
        id: NodeId,
        config: &NodeConfig,
        first_ring: Arc<Ring>,
        mut recovered: Recovered,
        ports: P,
    ) -> Self {
        let incarnation = recovered.next_incarnation();
        let ring = recovered.ring().cloned().unwrap_or(first_ring);
        let shards = config.shards.max(1);
        let new_shard = |shard| recovered.shard(config.shard(id, shard), ring.clone());
        let machines: Vec<Shard> = (0..shards).map(new_shard).collect();

        // Every machine's outputs wait for this entry, so nothing is sent under an incarnation that a restart could
        // reuse.
        let opened = ports.append(Entry::Opened(incarnation));
        let positions = JournalPositions::upto(opened);

        let guard = |machine| OrderedLock::new(Rank::Machine, Guarded { machine, positions });
        let topology = recovered.topology(config.topology(id), ring.clone());
        let detector = Detector::new(config.detector(id), ring.clone(), incarnation);
        let registers = recovered.registers(config.registers(id, incarnation), ring.clone());

        let times = (ports.now(), ports.uptime());
        let node = Self {
            id,
            ring_size: ring.size(),
            epoch: AtomicU64::new(ring.epoch().0),
            shards: machines.into_iter().map(guard).collect(),
            topology: OrderedLock::new(Rank::Machine, Guarded { machine: topology, positions }),
            ring: OrderedLock::new(Rank::Leaf, ring.clone()),
            detector: OrderedLock::new(Rank::Detector, Guarded { machine: detector, positions }),
            registers: OrderedLock::new(Rank::Registers, Guarded { machine: registers, positions }),
            has_conditional_writes: AtomicBool::new(ring.has_conditional_writes()),
            limits: LimitBounds::new(ring.limits()),
            deferred: OrderedLock::new(Rank::Leaf, Vec::new()),
            barrier: DurabilityBarrier::new(config.request_timeout, opened),
            pauses: Pauses::new(config.pause_after, incarnation, times),
            ports,
        };

        node.ports.adopted(&ring);
        node.start_machines(&ring, times);
        node
    }

    /// Runs the first step of each state machine, and sends the outputs.
    fn start_machines(&self, ring: &Ring, times: Times) {
        let mut outbox = Outbox::default();
        let mut outputs = StepOutputs::new(&mut outbox);
        self.step(TopologyTag, times, &self.topology, &mut outputs, |topology, env| {
            topology.start(env);
        });
        self.step(DetectorTag, times, &self.detector, &mut outputs, |detector, env| {
            detector.start(env);
        });
        self.submit(outputs);
        self.flush(&mut outbox);

        let mut outputs = StepOutputs::new(&mut outbox);
        for (index, shard) in (0..).zip(&self.shards) {
            self.step(ShardTag(index), times, shard, &mut outputs, |shard, env| shard.start(env));
        }
        if ring.has_conditional_writes() {
            self.start_registers(times, &mut outputs);
        }
        self.submit(outputs);
        self.flush(&mut outbox);
    }

    /// Returns an empty batch for this node, in the current era.
    pub fn batch(&self) -> Batch {
        Batch {
            shards: self.shards.iter().map(|_| Vec::new()).collect(),
            peer_batches: vec![Vec::new(); self.shards.len()],
            topology: Vec::new(),
            detector: Vec::new(),
            registers: Vec::new(),
            latency: Vec::new(),
            sends_batches: false,
            era: self.era(),
            outbox: Outbox::default(),
        }
    }

    /// Adds a client's request to a batch.
    pub fn request(&self, batch: &mut Batch, id: RequestId, request: Request) {
        let (slot, shard) = self.locate(request.key());
        batch.shards[shard].push(Input::Request(id, slot, request));
    }

    /// Adds a client's scan of a slot to a batch, starting at position `from`.
    pub fn list(&self, batch: &mut Batch, id: RequestId, slot: Slot, from: u32) {
        let shard = self.shard_of(slot);
        batch.shards[shard].push(Input::List(id, slot, from));
    }

    /// Adds the cancellation of these requests to a batch: their client no longer waits for the replies.
    pub fn cancel_requests(&self, batch: &mut Batch, requests: &RangeInclusive<RequestId>) {
        for inputs in &mut batch.shards {
            inputs.push(Input::GivenUp(requests.clone()));
        }
    }

    /// Adds a peer's message to a batch.
    pub fn message(&self, batch: &mut Batch, from: NodeId, message: Message) {
        // A message of any kind can reveal that its sender has a newer ring.
        if message.epoch.0 > self.epoch.load(Ordering::Acquire) {
            batch.topology.push(TopologyInput::Seen(from, message.epoch));
        }

        let Message { epoch, body } = message;
        match body {
            Body::KeyRequest(body) => {
                let (slot, shard) = self.locate(body.key());
                batch.shards[shard].push(Input::KeyRequest(from, slot, Message { epoch, body }));
            }
            Body::Shard(body) => self.route(batch, from, Message { epoch, body }),
            Body::Topology(body) => {
                batch.topology.push(TopologyInput::Message(from, Message { epoch, body }));
            }
            body => self.route_encoded(batch, from, Message { epoch, body }),
        }
    }

    /// Runs and empties a batch. Outputs that can be sent immediately are added to the outbox; those that depend on
    /// entries that are not durable yet are sent by [`Node::durable`].
    pub fn run(&self, batch: &mut Batch, outbox: &mut Outbox) {
        let times = self.times();
        let (_, uptime) = times;

        // Work that would wait for a stalled disk is rejected, which bounds the memory of held outputs.
        if self.is_disk_stalled(uptime) {
            for inputs in &mut batch.shards {
                shed_load(inputs, outbox);
            }
            for messages in &mut batch.peer_batches {
                messages.clear();
            }
            conditional::shed_load(&mut batch.registers, outbox);
        }

        let mut outputs = StepOutputs::new(outbox);
        self.run_shards(batch, times, &mut outputs);

        if !batch.registers.is_empty() {
            self.run_registers(&mut batch.registers, batch.era, times, &mut outputs);
        }
        if !batch.latency.is_empty() {
            self.run_latency(&mut batch.latency, times, &mut outputs);
        }

        if !batch.topology.is_empty() {
            self.step(TopologyTag, times, &self.topology, &mut outputs, |topology, env| {
                for input in batch.topology.drain(..) {
                    topology.handle(input, env);
                }
            });
        }
        if !batch.detector.is_empty() {
            self.step(DetectorTag, times, &self.detector, &mut outputs, |detector, env| {
                for input in batch.detector.drain(..) {
                    detector.handle(input, env);
                }
            });
        }

        self.submit(outputs);
    }

    /// Steps each shard that has inputs, and then sends the deferred batches if they are due.
    #[inline]
    fn run_shards(&self, batch: &mut Batch, times: Times, outputs: &mut StepOutputs<'_>) {
        let input_count = batch.shards.iter().map(Vec::len).sum();
        let mut has_backlog = false;
        for (index, inputs) in batch.shards.iter_mut().enumerate() {
            let messages = &mut batch.peer_batches[index];
            if inputs.is_empty() && messages.is_empty() {
                continue;
            }

            let name = ShardTag::from_index(index);
            self.step(name, times, &self.shards[index], outputs, |shard, env| {
                let was_open = shard.has_open_batches();
                let is_batched = self.should_batch(input_count, shard);
                self.feed(inputs, batch.era, is_batched, shard, env);
                has_backlog |= self.send_or_defer_batches(shard, was_open, env);

                if !messages.is_empty() {
                    shard.handle_batches(messages, env);
                    messages.clear();
                }
            });
        }

        let has_timer_fired = std::mem::take(&mut batch.sends_batches);
        if has_timer_fired || has_backlog {
            self.send_deferred_batches(has_timer_fired, times, outputs);
        }
    }

    /// Feeds inputs to a locked shard. Client requests are rejected if a pause was detected since their era. That is
    /// checked under the lock, because this thread may have been stopped after it read the clocks, while another one
    /// advanced the shard's clock.
    fn feed(
        &self,
        inputs: &mut Vec<Input>,
        era: Era,
        is_batched: bool,
        shard: &mut Shard,
        env: &mut StepEnv<'_, P, ShardTag>,
    ) {
        shard.prefetch(inputs);

        // The pause check runs at the first client request, and its result holds for the others.
        let mut cached_admission = None;
        let mut is_admitted = |shard: &Shard| {
            *cached_admission.get_or_insert_with(|| self.pauses.admits(era, shard.epoch()))
        };

        for input in inputs.drain(..) {
            match input {
                Input::Request(id, ..) | Input::List(id, ..) if !is_admitted(shard) => {
                    env.note(Counter::RefusedAfterPause);
                    env.reply(id, Reply::Failed(Failure::Paused));
                }
                input if is_batched => shard.handle_in_batch(input, env),
                input => shard.handle(input, env),
            }
        }
    }

    /// Adds the expiry of a timer to a batch.
    pub fn timer(&self, batch: &mut Batch, alarm: Alarm) {
        match alarm {
            Alarm::Registers => batch.registers.push(RegisterInput::Tick),
            Alarm::Batches => batch.sends_batches = true,
            Alarm::Shard(shard, timer) => {
                batch.shards[usize::from(shard)].push(Input::Timer(timer));
            }
            Alarm::Topology(timer) => batch.topology.push(TopologyInput::Timer(timer)),
            Alarm::Detector => batch.detector.push(DetectorInput::Timer),
        }
    }

    /// Reports that the link to a peer went down or came back. While it is down, requests prefer other replicas.
    pub fn set_link_down(&self, peer: NodeId, is_down: bool) {
        let mut batch = self.batch();
        batch.detector.push(DetectorInput::Cut(peer, is_down));
        self.run_and_flush(&mut batch);
    }

    /// Requests a membership change. [`Node::ring`] shows whether it happens.
    pub fn change(&self, change: Change) {
        let mut batch = self.batch();
        batch.topology.push(TopologyInput::Change(change));
        self.run_and_flush(&mut batch);
    }

    /// Withdraws the request for a change, which may already be in progress or complete.
    pub fn withdraw(&self, change: Change) {
        let mut batch = self.batch();
        batch.topology.push(TopologyInput::Withdraw(change));
        self.run_and_flush(&mut batch);
    }

    /// Installs a ring that an operator has forced.
    pub fn install(&self, ring: Arc<Ring>) {
        let mut batch = self.batch();
        batch.topology.push(TopologyInput::Install(ring));
        self.run_and_flush(&mut batch);
    }

    /// Runs a batch and sends the outputs that need not wait for the journal.
    pub fn run_and_flush(&self, batch: &mut Batch) {
        let mut outbox = std::mem::take(&mut batch.outbox);
        self.run(batch, &mut outbox);
        self.flush(&mut outbox);
        batch.outbox = outbox;
    }
}

/// Sheds load while the disk is stalled: client requests fail with BUSY, and peer messages are dropped as if the node
/// were down.
fn shed_load(inputs: &mut Vec<Input>, outbox: &mut Outbox) {
    inputs.retain(|input| match input {
        Input::Request(id, ..) | Input::List(id, ..) => {
            outbox.reply(*id, Reply::Failed(Failure::Busy));
            false
        }
        Input::KeyRequest(..) | Input::Message(..) => false,
        Input::Timer(_) | Input::Ring(_) | Input::Silent(_) | Input::Paused | Input::GivenUp(_) => {
            true
        }
    });
}
