//! A node's handling of an operator's request. For zones, weights and limits, it mirrors `RING REBALANCE` and `RING LIMITS`.

use std::sync::Arc;

use kv::{
    core::types::{Limits, NodeId},
    node::{Node, Ports},
};

use crate::scenario::{AdminRequest, reconfiguration::ReconfigurationKind};

/// Proposes the change. The operator repeats a request that the node's ring does not allow.
pub(super) fn propose(node: &Node<impl Ports>, request: AdminRequest) {
    let ring = node.ring();
    let next = match request {
        AdminRequest::Change(change) => return node.change(change),
        AdminRequest::PlacedJoin(joiner, placement) => return node.propose_join(joiner, placement),
        AdminRequest::Reconfigure(ReconfigurationKind::RaiseLimits(Limits { key, value })) => {
            let current = ring.limits();
            ring.with_raised_limits(Limits {
                key: key.max(current.key),
                value: value.max(current.value),
            })
        }
        AdminRequest::Reconfigure(rebalance) => {
            let placed = |id: NodeId| Some((id, rebalance.placement(id.0)?));
            ring.rebalanced(&ring.states().keys().filter_map(placed).collect())
        }
    };
    if let Ok(Some(next)) = next {
        node.propose(Arc::new(next));
    }
}
