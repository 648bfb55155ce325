//! Protocol monitors: each checks rules from `docs/design` on messages and journal entries, in the step that breaks them.
//! They use the store's types, but none of its logic. `../README.md` lists the rules.
//!
//! A monitor follows a node through methods that are named after its events: `received`, `sent`, `appended` (to the
//! journal) and `synced` (by an fsync). An *incarnation* lasts from one start of a node to the next.

mod context;
mod horizon;
mod journal;
mod register_format;
mod registers;
mod replica;
mod ring_paxos;
mod shadow;
mod tombstone_gc;
mod transfer;

use kv::core::{env::Entry, types::NodeId};
use rustc_hash::FxHashMap;

pub(super) use self::{
    context::{BrokenRule, Step},
    journal::check_recovery,
};
use self::{
    context::{Checked, Context},
    horizon::HorizonEvidence,
    registers::Registers,
    replica::Replica,
    ring_paxos::RingPaxos,
    shadow::Shadow,
    tombstone_gc::GcQueries,
    transfer::Transfers,
};
use crate::adapter::exchange::Exchange;

/// The state of all monitors.
#[derive(Default)]
pub(super) struct Monitors {
    /// The history of each node's state, rebuilt from its journal.
    shadows: FxHashMap<NodeId, Shadow>,
    replicas: FxHashMap<NodeId, Replica>,
    ring_paxos: RingPaxos,
    registers: Registers,
    transfers: Transfers,
    gc_queries: GcQueries,
    horizons: FxHashMap<NodeId, HorizonEvidence>,
    /// Whether any node has purged a tombstone.
    pub(super) has_purged: bool,
}

impl Monitors {
    /// Begins an incarnation, on the entries that it has recovered.
    pub(super) fn started(&mut self, node: NodeId, entries: &[Entry]) {
        self.replicas.remove(&node);
        self.horizons.remove(&node);
        self.registers.restarted(node);
        self.transfers.restarted(node);
        self.shadows.insert(node, Shadow::of(entries));
    }

    /// Takes note of the position up to which a node's journal is durable.
    pub(super) fn synced(&mut self, step: Step<'_>, durable: u64) -> Checked {
        let shadow = self.shadows.entry(step.me).or_default();
        shadow.highest_time = shadow.highest_time.max(step.now);
        shadow.highest_hybrid_time = shadow.highest_hybrid_time.max(step.latest_time);

        if shadow.durable == durable {
            return Ok(());
        }

        // A proposer's own vote counts once it is durable, so this fsync may have chosen a round.
        shadow.durable = durable;
        self.registers.synced(Context::new(step, &self.shadows))
    }

    /// Passes a message or a journal entry to the monitors that have a rule on it.
    pub(super) fn check(&mut self, step: Step<'_>, exchange: &Exchange) -> Checked {
        let context = || Context::new(step, &self.shadows);
        // Until the first purge, no horizon needs evidence.
        let horizon =
            if self.has_purged { Some(self.horizons.entry(step.me).or_default()) } else { None };

        match exchange {
            Exchange::Incoming(from, message) => {
                let cx = context();
                self.replicas.entry(step.me).or_default().received(cx, *from, message);
                self.ring_paxos.received(cx, *from, message);
                self.transfers.received(cx, *from, message);
                if let Some(horizon) = horizon {
                    horizon.received(cx, *from, message);
                }
                self.registers.received(cx, *from, message)
            }

            Exchange::Outgoing(to, message) => {
                let cx = context();
                journal::check_sent(cx, message)?;
                self.replicas.entry(step.me).or_default().sent(cx, *to, message)?;
                self.ring_paxos.sent(cx, message)?;
                self.transfers.sent(cx, *to, message)?;
                self.gc_queries.sent(cx, *to, message)?;
                if let Some(horizon) = horizon {
                    horizon.sent(cx, *to, message);
                }
                self.registers.sent(cx, message)
            }

            Exchange::Appended(position, entry) => {
                self.has_purged |= matches!(**entry, Entry::Collected(..));
                journal::check_appended(context(), entry)?;
                if let Some(horizon) = horizon {
                    horizon.appended(context(), entry)?;
                }
                self.transfers.appended(context(), entry)?;
                self.registers.appended(context(), entry)?;

                // Last, because the monitors compare the entry with the state before it.
                self.shadows.entry(step.me).or_default().append(*position, entry);
                Ok(())
            }
            _ => Ok(()),
        }
    }
}
