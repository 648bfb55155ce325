//! The state of the register machine.

use std::{
    collections::{BTreeMap, BTreeSet, VecDeque},
    ops::Index,
    sync::Arc,
};

use super::{
    command::Command,
    contents::{Batch, Circumstances, Contents, Process},
    env::{RegisterConfig, RegisterEnv},
    latency::LatencyMonitor,
    message::{Ballot, Proposal, Register, RegisterBody, RegisterMessage, Round},
    slot_map::SlotMap,
    small_map::SmallMap,
    turns::Turns,
};
use crate::core::{
    env::Reply,
    quorum::Tally,
    record::{Record, Version},
    ring::Ring,
    time::{Micros, Timestamp},
    types::{Epoch, Key, NodeId, RequestId, Slot},
};

/// Approximate limit on the bytes of keys and values in a batch, in a register, and in a page of registers.
const MAX_MESSAGE_BYTES: usize = 512 * 1024;
/// The assumed throughput of a shared link.
const BYTES_PER_MICRO: u64 = 10;
/// The approximate size of a register without contents in the journal, in bytes.
const EMPTY_REGISTER_BYTES: usize = 48;
/// The high half of the ids of this machine's requests. Clients must use other ids.
pub(super) const REQUEST_PREFIX: u32 = 0xCA5C_A5CA;

/// The state machine of conditional commands. It is their coordinator for this node's clients, and an acceptor and
/// possibly the proposer of each slot that this node replicates.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub struct Registers {
    pub(super) config: RegisterConfig,
    pub(super) ring: Arc<Ring>,
    pub(crate) silent: Arc<BTreeSet<NodeId>>,
    pub(super) latency: LatencyMonitor,
    /// The members that seemed slow at the last tick.
    pub(crate) slow: Arc<BTreeSet<NodeId>>,
    pub(super) is_tick_armed: bool,
    /// The coordinator's commands, by slot.
    pub(super) submissions: SlotMap<Submission>,
    /// The turns of this node's clients, and the commands that wait for each reservation to end.
    pub(super) client_turns: Turns<ClientId>,
    pub(super) held: BTreeMap<Slot, Vec<QueuedCommand>>,
    pub(super) in_flight: usize,
    pub(super) failover: Failover,
    pub(super) last_batch_id: Timestamp,
    /// The acceptor's registers, each made at first use.
    pub(super) registers: SlotMap<Register>,
    /// The registers with contents, each with the uptime of its last change.
    pub(super) occupied: SlotMap<Micros>,
    pub(super) proposers: Proposers,
    pub(super) coordinator_turns: Turns<Process>,
    /// The highest ballot number that this node has used or been refused for.
    pub(super) last_ballot: u64,
    /// The proposers' requests to the shards.
    pub(super) requests: BTreeMap<RequestId, ShardRequest>,
    pub(super) last_request: u32,
    /// For each old member, the slot at which the pull from it continues. A member is removed after its last page. `None`
    /// while nothing has to be pulled.
    pub(super) pulls: Option<BTreeMap<NodeId, Slot>>,
}

/// The high half of a request id, which all requests of one connection share.
pub(super) type ClientId = u32;

/// A client's command, with the uptime at which it arrived.
pub(super) type QueuedCommand = (RequestId, Command, Micros);

/// A coordinator's batch in flight for a slot, and the commands that wait for the next one.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub(super) struct Submission {
    pub(super) batch: Arc<Batch>,
    /// The request of each command in the batch, and the uptime at which it arrived.
    pub(super) requests: Vec<(RequestId, Micros)>,
    /// Whether the results could exceed a message, so that only a proposer that splits batches may get it.
    pub(super) may_overflow: bool,
    /// The uptime at which the batch was formed.
    pub(super) since: Micros,
    /// The proposer, and the uptime at which its turn began.
    pub(super) turn: (NodeId, Micros),
    pub(super) resend: Backoff,
    pub(super) queued: VecDeque<QueuedCommand>,
}

/// The uptimes that decide when a batch goes to another proposer.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash)]
pub(super) struct Failover {
    /// The last answer or progress report of each proposer.
    pub(super) heard_at: BTreeMap<NodeId, Micros>,
    /// The last batch that each proposer failed to answer in time, unless it has answered one since.
    pub(super) skipped_at: BTreeMap<NodeId, Micros>,
    /// This node's last progress report.
    pub(super) reported_at: Micros,
}

/// Exponential backoff for an unanswered message. Without it, resends would overload a node that is merely slow.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub(super) struct Backoff {
    due: Micros,
    delay: Micros,
}

impl Backoff {
    /// Starts the backoff of a message of this size that is sent now.
    pub(super) fn new(config: &RegisterConfig, bytes: usize, env: &impl RegisterEnv) -> Self {
        let delay = Micros(config.tick_every.0 + bytes as u64 / BYTES_PER_MICRO);
        Self { due: Micros(env.uptime().0 + delay.0), delay }
    }

