//! Anti-entropy state: the progress of the passes with each peer.

use std::collections::{BTreeMap, BTreeSet};

use crate::core::{
    correction::Correction,
    ring::Ring,
    time::Micros,
    types::{Key, NodeId, Slot},
};

/// The exchanges allowed per tick to a pass that finds nothing. Without a limit, a large slot under constant writes
/// would be compared continuously, because its digests always differ.
pub(crate) const IDLE_EXCHANGES: u32 = 64;

/// A shard's anti-entropy state.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash)]
pub(crate) struct AntiEntropyState {
    /// The peers that this shard compares itself with.
    pub(crate) peers: Vec<NodeId>,
    /// The pass counter, which identifies responses to older passes and rotates through the peers.
    pub(crate) passes_started: u64,
    pub(crate) passes: BTreeMap<NodeId, Pass>,
    /// The number of records that the last complete pass with each peer found missing here, or that the current pass
    /// has found so far. A peer is absent if it has not been compared with on this ring, or did not respond.
    pub(crate) missing: BTreeMap<NodeId, u64>,
    /// The monotonic clock at the last tick.
    pub(crate) last_tick: Micros,
    /// The peers with which early expiry has been compared. A broken link leaves that valid: no value expires early after
    /// the correction of the clocks.
    pub(crate) expiry_compared: BTreeSet<NodeId>,
}

/// An anti-entropy pass in progress with one peer.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub(crate) struct Pass {
    pub(crate) number: u64,
    /// The ticks spent waiting for the peer since its last response.
    pub(crate) silent_ticks: u32,
    /// The exchanges left until the next tick, while the pass finds nothing.
    pub(crate) credit: u32,
    /// The peer's shard count, and its shards that have reported which slots differ. A restart may change the count.
    pub(crate) peer_shards: u16,
    pub(crate) reported_shards: BTreeSet<u16>,
    /// Whether all of the peer's relevant shards have reported.
    pub(crate) has_all_diffs: bool,
    /// The slots that differ and are still to be compared.
    pub(crate) slots: BTreeMap<Slot, Cursor>,
    /// The subset of `slots` with a request in flight.
    pub(crate) requested: BTreeSet<Slot>,
    /// The number of records found missing here.
    pub(crate) missing: u64,
    /// Whether a slot was deferred to a later pass, in which case this pass cannot prove that nothing is missing.
    pub(crate) has_deferred: bool,
    /// The correction of the clocks before which values may have expired early at the peer. Their records are fetched.
    pub(crate) correction: Option<Correction>,
}

/// The progress of a pass within one slot.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash)]
pub(crate) struct Cursor {
    pub(crate) after: Option<Key>,
    /// How many more records the peer has in the slot.
    pub(crate) surplus: u64,
}

/// Returns the peers that share slots with a node. On a joint ring only the old replicas take part; the new ones pull.
fn peers(ring: &Ring, me: NodeId) -> Vec<NodeId> {
    let is_old =
        |node: &NodeId| ring.members().get(node).is_some_and(|member| member.state.is_old());
    if is_old(&me) { ring.peers_of(me).into_iter().filter(is_old).collect() } else { Vec::new() }
}

impl AntiEntropyState {
    /// Creates the state for a node's initial ring.
    pub(crate) fn new(ring: &Ring, me: NodeId) -> Self {
        Self { peers: peers(ring, me), ..Self::default() }
    }

    /// Resets the state for a new ring.
    pub(crate) fn adopt(&mut self, ring: &Ring, me: NodeId) {
        self.reset();
        self.peers = peers(ring, me);
    }

    /// Discards all passes and their results, which a new ring, a pause or a correction of the clocks invalidates.
    pub(crate) fn reset(&mut self) {
        self.passes.clear();
        self.missing.clear();
        self.expiry_compared.clear();
    }

    /// Discards the pass with one peer, and its last result.
    pub(crate) fn reset_peer(&mut self, peer: NodeId) {
        self.passes.remove(&peer);
        self.missing.remove(&peer);
    }

    /// Returns whether any pass is fetching missing records.
    pub(crate) fn is_fetching(&self) -> bool {
        self.passes.values().any(Pass::is_fetching)
    }

    /// Returns a lower bound on the missing records, from the slots that are still to be compared. Peers whose last
    /// pass found nothing are ignored, so that writes in flight do not count.
    pub(crate) fn records_behind(&self) -> u64 {
        let is_clean = |peer: &NodeId| self.missing.get(peer) == Some(&0);
        let open = self.passes.iter().filter(|(peer, _)| !is_clean(peer));
        let surplus = open.map(|(_, pass)| pass.slots.values().map(|cursor| cursor.surplus).sum());
        // The peers may have the same records, so take the maximum rather than the sum.
        surplus.max().unwrap_or(0)
    }
}

impl Pass {
    pub(crate) fn new(number: u64) -> Self {
        Self {
            number,
            silent_ticks: 0,
            credit: knob!(IDLE_EXCHANGES),
            peer_shards: 0,
            reported_shards: BTreeSet::new(),
            has_all_diffs: false,
            slots: BTreeMap::new(),
            requested: BTreeSet::new(),
            missing: 0,
            has_deferred: false,
            correction: None,
        }
    }

    /// Defers a slot to a later pass.
    pub(crate) fn defer(&mut self, slot: Slot) {
        if self.slots.remove(&slot).is_some() {
            self.requested.remove(&slot);
            self.has_deferred = true;
        }
    }

    /// Returns whether this pass is fetching missing records.
    pub(crate) fn is_fetching(&self) -> bool {
        self.missing > 0 && self.silent_ticks == 0
    }

    pub(crate) fn is_waiting(&self) -> bool {
        !self.has_all_diffs || !self.requested.is_empty()
    }
}

/// Returns whether two shards, each given as its index and its node's shard count, can have a slot in common.
pub(crate) fn may_share((shard, shards): (u16, u16), (other, others): (u16, u16)) -> bool {
    // A slot maps to the shard `slot % shards`. By the Chinese remainder theorem, some number has both remainders
    // exactly if they agree modulo the greatest common divisor.
    let common = gcd(shards, others);
    common > 0 && shard % common == other % common
}

pub(crate) fn gcd(a: u16, b: u16) -> u16 {
    if b == 0 { a } else { gcd(b, a % b) }
}
