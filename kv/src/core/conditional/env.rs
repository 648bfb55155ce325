//! The configuration, the inputs and the environment of the register machine.

use std::{collections::BTreeSet, sync::Arc};

use super::{
    command::Command,
    message::{Register, RegisterMessage},
};
use crate::core::{
    env::{Clock, Counter, Reply, Request},
    ring::Ring,
    time::{ClockError, Micros, Timestamp},
    types::{Epoch, Incarnation, NodeId, RequestId, Slot},
};

/// The immutable configuration of [`Registers`](super::Registers).
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub struct RegisterConfig {
    /// This node.
    pub node: NodeId,
    /// This start of the node.
    pub incarnation: Incarnation,
    /// The time after which a command fails.
    pub request_timeout: Micros,
    /// The interval between ticks, at which unanswered messages are sent again.
    pub tick_every: Micros,
    /// The grace period of tombstones. It must be the same on all members: zero, or at least a minute.
    pub gc_grace: Micros,
    /// The time after its timestamp within which a plain write is acknowledged, if at all: twice the request timeout,
    /// plus the bound on clock drift.
    pub write_lifetime: Micros,
    /// The maximum number of commands in flight. Further ones fail with BUSY.
    pub max_in_flight: usize,
}

/// The shortest grace period of tombstones with which conditional commands are safe.
const MIN_GC_GRACE: Micros = Micros::from_millis(60_000);

impl RegisterConfig {
    /// Returns whether the grace period is long enough: a result lies half of it back, which must be before any plain
    /// write in flight.
    pub fn is_safe(&self) -> bool {
        self.gc_grace == Micros(0)
            || self.gc_grace >= MIN_GC_GRACE && self.gc_grace.0 / 4 >= self.write_lifetime.0
    }
}

/// An input of the register machine.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub enum RegisterInput {
    /// A client's command.
    Command(RequestId, Command),
    /// A message from a peer, or from this node.
    Message(NodeId, RegisterMessage),
    /// A shard's reply to a request of this machine.
    Reply(RequestId, Reply),
    /// The timer fired.
    Tick,
    /// A newer ring, already durable.
    Ring(Arc<Ring>),
    /// The complete set of members that are currently unresponsive.
    Silent(Arc<BTreeSet<NodeId>>),
    /// The process was paused.
    Paused,
}

/// The environment of the register machine. No promise, vote, page or report leaves the node before the registers that
/// were persisted earlier are durable.
pub trait RegisterEnv: Clock {
    /// Checks that the clock guard trusts the wall clock.
    ///
    /// # Errors
    ///
    /// The reason why it does not.
    fn check_clock(&mut self) -> Result<(), ClockError>;

    /// Returns a slot's GC horizon at this node.
    fn horizon(&self, slot: Slot) -> Timestamp;

    /// Returns a slot's GC horizon at this node, and the lead of its shard's hybrid clock over the wall clock.
    fn horizon_and_lead(&self, slot: Slot) -> (Timestamp, Micros) {
        (self.horizon(slot), Micros(0))
    }

    /// Returns the lead of the node's hybrid clock over the wall clock, which is zero unless the clocks were set back.
    fn lead(&mut self) -> Micros {
        Micros(0)
    }

    /// Reports to the node's hybrid clock that a time has passed.
    fn observe_time(&mut self, _time: Timestamp) {}

    /// Arms the only timer.
    fn set_tick(&mut self, after: Micros);

    /// Sends a message, which may be lost, delayed, duplicated or reordered. A vote for this node waits for the journal
    /// too, so that a proposer's own vote counts only when it is durable.
    fn send_register(&mut self, to: NodeId, message: RegisterMessage);

    /// Journals a slot's register, or that it was dropped. The last entry of a slot counts.
    fn persist_register(&mut self, slot: Slot, register: Option<&Register>);

    /// Passes a request to the shard of its slot, which replies exactly once.
    fn request(&mut self, id: RequestId, slot: Slot, request: Request);

    /// Replies to a client's command, at most once.
    fn answer(&mut self, id: RequestId, reply: Reply);

    /// Reports that this node has the registers of the slots that it gains in the joint ring of this epoch. The change
    /// may complete only after that.
    fn registers_synced(&mut self, epoch: Epoch);

    /// Counts occurrences of an event.
    fn count_register_event(&mut self, _counter: Counter, _count: usize) {}
}
