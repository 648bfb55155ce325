//! The scheduler of a simulated node. It feeds the node the way a server's threads do: in batches, through the fast path,
//! and with preemptions between the state machines.
//!
//! The fast path runs a request that needs no other node, which is called local. A ticket is the id of a client's
//! request. An era is the node's pause generation. An exchange is a record of what the node has received or sent, for
//! the invariants that are checked after each step.

use std::{cell::Cell, collections::VecDeque};

use kv::{
    core::{
        conditional::{RegisterBody, RegisterMessage},
        env::{Reply, Request},
        message::{Body, Message, ShardBody},
        record::scan_position,
        shard::{LocalOutcome, LocalRequest, Shard},
        time::{Micros, Timestamp},
        types::{Key, NodeId, RequestId, Value},
    },
    node::{Batch, Era, FastPathOutcome, Node, Outbox, Ports},
};
use sim_engine::{
    Random,
    low_level::system::{Input, Io, System},
};

use super::ring_requests;
use crate::{
    adapter::{
        exchange::{Exchange, monitored},
        ports::SimPorts,
        timer::Timer,
    },
    coverage::Sometimes,
    scenario::{
        AdminRequest, Cluster, Scheduling,
        conditional::{ConditionalOp, Op},
    },
};

/// The number of old responses from which a late one is drawn.
const KEPT_ANSWERS: usize = 16;

/// A client's request to a node.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Asked {
    /// A read or write of one key.
    Request(Request),
    /// A scan of this key's slot, starting at its position.
    List(Key),
    /// A conditional command on this key.
    Conditional(Key, ConditionalOp),
}

/// A client's request that waits for the fast path.
struct FastRequest {
    id: RequestId,
    request: Request,
}

/// The scheduler of one node.
pub(super) struct Scheduler<S: System> {
    spec: Scheduling,
    random: Random,
    batch: Batch,
    outbox: Outbox,
    /// The inputs of the next batch.
    inbox: Vec<Input<S>>,
    /// The internal events that a preempted thread holds, oldest first.
    preempted: Vec<Outbox>,
    /// Responses that the node has received, each with its sender, for delivering again. The newest is first.
    answers: VecDeque<(u32, Box<Message>)>,
    /// The longest gap between two runs of the node that does not count as a pause.
    pause_after: Micros,
    allows_conditional_writes: bool,
    /// The node's monotonic clock when it last ran.
    ran_at: Micros,
    /// The last request that a client has sent to the node, whether or not the node has read it.
    pub(super) last_ticket: Cell<Option<u64>>,
}

