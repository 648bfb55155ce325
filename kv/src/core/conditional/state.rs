//! The state of the register machine.

use std::{
    collections::{BTreeMap, BTreeSet, VecDeque},
    sync::Arc,
};

use super::{
    backoff::Backoff,
    command::Command,
    contents::{BATCH_LIFETIME, Batch, Circumstances, Contents, Process},
    env::{RegisterConfig, RegisterEnv},
    latency::LatencyMonitor,
    message::{Ballot, Register, RegisterBody, RegisterMessage},
    proposers::Proposers,
    slot_map::SlotMap,
    small_map::SmallList,
    turns::Turns,
};
use crate::core::{
    record::Version,
    ring::Ring,
    time::{Micros, Timestamp},
    types::{Epoch, Key, NodeId, RequestId, Slot},
};

/// Approximate limit on the bytes of keys and values in a batch, in a register, and in a page of registers.
const MAX_MESSAGE_BYTES: usize = 512 * 1024;
/// The approximate size of a register without contents in the journal, in bytes.
const EMPTY_REGISTER_BYTES: usize = 48;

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
    /// The highest time in any register that this node has seen.
    pub(super) highest_time: Timestamp,
    /// The acceptor's registers, each made at first use.
    pub(super) registers: SlotMap<Register>,
    /// The approximate size of their contents, in bytes.
    pub(super) content_bytes: usize,
    /// The registers with contents, each with the uptime of its last change.
    pub(super) occupied: SlotMap<Micros>,
    pub(super) proposers: Proposers,
    pub(super) coordinator_turns: Turns<Process>,
    /// The highest ballot number that this node has used or been refused for.
    pub(super) last_ballot: u64,
    /// The proposers' requests to the shards.
    pub(super) requests: BTreeMap<RequestId, ShardRequest>,
    pub(super) last_request: u32,
    /// For each old member, the slot at which the pull from it continues. A member is removed after its last page.
    /// `None` while nothing has to be pulled.
    pub(super) pulls: Option<BTreeMap<NodeId, Slot>>,
}

/// The high half of a request id, which all requests of one connection share.
pub(super) type ClientId = u32;

/// A client's command that waits for a batch.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub(super) struct QueuedCommand {
    pub(super) id: RequestId,
    pub(super) command: Command,
    /// The uptime at which it arrived.
    pub(super) arrived_at: Micros,
}

/// The proposer to which a batch is submitted.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub(super) struct Assignment {
    pub(super) proposer: NodeId,
    /// The uptime at which it was chosen.
    pub(super) since: Micros,
}

/// A coordinator's batch in flight for a slot, and the commands that wait for the next one.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub(super) struct Submission {
    pub(super) batch: Arc<Batch>,
    /// The request of each command in the batch, and the uptime at which it arrived.
    pub(super) requests: SmallList<(RequestId, Micros)>,
    /// The uptime at which the batch was formed.
    pub(super) since: Micros,
    pub(super) assignment: Assignment,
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
        let contents = registers.values().filter_map(Register::contents);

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
            highest_time: contents.clone().map(Contents::time).max().unwrap_or_default(),
            content_bytes: contents.map(Contents::bytes).sum(),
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
        self.registers.len() * EMPTY_REGISTER_BYTES + self.content_bytes
    }

    /// Returns the approximate size of the results and the replies that the registers hold, in bytes.
    pub(crate) fn content_bytes(&self) -> usize {
        self.content_bytes
    }

    /// Returns whether a request to a shard comes from this machine.
    #[inline]
    pub fn is_own(request: RequestId) -> bool {
        request.is_of_proposer()
    }

    /// Returns the inputs of a round at this time, in a slot with this lead and GC horizon.
    pub(super) fn circumstances(
        &self,
        now: Timestamp,
        lead: Micros,
        horizon: Timestamp,
    ) -> Circumstances {
        let RegisterConfig { gc_grace, write_lifetime, .. } = self.config;
        // Only another member can have a plain write in flight.
        let write_lifetime =
            if self.ring.members().len() == 1 { Micros(0) } else { write_lifetime };
        let batch_lifetime = self.batch_lifetime();
        Circumstances {
            now,
            lead,
            gc_grace,
            write_lifetime,
            batch_lifetime,
            horizon,
            limits: self.ring.limits(),
        }
    }

    /// Returns the age at which a batch is refused. Its coordinator waits for a request timeout, on a clock that may be
    /// behind this one.
    pub(super) fn batch_lifetime(&self) -> Micros {
        BATCH_LIFETIME.max(self.config.write_lifetime)
    }

    /// Removes a slot's register.
    pub(super) fn remove_register(&mut self, slot: Slot) {
        let removed = self.registers.remove(&slot);
        self.content_bytes -= removed.as_ref().map_or(0, content_bytes);
        self.occupied.remove(&slot);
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

/// Returns the approximate size of a register's contents, in bytes.
pub(super) fn content_bytes(register: &Register) -> usize {
    register.contents().map_or(0, Contents::bytes)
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