    /// Returns whether to send the message again now.
    pub(super) fn is_due(&mut self, env: &impl RegisterEnv) -> bool {
        let is_due = env.uptime() >= self.due;
        if is_due {
            self.delay.0 = self.delay.0.saturating_mul(2);
            self.due = Micros(env.uptime().0.saturating_add(self.delay.0));
        }
        is_due
    }
}

/// The proposer of each slot that has one. Most only keep a ballot for the next command, and a tick need not visit those.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub(super) struct Proposers {
    /// Those with a batch in progress.
    pub(super) busy: SlotMap<Box<Proposer>>,
    pub(super) resting: SlotMap<RestingProposer>,
}

#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub(super) struct RestingProposer {
    /// A copy of the uptime of its last progress.
    pub(super) since: Micros,
    proposer: Box<Proposer>,
}

impl Proposers {
    pub(super) fn new() -> Self {
        Self { busy: SlotMap::new(), resting: SlotMap::new() }
    }

    pub(super) fn is_empty(&self) -> bool {
        self.busy.is_empty() && self.resting.is_empty()
    }

    #[inline]
    pub(super) fn get(&self, slot: &Slot) -> Option<&Proposer> {
        let resting = || self.resting.get(slot).map(|resting| &resting.proposer);
        self.busy.get(slot).or_else(resting).map(|proposer| &**proposer)
    }

    #[inline]
    pub(super) fn remove(&mut self, slot: &Slot) -> Option<Box<Proposer>> {
        self.busy.remove(slot).or_else(|| Some(self.resting.remove(slot)?.proposer))
    }

    /// Adds the proposer of a slot that has none.
    #[inline]
    pub(super) fn insert(&mut self, slot: Slot, proposer: Box<Proposer>) {
        debug_assert!(self.get(&slot).is_none(), "{slot:?} has two proposers");
        if proposer.is_at_rest() {
            self.resting.insert(slot, RestingProposer { since: proposer.since, proposer });
        } else {
            self.busy.insert(slot, proposer);
        }
    }

    pub(super) fn clear(&mut self) {
        *self = Self::new();
    }
}

impl Index<&Slot> for Proposers {
    type Output = Proposer;

    fn index(&self, slot: &Slot) -> &Proposer {
        self.get(slot).expect("the slot has a proposer")
    }
}

/// The proposer of a slot, from its prepare until it loses its ballot.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub(super) struct Proposer {
    /// The round in progress, or else the last one.
    pub(super) round: Round,
    pub(super) phase: Phase,
    /// The uptime of the last progress.
    pub(super) since: Micros,
    /// The resending of the current phase's request.
    pub(super) resend: Backoff,
    /// The contents of `round`.
    pub(super) contents: Arc<Contents>,
    /// The batches that no round includes yet.
    pub(super) waiting: SmallMap<Process, WaitingBatch>,
    /// The write of each pending record that a round has chosen.
    pub(super) writes: SmallMap<Key, Write>,
    /// The replies of chosen rounds that wait for writes, oldest first.
    pub(super) chosen: VecDeque<ChosenRound>,
}

#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub(super) enum Phase {
    /// Collecting promises, and the highest proposal among them.
    Preparing(Tally, Option<Proposal>),
    /// The ballot is held, and no round is in progress.
    Idle,
    /// Collecting votes for a round with these replies.
    Accepting(Tally, Vec<Answer>),
}

/// The coordinator, the id and the replies of a batch.
pub(super) type Answer = (Process, Timestamp, Arc<[Reply]>);

#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub(super) struct WaitingBatch {
    pub(super) batch: Arc<Batch>,
    /// The time at which the batch arrived. Its reads begin no earlier.
    pub(super) arrived_at: Timestamp,
    /// The newest known record of each key.
    pub(super) read: SmallMap<Key, Record>,
    /// The keys whose reads have not ended.
    pub(super) unread: SmallMap<Key, ()>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub(super) struct Write {
    pub(super) version: Version,
    /// Whether a majority has stored it.
    pub(super) is_done: bool,
}

#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub(super) struct ChosenRound {
    /// The round's pending records that no majority is known to have.
    pub(super) unwritten: SmallMap<Key, Version>,
    pub(super) answers: Vec<Answer>,
}

/// A proposer's request to a shard.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub(super) struct ShardRequest {
    pub(super) slot: Slot,
    /// The ballot under which it was made. The reply counts only under the same.
    pub(super) ballot: Ballot,
    pub(super) key: Key,
    pub(super) purpose: Purpose,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub(super) enum Purpose {
    /// A read for the batch with this coordinator and id.
    Read(Process, Timestamp),
    Write(Version),
}

