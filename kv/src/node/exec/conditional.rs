//! The node's part of conditional commands: runs the register machine, and connects it to the shards.
//!
//! A *register* is a slot's Paxos state, and a *step* is one run of a state machine under its lock. A command
//! normally needs a Paxos *round*. It is *direct*, and runs on the shard at once, if this node is the slot's only
//! replica and nothing else is outstanding there. An *era* lasts from one process pause to the next.
//!
//! A step's outputs are either *held* until its journal entries are durable, or sent *early*, without that wait.

use std::{
    collections::{BTreeSet, VecDeque},
    mem,
    sync::Arc,
};

use super::{
    bundler::Bundler,
    env::{ShardTag, StepEnv},
    step::StepOutputs,
};
use crate::{
    core::{
        conditional::{
            Command, CommandRef, DirectOutcome, LatencyMessage, Mode, Operation, Register,
            RegisterEnv, RegisterInput, RegisterMessage, Registers,
        },
        env::{Clients as _, Clock, Counter, Failure, Journal as _, Reply, Request},
        time::{ClockError, Micros, Timestamp},
        types::{Epoch, NodeId, RequestId, Slot},
    },
    node::{
        io::ports::Alarm,
        io::{
            outbox::{Batch, Outbox},
            ports::Ports,
        },
        pause::{detector::Times, era::Era},
        state::Node,
        sync::atomic::Ordering,
    },
};

/// Marks a step of the register machine.
struct RegisterTag;

/// The environment of one step of the register machine.
struct RegisterStep<'a, 'b, P: Ports> {
    node: &'a Node<P>,
    /// Its outputs wait for the machine's journal entries.
    held: &'a mut StepEnv<'b, P, RegisterTag>,
    /// The outputs that depend on no register. Under load some register is always waiting for an fsync, so holding them
    /// would add one to every phase. `None` until this incarnation is durable.
    early: Option<&'a mut Outbox>,
    /// The number of held messages from before this step. They may leave before its journal entries are durable.
    earlier_messages: usize,
    /// Combines this step's messages to the same peer.
    bundler: Bundler,
    /// The inputs that this step has yet to handle, including the machine's messages to itself.
    inputs: VecDeque<RegisterInput>,
    /// The state of the clock, or `None` before it is read. That locks a shard, so it is kept for the step.
    clock: Option<ClockState>,
}

/// The state of the node's clock. The first shard supplies it, since every shard receives the peers' measurements and
/// hybrid times.
#[derive(Clone, Copy)]
struct ClockState {
    check: Result<(), ClockError>,
    lead: Micros,
}

impl<P: Ports> Node<P> {
    /// Returns whether this node has adopted a ring with conditional writes. Takes no lock.
    #[inline]
    pub fn has_conditional_writes(&self) -> bool {
        self.has_conditional_writes.load(Ordering::Acquire)
    }

    /// Adds a conditional command to a batch. It is not ordered with the batch's plain requests.
    pub fn command(&self, batch: &mut Batch, id: RequestId, command: Command) {
        batch.registers.push(RegisterInput::Command(id, command));
    }

    /// Runs and empties the inputs of the register machine. The commands among them belong to `era`.
    pub(super) fn run_registers(
        &self,
        inputs: &mut Vec<RegisterInput>,
        era: Era,
        times: Times,
        outputs: &mut StepOutputs<'_>,
    ) {
        if inputs.iter().any(|input| matches!(input, RegisterInput::Command(..))) {
            self.run_direct(inputs, era, times, outputs);
        }
        if !inputs.is_empty() {
            self.step_registers(era, times, outputs, |_, env| env.inputs.extend(inputs.drain(..)));
        }
    }