impl<S> Scheduler<S>
where
    S: System<
            Message = Box<Message>,
            Timer = Timer,
            Ask = Box<(Asked, Era)>,
            Change = AdminRequest,
        >,
    SimPorts<S>: Ports,
{
    pub(super) fn new(setup: &Cluster, node: &Node<SimPorts<S>>) -> Self {
        // The seed differs for each node and era.
        let seed = setup.config.seed ^ node.era().0 ^ (u64::from(node.id().0) << 16);
        Self {
            spec: setup.tuning.scheduling,
            random: Random::new(seed, "scheduler"),
            batch: node.batch(),
            outbox: Outbox::default(),
            inbox: Vec::new(),
            preempted: Vec::new(),
            answers: VecDeque::new(),
            pause_after: setup.config.pause_after,
            allows_conditional_writes: setup.config.allows_conditional_writes(),
            ran_at: node.ports().uptime(),
            last_ticket: Cell::new(None),
        }
    }

    /// Reports a pause to the step invariants, independently of the node's own detection. Call it before the node runs.
    pub(super) fn notice_pause(&mut self, node: &Node<SimPorts<S>>) {
        let now = node.ports().uptime();
        let gap_us = now.0.saturating_sub(self.ran_at.0);
        self.ran_at = now;

        if gap_us > self.pause_after.0 {
            let clocks =
                (0..node.shards()).map(|shard| node.inspect(shard, highest_seen)).collect();
            let last_ticket = self.last_ticket.get();
            node.ports().exchanges().push(Exchange::Resumed { last_ticket, clocks });
        }
    }

    /// Returns an input if the node runs it on its own, now. Otherwise queues it, or runs the scheduler's own timer.
    pub(super) fn admit(
        &mut self,
        node: &Node<SimPorts<S>>,
        input: Input<S>,
        io: &Io<S>,
    ) -> Option<Input<S>> {
        let is_batched = match &input {
            Input::Timer(Timer::RunBatch) => {
                self.run_inbox(node, io);
                return None;
            }
            Input::Timer(Timer::EndPreemption) => {
                self.end_preemption(node);
                return None;
            }
            // An invariant checks each clock measurement in a step of its own.
            Input::Message(_, message) => {
                !matches!(message.body, Body::Shard(ShardBody::ProbeReply { .. }))
            }
            Input::Ask(..) => true,
            Input::Timer(Timer::Node(_)) | Input::Durable(_) | Input::Change(_) => false,
        };
        if !is_batched || self.spec.batch_us == 0 {
            return Some(input);
        }

        if self.inbox.is_empty() {
            let delay_us = self.random.random_range(0..=self.spec.batch_us);
            io.set_timer(Timer::RunBatch, delay_us);
        }
        self.inbox.push(input);
        None
    }

    /// Runs the queued inputs.
    fn run_inbox(&mut self, node: &Node<SimPorts<S>>, io: &Io<S>) {
        let inputs = std::mem::take(&mut self.inbox);
        if inputs.len() > 1 {
            io.note(Sometimes::Batched.into());
        }
        self.run(node, inputs.into_iter(), io);
    }

    /// Releases the events that a preemption has held back.
    fn end_preemption(&mut self, node: &Node<SimPorts<S>>) {
        for mut outbox in self.preempted.drain(..) {
            node.flush(&mut outbox);
        }
    }

    /// Runs inputs as one batch.
    pub(super) fn run(
        &mut self,
        node: &Node<SimPorts<S>>,
        inputs: impl ExactSizeIterator<Item = Input<S>>,
        io: &Io<S>,
    ) {
        node.ports().exchanges().push(Exchange::Inputs(node.epoch(), inputs.len()));

        let mut batch_era = None;
        let mut local = Vec::new();
        let mut must_run = false;
        for input in inputs {
            // The node handles these two directly. All others wait in the batch.
            let is_direct = matches!(input, Input::Durable(_) | Input::Change(_));
            must_run |= !is_direct;

            match input {
                Input::Message(from, message) => self.receive(node, from, message),
                Input::Ask(ticket, ask) => {
                    let (asked, era) = *ask;
                    // A batch has one era, so a request of another era ends it.
                    if let Some(before) = batch_era
                        && before != era
                    {
                        self.run_batch(node, before, &mut local, io);
                    }
                    batch_era = Some(era);
                    self.request(node, ticket, asked, &mut local);
                }
                Input::Timer(Timer::Node(alarm)) => node.timer(&mut self.batch, alarm),
                Input::Timer(Timer::RunBatch | Timer::EndPreemption) => {
                    unreachable!("`admit` takes the scheduler's timers")
                }
                Input::Durable(_) => node.durable(),
                Input::Change(request) => ring_requests::propose(node, request),
            }
        }

        if must_run {
            self.run_batch(node, batch_era.unwrap_or(node.era()), &mut local, io);
        }
        self.flush(node, io);
    }

    /// Sometimes delivers an old response again, if the node has just sent a request. Returns whether it did.
    pub(super) fn deliver_late_answer(&mut self, node: &Node<SimPorts<S>>, io: &Io<S>) -> bool {
        let is_due = !self.answers.is_empty()
            && node.ports().exchanges().iter().any(is_request)
            && self.random.random_bool(0.5);
        if !is_due {
            return false;
        }

        let index = self.random.random_range(0..self.answers.len());
        let (from, answer) = self.answers[index].clone();
        io.note(Sometimes::AnswerRepeated.into());
        self.run(node, [Input::Message(from, answer)].into_iter(), io);
        true
    }

    /// Adds a peer's message to the batch, and may keep a copy to deliver again.
    fn receive(&mut self, node: &Node<SimPorts<S>>, from: u32, message: Box<Message>) {
        let is_answer = record_incoming(&mut node.ports().exchanges(), NodeId(from), &message);

        // Keep half of the responses for a late delivery, including those of protocols that have no tracked
        // round.
        let is_other_protocol = matches!(
            &message.body,
            Body::Shard(ShardBody::SlotsAnswer { .. })
                | Body::Register(_)
                | Body::RegisterBundle(_)
        );
        let may_repeat = is_answer || is_other_protocol;
        if self.spec.late_answers && may_repeat && self.random.random_bool(0.5) {
            self.answers.push_front((from, message.clone()));
            self.answers.truncate(KEPT_ANSWERS);
        }

        node.message(&mut self.batch, NodeId(from), node.ports().unpack(message));
    }

    /// Adds a client's request to the batch, or to those for the fast path.
    fn request(
        &mut self,
        node: &Node<SimPorts<S>>,
        ticket: u64,
        asked: Asked,
        local: &mut Vec<FastRequest>,
    ) {
        let id = RequestId(ticket);
        match asked {
            Asked::Request(request) => {
                let (_, shard) = node.locate(request.key());
                let requested = Exchange::Requested { ticket, shard, request: request.clone() };
                node.ports().exchanges().push(requested);

                // The reply to a read is built from the store afterwards, so no later request may change its key.
                let is_new = local.iter().all(|other| other.request.key() != request.key());
                let fits = local.len() < kv::node::MAX_LOCAL_REQUESTS;
                if self.spec.fast_path && is_new && fits && as_local(node, &request).is_some() {
                    local.push(FastRequest { id, request })
                } else {
                    node.request(&mut self.batch, id, request)
                }
            }
            Asked::List(key) => {
                let (slot, _) = node.locate(&key);
                node.ports().exchanges().push(Exchange::ScanRequested { ticket, slot });
                node.list(&mut self.batch, id, slot, scan_position(key.as_bytes()));
            }
            Asked::Conditional(key, op) => self.command(node, id, key, op),
        }
    }

    /// Adds a conditional command to the batch.
    ///
    /// A simulated cluster starts without conditional writes, and the client that finds them missing acts as the operator.
    /// Every run with such commands thus includes the upgrade.
    fn command(&mut self, node: &Node<SimPorts<S>>, id: RequestId, key: Key, op: ConditionalOp) {
        if self.allows_conditional_writes && !node.has_conditional_writes() {
            node.enable_conditional_writes();
        }

        node.ports().exchanges().push(Exchange::Commanded { ticket: id.0, key: key.clone() });
        let command = Op::from(op).command(key).expect("the operation is conditional");
        node.command(&mut self.batch, id, command);
    }

    /// Runs the requests for the fast path, and then the batch, which gets those that the fast path declined.
    fn run_batch(
        &mut self,
        node: &Node<SimPorts<S>>,
        era: Era,
        local: &mut Vec<FastRequest>,
        io: &Io<S>,
    ) {
        if !local.is_empty() {
            let ran = self.run_local(node, era, local);
            if ran.contains(&true) {
                io.note(Sometimes::FastPath.into());
            }
            for (FastRequest { id, request }, has_run) in local.drain(..).zip(ran) {
                if !has_run {
                    node.request(&mut self.batch, id, request);
                }
            }
        }

        self.batch.set_era(era);
        node.run(&mut self.batch, &mut self.outbox);
    }

    /// Runs requests on the fast path, and returns which of them it executed.
    fn run_local(&mut self, node: &Node<SimPorts<S>>, era: Era, all: &[FastRequest]) -> Vec<bool> {
        let requests: Vec<_> = all.iter().filter_map(|one| as_local(node, &one.request)).collect();
        let mut ran = vec![false; all.len()];
        let mut written = Vec::new();
        let mut found = Vec::new();

        // Both callbacks identify a request by its index: the first returns its id, and the second receives its
        // outcome.
        node.run_local(
            (era, &requests),
            |at| all[at].id,
            &mut self.outbox,
            |at, outcome| {
                ran[at] = true;
                match outcome {
                    FastPathOutcome::Done(LocalOutcome::Written(version)) => {
                        written.push((all[at].id, Reply::Written(version)));
                    }
                    FastPathOutcome::Done(LocalOutcome::Found(value)) => {
                        found.push((at, value.map(<[u8]>::to_vec)));
                    }
                    // The reply waits for the journal, and arrives like that of any other request.
                    FastPathOutcome::Held => {}
                }
                // Continue with the next request.
                true
            },
        );
        self.outbox.replies.append(&mut written);

        // The fast path returns only the value, but the history needs the version.
        for (at, value) in found {
            let id = all[at].id;
            let key = all[at].request.key();
            let record = node.inspect_key(key, |shard| shard.record(key));
            // A value that has expired by now reads as a tombstone.
            let record = record.map(|record| record.at(node.ports().now()));

            let stored = record.as_ref().and_then(|record| record.value.as_ref());
            let is_right = value.as_deref() == stored.map(Value::as_bytes);
            assert!(is_right, "the fast path returned a value that is not the live one of {key:?}");
            self.outbox.replies.push((id, Reply::Found(record)));
        }
        ran
    }

    /// Sends the outputs. Events for the node's other state machines may be held back, so that later inputs overtake
    /// them.
    fn flush(&mut self, node: &Node<SimPorts<S>>, io: &Io<S>) {
        if self.spec.preempt_us > 0 {
            // Sending leaves only the internal events in the outbox.
            node.ports().send(&mut self.outbox);
            if !self.outbox.is_empty() {
                self.maybe_preempt(io);
            }
        }

        node.flush(&mut self.outbox);
    }

    /// Holds the outbox's events back if a preemption is in progress. Otherwise begins one half of the time.
    fn maybe_preempt(&mut self, io: &Io<S>) {
        if self.preempted.is_empty() {
            if !self.random.random_bool(0.5) {
                return;
            }

            io.note(Sometimes::Preempted.into());
            let delay_us = self.random.random_range(0..=self.spec.preempt_us);
            io.set_timer(Timer::EndPreemption, delay_us);
        }

        self.preempted.push(std::mem::take(&mut self.outbox));
    }
}

