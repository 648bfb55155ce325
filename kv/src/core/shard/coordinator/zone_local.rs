//! Zone-local reads: a coordinator that is not a replica fetches the record from a replica in its own zone, and then
//! sends the others only its version, as a coordinator that is a replica does. No value crosses zones unless the
//! replicas disagree.

use std::{collections::BTreeSet, sync::Arc};

use super::{batch::PEER_ROTATION, get::first_choice};
use crate::core::{
    env::{Counter, Env},
    message::MessageTag,
    message::{
        Body,
        batch::{BatchHeader, BatchItem, indices},
    },
    node_map::NodeMap,
    shard::state::{
        Shard,
        batches::Share,
        requests::{Get, GetPhase},
    },
    types::{NodeId, OpId},
};

impl Shard {
    /// Returns whether this shard's ring has zones.
    #[inline]
    pub(crate) fn has_zones(&self) -> bool {
        self.ring.has_zones()
    }

    /// Returns whether a peer is in this node's zone, and responsive.
    #[inline]
    pub(super) fn is_zone_peer(&self, peer: NodeId) -> bool {
        self.ring.has_zones()
            && !self.ring.crosses_zones(self.config.node, peer)
            && !self.avoided().contains(&peer)
    }

    /// Returns the distance of each peer, which is zero within this node's zone.
    pub(super) fn distance(&self) -> impl Fn(NodeId) -> u8 {
        |peer| {
            if self.ring.crosses_zones(self.config.node, peer) {
                self.round_trips.distance(peer)
            } else {
                0
            }
        }
    }

    /// Sets the members that reads avoid because they seem slow. If this node is among them, its whole zone may merely
    /// be far from the others, and it still prefers that zone.
    pub(crate) fn set_slow(&mut self, mut slow: Arc<BTreeSet<NodeId>>) {
        let me = self.config.node;
        if self.ring.has_zones() && slow.contains(&me) {
            Arc::make_mut(&mut slow).retain(|member| self.ring.crosses_zones(me, *member));
        }
        self.slow = slow;
    }

    /// Requests that the other replicas confirm the records that `source` has returned for items of a batch.
    pub(super) fn confirm_items(
        &mut self,
        first: OpId,
        items: u64,
        source: NodeId,
        env: &mut impl Env,
    ) {
        let Some(mut batch) = self.batches.all.remove(&first) else { return };

        // Each item goes to as many further replicas as its level still needs.
        let turn = env.uptime().0 / PEER_ROTATION.0;
        let mut peers = Vec::new();
        let mut requests = NodeMap::<Vec<u8>>::default();
        for index in indices(items & batch.unanswered) {
            env.count_event(Counter::ZoneLocalRead, 1);
            let item = &batch.items[index];
            self.rank_peers(item.slot, turn, &mut peers);
            peers.sort_unstable();
            let others = peers.iter().map(|(_, peer)| *peer).filter(|peer| *peer != source);
            for peer in others.take(item.missing.into()) {
                Share::of(peer, &mut batch.shares).sent |= 1 << index;
                let mut encoded = requests.remove(peer).unwrap_or_default();
                BatchItem::comparison(index as u8, item.key.as_bytes(), item.record.as_ref())
                    .encode(&mut encoded);
                requests.insert(peer, encoded);
            }
        }

        batch.zone_local &= !items;
        self.batches.all.insert(first, batch);

        for (peer, items) in requests {
            self.send_items(peer, first, &items, env);
        }
    }

    /// Does the same for a detached read, such as one of a value that is too large for a batch.
    pub(super) fn confirm_get(&self, op: OpId, get: &Get, env: &mut impl Env) {
        let GetPhase::Querying { answered, answers } = &get.phase else { return };
        let Some(response) = answers.first() else { return };
        env.count_event(Counter::ZoneLocalRead, 1);

        let mut encoded = Vec::new();
        BatchItem::comparison(0, get.key.as_bytes(), response.record.as_ref()).encode(&mut encoded);
        for peer in
            answered.select_nearest(get.level, first_choice(op), self.avoided(), self.distance())
        {
            self.send_items(peer, op, &encoded, env);
        }
    }

    fn send_items(&self, peer: NodeId, first: OpId, items: &[u8], env: &mut impl Env) {
        let header = BatchHeader { first, shards: self.config.shards };
        self.send(peer, Body::tagged_with(MessageTag::Batch, &header, [items]), env);
    }
}