    /// Runs and empties the peers' latency probes and reports.
    pub(super) fn run_latency(
        &self,
        messages: &mut Vec<(NodeId, LatencyMessage)>,
        times: Times,
        outputs: &mut StepOutputs<'_>,
    ) {
        let (_, uptime) = times;
        let fsync_latency = self.barrier.fsync_latency(uptime);

        self.step_registers(self.era(), times, outputs, |registers, env| {
            for (from, message) in messages.drain(..) {
                let reply = registers.on_latency_message((from, message), fsync_latency, uptime);
                if let Some(reply) = reply {
                    env.early().messages.push((from, reply));
                }
            }
        });
    }

    /// Returns the members that seem slow, which may include this one. Only a conditional command starts the measurements.
    pub(crate) fn slow_members(&self) -> Arc<BTreeSet<NodeId>> {
        self.registers.lock().machine.slow.clone()
    }

    /// Returns the approximate size of the results and the replies that the registers hold, in bytes.
    pub(crate) fn register_bytes(&self) -> usize {
        self.registers.lock().machine.content_bytes()
    }

    /// Starts the register machine.
    pub(super) fn start_registers(&self, times: Times, outputs: &mut StepOutputs<'_>) {
        self.step_registers(self.era(), times, outputs, |registers, env| registers.start(env));
    }

    /// Calls `begin` under the register machine's lock, and then feeds it until it has no more input for itself.
    fn step_registers(
        &self,
        era: Era,
        times: Times,
        outputs: &mut StepOutputs<'_>,
        begin: impl FnOnce(&mut Registers, &mut RegisterStep<'_, '_, P>),
    ) {
        // Even early outputs wait for the `Opened` entry. Until it is durable, a restart could reuse this
        // incarnation.
        let mut early_outbox = Outbox::default();
        let is_incarnation_durable = self.ports.durable() >= self.barrier.opened;
        let early = if is_incarnation_durable { Some(&mut early_outbox) } else { None };

        self.step(RegisterTag, times, &self.registers, outputs, |registers, held| {
            let mut env = RegisterStep {
                node: self,
                earlier_messages: held.outbox.messages.len(),
                held,
                early,
                bundler: Bundler::default(),
                inputs: VecDeque::new(),
                clock: None,
            };
            begin(registers, &mut env);
            env.handle_inputs(registers, era);
        });

        outputs.immediate.append(early_outbox);
    }

    /// Runs and removes the commands that need no round.
    fn run_direct(
        &self,
        inputs: &mut Vec<RegisterInput>,
        era: Era,
        times: Times,
        outputs: &mut StepOutputs<'_>,
    ) {
        let (_, uptime) = times;
        let registers = &mut self.registers.lock().machine;

        // Once a shard has declined a command, no later one may overtake it.
        let mut has_declined = false;
        inputs.retain(|input| {
            let RegisterInput::Command(id, command) = input else { return true };
            let (slot, index) = self.locate(&command.key);
            if has_declined || !registers.is_direct(slot) {
                return true;
            }

            let name = ShardTag::from_index(index);
            self.step(name, times, &self.shards[index], outputs, |shard, env| {
                if self.pauses.admits(era, shard.epoch())
                    && let Some(outcome) =
                        registers.run_direct(shard, slot, command.borrowed(), env)
                {
                    registers.on_direct_reply((slot, *id), (command, &outcome.reply), uptime);
                    env.reply(*id, outcome.reply);
                } else {
                    has_declined = true;
                }
            });

            // A declined command stays among the inputs, for the register machine.
            has_declined
        });
    }

