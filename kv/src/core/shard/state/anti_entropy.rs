//! Where the comparisons with the peers are.

use std::collections::{BTreeMap, BTreeSet};

use crate::core::{
    ring::Ring,
    time::Micros,
    types::{Key, NodeId, Slot},
};

/// Exchanges of a pass in a tick as long as it finds nothing: a large slot that is being written differs
/// whenever it is looked at.
pub(crate) const IDLE_EXCHANGES: u32 = 64;

/// Where the comparisons with the peers are.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash)]
pub(crate) struct Comparisons {
    /// With whom this shard compares.
    pub(crate) peers: Vec<NodeId>,
    /// Counts passes: an answer to an older one is known as such, and each is about another peer.
    pub(crate) begun: u64,
    pub(crate) passes: BTreeMap<NodeId, Pass>,
    /// How many records the last whole pass against a peer found to be lacking here, or the one under way
    /// found so far. Absent: the peer was not compared with on this ring, or did not answer.
    pub(crate) lacked: BTreeMap<NodeId, u64>,
    /// The monotonic clock at the last tick.
    pub(crate) ticked: Micros,
}

/// A comparison with a peer that is under way.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub(crate) struct Pass {
    pub(crate) number: u64,
    /// Ticks since the peer was last heard of while it was awaited.
    pub(crate) silent: u32,
    /// Exchanges until the next tick, while nothing is found.
    pub(crate) credit: u32,
    /// How many shards the peer has, and those that told which slots differ. A peer that restarts may have more.
    pub(crate) parts: u16,
    pub(crate) heard: BTreeSet<u16>,
    /// All of them have.
    pub(crate) is_listed: bool,
    /// The slots that differ and are still to be compared.
    pub(crate) slots: BTreeMap<Slot, Cursor>,
    /// Those of them that were asked about.
    pub(crate) asked: BTreeSet<Slot>,
    /// Records that were lacking here.
    pub(crate) lacked: u64,
    /// A slot was left to a later pass, so this one does not show that nothing is lacking.
    pub(crate) left_out: bool,
}

/// How far a slot is compared.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash)]
pub(crate) struct Cursor {
    pub(crate) after: Option<Key>,
    /// How many records more the peer has.
    pub(crate) more: u64,
}

/// The peers that own slots together with a node, and have to have what it has: on a joint ring the old owners. A new
/// one pulls.
fn peers(ring: &Ring, me: NodeId) -> Vec<NodeId> {
    let is_old =
        |node: &NodeId| ring.members().get(node).is_some_and(|member| member.state.is_old());
    match is_old(&me) {
        true => ring.peers_of(me).into_iter().filter(is_old).collect(),
        false => Vec::new(),
    }
}

impl Comparisons {
    /// Those of a node on its first ring.
    pub(crate) fn new(ring: &Ring, me: NodeId) -> Self {
        Self { peers: peers(ring, me), ..Self::default() }
    }

    /// There is a new ring.
    pub(crate) fn adopt(&mut self, ring: &Ring, me: NodeId) {
        self.forget();
        self.peers = peers(ring, me);
    }

    /// On a new ring, or after a pause of this node, nothing that was found before counts.
    pub(crate) fn forget(&mut self) {
        self.passes.clear();
        self.lacked.clear();
    }

    /// Whether a pass is bringing records that were lacking.
    pub(crate) fn fills(&self) -> bool {
        self.passes.values().any(Pass::fills)
    }

    /// How many records more a peer has in slots that are still to be compared, while it is not known that
    /// this shard has all of them: what is on its way counts in no other case.
    pub(crate) fn behind(&self) -> u64 {
        let is_clean = |peer: &NodeId| self.lacked.get(peer) == Some(&0);
        let open = self.passes.iter().filter(|(peer, _)| !is_clean(peer));
        let more = open.map(|(_, pass)| pass.slots.values().map(|cursor| cursor.more).sum());
        // What one of them has the others may have too.
        more.max().unwrap_or(0)
    }
}

impl Pass {
    pub(crate) fn new(number: u64) -> Self {
        Self {
            number,
            silent: 0,
            credit: IDLE_EXCHANGES,
            parts: 0,
            heard: BTreeSet::new(),
            is_listed: false,
            slots: BTreeMap::new(),
            asked: BTreeSet::new(),
            lacked: 0,
            left_out: false,
        }
    }

    /// Leaves a slot to a later pass.
    pub(crate) fn leave_out(&mut self, slot: Slot) {
        if self.slots.remove(&slot).is_some() {
            self.asked.remove(&slot);
            self.left_out = true;
        }
    }

    /// Whether it brings records that were lacking.
    pub(crate) fn fills(&self) -> bool {
        self.lacked > 0 && self.silent == 0
    }

    pub(crate) fn awaits(&self) -> bool {
        !self.is_listed || !self.asked.is_empty()
    }
}

/// Whether two shards, each one of so many, can have a slot in common.
pub(crate) fn may_share((shard, shards): (u16, u16), (other, others): (u16, u16)) -> bool {
    let common = gcd(shards, others);
    common > 0 && shard % common == other % common
}

pub(crate) fn gcd(a: u16, b: u16) -> u16 {
    if b == 0 { a } else { gcd(b, a % b) }
}
