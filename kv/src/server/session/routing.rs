//! Requests that come to a node which owns no replica of their key. It asks those who do, so all that a client loses is
//! a hop; one that has a table of the slots, and looks at it again after a change of the ring, loses hardly any.

use std::sync::Arc;

use crate::{
    core::{
        quorum::Level,
        ring::Ring,
        shard::Local,
        types::{Key, NodeId},
    },
    server::host::ports::ServerNode,
};

/// Says of which keys a node has a replica, for one session.
pub struct Hops {
    me: NodeId,
    ring: Arc<Ring>,
    /// As in most clusters that are small.
    owns_all: bool,
    /// It is the only owner of some slots.
    is_alone: bool,
}

impl Hops {
    /// As the ring of a node is now.
    pub fn of(node: &ServerNode) -> Self {
        let (me, ring) = (node.id(), node.ring());
        let owns_all = ring.owner_sets().all(|owners| owners.position(me).is_some());
        let is_alone = ring.owner_sets().any(|owners| owners.are_only(me));
        Self { me, ring, owns_all, is_alone }
    }

    /// Whether the node has a newer ring. That costs no lock.
    pub fn are_old(&self, node: &ServerNode) -> bool {
        node.epoch() > self.ring.epoch()
    }

    /// Whether all shards of the node have this ring: it tells a new one before they do.
    pub fn are_settled(&self, node: &ServerNode) -> bool {
        node.epoch() == self.ring.epoch()
    }

    /// Whether the node is the only owner of a key.
    pub fn is_only_owner(&self, key: &Key) -> bool {
        self.ring.owners(self.ring.slot_of(key.as_bytes())).are_only(self.me)
    }

    /// Whether any request can be local, where reads are at this level.
    pub fn may_be_local(&self, reads: Level) -> bool {
        self.is_alone || reads == Level::One
    }

    /// A put of this value or, without one, a get: if it needs no other node.
    #[inline]
    pub fn local<'a>(
        &self,
        key: &'a [u8],
        value: Option<&'a [u8]>,
        level: Level,
    ) -> Option<Local<'a>> {
        let request = Local { slot: self.ring.slot_of(key), key, value, level };
        request.is_local_to(self.me, self.ring.owners(request.slot)).then_some(request)
    }

    /// Whether a request for this key has to be passed on.
    pub fn is_passed_on(&self, key: &Key) -> bool {
        let owners = || self.ring.owners(self.ring.slot_of(key.as_bytes()));
        !self.owns_all && owners().position(self.me).is_none()
    }
}
