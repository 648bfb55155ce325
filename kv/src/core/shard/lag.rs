//! Replication lag: the data that the ring assigns to a node and that the node may still be missing.

use std::collections::BTreeSet;

use super::state::Shard;
use crate::core::{time::Micros, types::NodeId};

/// The replication lag of a shard or node. If every field is empty, then to its knowledge it has every record that the
/// ring assigns to it.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Lag {
    /// Slots still to be pulled from their old replicas.
    pub slots_to_pull: usize,
    /// Slots that belong to other nodes and are still to be handed over or dropped.
    pub slots_to_hand_over: usize,
    /// Peers with which anti-entropy is pending: no pass has completed since the last start, ring change, pause or
    /// broken link, or the peer does not respond, or the last pass found records missing here. Records whose writes may still be in
    /// flight do not count as missing.
    ///
    /// This includes peers that are down, since their contents are unknown.
    pub peers_to_compare: BTreeSet<NodeId>,
    /// A lower bound on the records missing here: how many more records one of those peers has in the slots that differ
    /// and have not been compared yet.
    pub records_behind: u64,
}

impl Lag {
    /// Returns whether there is no known lag.
    pub fn is_caught_up(&self) -> bool {
        *self == Self::default()
    }

    /// Combines the lag of two shards of a node.
    pub fn combine(mut self, other: Self) -> Self {
        self.slots_to_pull += other.slots_to_pull;
        self.slots_to_hand_over += other.slots_to_hand_over;
        self.peers_to_compare.extend(other.peers_to_compare);
        self.records_behind += other.records_behind;
        self
    }
}

impl Shard {
    /// Returns this shard's replication lag.
    pub fn lag(&self, uptime: Micros) -> Lag {
        let (slots_to_pull, slots_to_hand_over) = self.pending_transfers();
        Lag {
            slots_to_pull,
            slots_to_hand_over,
            peers_to_compare: self.peers_to_compare(uptime),
            records_behind: self.anti_entropy.records_behind(),
        }
    }
}