    /// Runs the same operations on each key in order, up to the first key that needs a round or for which `on_outcome` returns false.
    /// The node must have no journal, because the outcomes do not pass the durability barrier. The caller must flush the outbox
    /// afterwards.
    pub(crate) fn run_direct_in_memory(
        &self,
        (era, keys): (Era, &[(Slot, &[u8])]),
        operations: &[Operation],
        outbox: &mut Outbox,
        mut on_outcome: impl FnMut(DirectOutcome) -> bool,
    ) {
        let times = self.times();
        let mut outputs = StepOutputs::new(outbox);
        let guard = self.registers.lock();
        let registers = &guard.machine;

        // Only the keys before the first that needs a round can run here.
        let direct_count = keys.iter().take_while(|(slot, _)| registers.is_direct(*slot)).count();
        let keys = &keys[..direct_count];
        let shards: Vec<usize> = keys.iter().map(|(slot, _)| self.shard_of(*slot)).collect();
        if keys.len() > 1 {
            self.prefetch_keys(keys, &shards);
        }

        // Consecutive keys of one shard share a step.
        let mut has_stopped = false;
        let mut remaining = keys;
        for same_shard in shards.chunk_by(|left, right| left == right) {
            let (step_keys, later) = remaining.split_at(same_shard.len());
            remaining = later;

            let index = same_shard[0];
            let name = ShardTag::from_index(index);
            self.step(name, times, &self.shards[index], &mut outputs, |shard, env| {
                if !self.pauses.admits(era, shard.epoch()) {
                    has_stopped = true;
                    return;
                }

                for &(slot, key) in step_keys {
                    let command = CommandRef { key, operations, mode: Mode::Value };
                    let outcome = registers.run_direct(shard, slot, command, env);

                    // If the shard has declined the command, no later one may overtake it.
                    let should_continue = outcome.is_some_and(&mut on_outcome);
                    if !should_continue {
                        has_stopped = true;
                        return;
                    }
                }
            });
            if has_stopped {
                break;
            }
        }

        drop(guard);
        self.submit(outputs);
    }

    /// Prefetches the records of keys, given the shard of each. Locks each shard once.
    fn prefetch_keys(&self, keys: &[(Slot, &[u8])], shards: &[usize]) {
        for (first, index) in shards.iter().enumerate() {
            // A shard prefetches all its keys when its first one comes up.
            if shards[..first].contains(index) {
                continue;
            }

            let of_this_shard = (first..keys.len()).filter(|&at| shards[at] == *index);
            self.shards[*index].lock().machine.prefetch_keys(of_this_shard.map(|at| keys[at]));
        }
    }

    /// Delivers the register machine's inputs and requests, and then those that they cause. On a node without peers or a
    /// journal, all queued batches run here, so this is a loop rather than a recursion.
    pub(super) fn deliver_to_registers(
        &self,
        mut inputs: Vec<RegisterInput>,
        mut requests: Vec<(RequestId, Request)>,
    ) {
        let mut batch = self.batch();
        let mut outbox = Outbox::default();
        while !inputs.is_empty() || !requests.is_empty() {
            batch.registers = mem::take(&mut inputs);
            for (id, request) in mem::take(&mut requests) {
                self.request(&mut batch, id, request);
            }
            self.run(&mut batch, &mut outbox);

            // Left in the outbox, these would make the flush call this function again.
            if let Some(events) = &mut outbox.internal {
                inputs = mem::take(&mut events.registers);
                requests = mem::take(&mut events.requests);
            }
            outbox.internal.take_if(|events| events.is_empty());
            self.flush(&mut outbox);
        }
    }
}

impl<P: Ports> RegisterStep<'_, '_, P> {
    /// Feeds the machine until no input is left. Commands are rejected if a pause was detected since `era`.
    fn handle_inputs(&mut self, registers: &mut Registers, era: Era) {
        let node = self.node;
        while let Some(input) = self.inputs.pop_front() {
            match input {
                RegisterInput::Command(id, _) if !node.pauses.admits(era, registers.epoch()) => {
                    node.ports.note(Counter::RefusedAfterPause);
                    self.answer(id, Reply::Failed(Failure::Paused));
                }
                RegisterInput::Tick => {
                    registers.handle(input, self);
                    self.probe_latency(registers);
                }
                input => registers.handle(input, self),
            }
        }
    }

    fn clock_state(&mut self) -> ClockState {
        *self.clock.get_or_insert_with(|| {
            self.node.inspect(0, |shard| ClockState {
                // A command replaces a value that has expired.
                check: shard.check_clock_for_expiry(self.held),
                lead: shard.lead(self.held),
            })
        })
    }