impl Registers {
    /// Creates the machine from the journaled registers. Call [`Registers::start`] next.
    pub fn new(
        config: RegisterConfig,
        ring: Arc<Ring>,
        registers: BTreeMap<Slot, Register>,
    ) -> Self {
        let is_occupied =
            |register: &Register| register.contents().is_some_and(|it| !it.is_empty());
        let occupied = registers.iter().filter(|(_, register)| is_occupied(register));
        Self {
            client_turns: Turns::new(config.request_timeout),
            coordinator_turns: Turns::new(config.request_timeout),
            config,
            ring,
            silent: Arc::default(),
            latency: LatencyMonitor::default(),
            slow: Arc::default(),
            held: BTreeMap::new(),
            is_tick_armed: false,
            submissions: SlotMap::new(),
            in_flight: 0,
            failover: Failover::default(),
            last_batch_id: Timestamp(0),
            occupied: occupied.map(|(slot, _)| (*slot, Micros(0))).collect(),
            registers: registers.into_iter().collect(),
            proposers: Proposers::new(),
            last_ballot: 0,
            requests: BTreeMap::new(),
            last_request: 0,
            pulls: None,
        }
    }

    /// Returns the epoch of the machine's ring.
    pub fn epoch(&self) -> Epoch {
        self.ring.epoch()
    }

    /// Returns this node's register for a slot.
    pub fn register(&self, slot: Slot) -> Option<&Register> {
        self.registers.get(&slot)
    }

    /// Returns the approximate size of the registers in the journal, in bytes.
    pub(crate) fn bytes(&self) -> usize {
        let contents = self.occupied.keys().filter_map(|slot| self.registers.get(slot)?.contents());
        self.registers.len() * EMPTY_REGISTER_BYTES + contents.map(Contents::bytes).sum::<usize>()
    }

    /// Returns whether a request to a shard comes from this machine.
    #[inline]
    pub fn is_own(request: RequestId) -> bool {
        request.0 >> u32::BITS == u64::from(REQUEST_PREFIX)
    }

    /// Returns the inputs of a round at this time, in a slot with this GC horizon.
    pub(super) fn circumstances(&self, now: Timestamp, horizon: Timestamp) -> Circumstances {
        let RegisterConfig { gc_grace, write_lifetime, .. } = self.config;
        // Only another member can have a plain write in flight.
        let write_lifetime =
            if self.ring.members().len() == 1 { Micros(0) } else { write_lifetime };
        Circumstances { now, gc_grace, write_lifetime, horizon, limits: self.ring.limits() }
    }

    pub(super) fn process(&self) -> Process {
        Process { node: self.config.node, incarnation: self.config.incarnation }
    }

    /// Returns whether this node is an old or a new replica of a slot.
    pub(super) fn owns(&self, slot: Slot) -> bool {
        self.ring.has_conditional_writes()
            && slot.0 < self.ring.size()
            && self.ring.owners(slot).position(self.config.node).is_some()
    }

    pub(super) fn send(&self, to: NodeId, body: RegisterBody, env: &mut impl RegisterEnv) {
        probe!(assert_message_bounds(&body));
        env.send_register(to, RegisterMessage { epoch: self.ring.epoch(), body });
    }
}

/// Maximum number of commands in a batch.
pub(super) const MAX_BATCH_COMMANDS: usize = 256;
/// Maximum number of registers that are examined for one page.
pub(super) const MAX_PAGE_REGISTERS: usize = 256;

fn assert_message_bounds(body: &RegisterBody) {
    match body {
        RegisterBody::Submit(_, batch) => {
            let weights = batch.commands.iter().map(|command| command.weight(0));
            assert_bound!(MAX_BATCH_COMMANDS, batch.commands.len(), knob!(MAX_BATCH_COMMANDS));
            assert_budget!(MAX_MESSAGE_BYTES, weights, knob!(MAX_MESSAGE_BYTES));
        }
        RegisterBody::Pulled { registers, .. } => {
            let sizes = registers.iter().map(|(_, (_, contents))| contents.bytes());
            assert_bound!(MAX_PAGE_REGISTERS, registers.len(), knob!(MAX_PAGE_REGISTERS));
            assert_budget!(MAX_MESSAGE_BYTES, sizes, knob!(MAX_MESSAGE_BYTES));
        }
        RegisterBody::Accept(_, (_, contents)) => contents.assert_bounds(),
        RegisterBody::Answer(..)
        | RegisterBody::Prepare(..)
        | RegisterBody::Promise(..)
        | RegisterBody::Accepted(..)
        | RegisterBody::Refused(..)
        | RegisterBody::Pull(_)
        | RegisterBody::InProgress => {}
    }
}

pub(super) fn max_message_bytes() -> usize {
    knob!(MAX_MESSAGE_BYTES)
}

pub(super) fn client_of(request: RequestId) -> ClientId {
    (request.0 >> u32::BITS) as u32
}

/// Returns the time that has passed since an uptime.
pub(super) fn elapsed(since: Micros, env: &impl RegisterEnv) -> Micros {
    Micros(env.uptime().0.saturating_sub(since.0))
}