/// Records an incoming message for the step invariants. Returns whether it has a response to a round.
fn record_incoming(exchanges: &mut Vec<Exchange>, from: NodeId, message: &Message) -> bool {
    // A message may be a batch of several. Only the responses among them yield an exchange here.
    let before = exchanges.len();
    let unbatched = message.unbatched();
    for item in unbatched.as_deref().unwrap_or(std::slice::from_ref(message)) {
        exchanges.extend(Exchange::of_received(from, item));
    }
    let has_response = exchanges.len() > before;

    exchanges.extend(monitored(message).map(|copy| Exchange::Incoming(from, copy)));
    has_response
}

/// Returns whether an exchange is a request to a peer.
fn is_request(exchange: &Exchange) -> bool {
    use RegisterBody::{Accept, Prepare, Pull, Submit};

    match exchange {
        Exchange::Sent { .. } => true,
        Exchange::Outgoing(_, message) => {
            let body = RegisterMessage::decode(message).map(|message| message.body);
            matches!(body, Some(Submit(..) | Prepare(..) | Accept(..) | Pull(_)))
        }
        _ => false,
    }
}

/// Returns a request's form for the fast path, if a connection would try that.
fn as_local<'a>(node: &Node<impl Ports>, request: &'a Request) -> Option<LocalRequest<'a>> {
    // A read qualifies unless it needs a minimum version. A write needs a value, and no TTL.
    let value = match request {
        Request::Get { at_least: None, .. } => None,
        Request::Put { value: Some(value), .. } if value.deadline().is_none() => {
            Some(value.as_bytes())
        }
        Request::Get { .. } | Request::Put { .. } | Request::Restore { .. } => return None,
    };

    let key = request.key().as_bytes();
    let ring = node.ring();
    let local = LocalRequest { slot: ring.slot_of(key), key, value, level: request.level() };
    local.is_local_to(node.id(), ring.owners(local.slot)).then_some(local)
}

/// Returns the highest timestamp that a shard has issued or observed.
fn highest_seen(shard: &Shard) -> Timestamp {
    // A binary search with `has_seen`, from the highest bit down.
    let mut seen = Timestamp(0);
    for bit in (0..u64::BITS).rev() {
        let higher = Timestamp(seen.0 | (1 << bit));
        if shard.has_seen(higher) {
            seen = higher;
        }
    }
    seen
}