    /// Returns the outbox for the outputs that depend on no register.
    /// Until this incarnation is durable, that is the held one.
    fn early(&mut self) -> &mut Outbox {
        self.early.as_deref_mut().unwrap_or(self.held.outbox)
    }

    /// Sends the latency probes that are due, and passes any change of the slow members to the shards.
    fn probe_latency(&mut self, registers: &mut Registers) {
        let node = self.node;
        let now = self.held.uptime;
        let slow_before = registers.slow.clone();

        let fsync_latency = || node.barrier.fsync_latency(now);
        let probes = registers.probe_latency(fsync_latency, self);
        self.early().messages.extend(probes);

        if slow_before != registers.slow {
            for shard in &node.shards {
                shard.lock().machine.set_slow(registers.slow.clone());
            }
        }
    }
}

impl<P: Ports> Clock for RegisterStep<'_, '_, P> {
    fn now(&self) -> Timestamp {
        self.held.now
    }

    fn uptime(&self) -> Micros {
        self.held.uptime
    }
}

impl<P: Ports> RegisterEnv for RegisterStep<'_, '_, P> {
    fn check_clock(&mut self) -> Result<(), ClockError> {
        self.clock_state().check
    }

    fn lead(&mut self) -> Micros {
        self.clock_state().lead
    }

    fn observe_time(&mut self, time: Timestamp) {
        self.node.shards[0].lock().machine.observe_time(time, self.held);
        self.clock = None;
    }

    fn horizon_and_lead(&self, slot: Slot) -> (Timestamp, Micros) {
        let index = self.node.shard_of(slot);
        self.node.inspect(index, |shard| (shard.horizon(slot), shard.lead(self.held)))
    }

    fn horizon(&self, slot: Slot) -> Timestamp {
        self.node.inspect(self.node.shard_of(slot), |shard| shard.horizon(slot))
    }

    fn set_tick(&mut self, after: Micros) {
        self.node.ports.set_timer(Alarm::Registers, after);
    }

    fn send_register(&mut self, to: NodeId, message: RegisterMessage) {
        let waits = message.waits_for_journal();
        if to == self.node.id && waits {
            // This node's own vote passes the barrier like any other, so it counts only once it is durable.
            self.held.outbox.internal().registers.push(RegisterInput::Message(to, message));
        } else if to == self.node.id {
            self.inputs.push_back(RegisterInput::Message(to, message));
        } else if !waits && let Some(early) = self.early.as_deref_mut() {
            // The early outbox has only this step's messages, so any of them can take this one along.
            self.bundler.send(to, &message, &mut early.messages, 0);
        } else {
            self.bundler.send(to, &message, &mut self.held.outbox.messages, self.earlier_messages);
        }
    }

    fn persist_register(&mut self, slot: Slot, register: Option<&Register>) {
        if self.node.ports.has_journal() {
            self.held.persist(Register::to_entry(slot, register));
        }
    }

    fn request(&mut self, id: RequestId, _: Slot, request: Request) {
        self.early().internal().requests.push((id, request));
    }

    fn answer(&mut self, id: RequestId, reply: Reply) {
        self.early().replies.push((id, reply));
    }

    fn registers_synced(&mut self, epoch: Epoch) {
        // The topology tracks progress by shard, so the register machine reports under an index that no shard has.
        self.held.outbox.internal().synced.push((u16::MAX, epoch));
    }

    fn count_register_event(&mut self, counter: Counter, count: usize) {
        self.node.ports.count_event(counter, count);
    }
}

/// Sheds load while the disk is stalled: commands fail with BUSY, and peer messages are dropped.
pub(super) fn shed_load(inputs: &mut Vec<RegisterInput>, outbox: &mut Outbox) {
    inputs.retain(|input| match input {
        RegisterInput::Command(id, _) => {
            outbox.replies.push((*id, Reply::Failed(Failure::Busy)));
            false
        }
        RegisterInput::Message(..) => false,
        _ => true,
    });
}
