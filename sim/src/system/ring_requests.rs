//! A node's handling of an operator's request for zones, weights or limits. It mirrors `RING REBALANCE` and `RING LIMITS`.

use std::sync::Arc;

use kv::{
    core::types::Limits,
    node::{Node, Ports},
};

use crate::{compat::RingRequest, scenario::reconfiguration::ReconfigurationKind};

/// Proposes the change. The operator repeats a request that the node's ring does not allow.
pub(super) fn propose(node: &Node<impl Ports>, request: RingRequest) {
    let ring = node.ring();
    let next = match request {
        RingRequest::Join(joiner, placement) => return node.propose_join(joiner, placement),
        RingRequest::Reconfigure(ReconfigurationKind::Rebalance(sites)) => {
            ring.rebalanced(&ring.states().keys().map(|id| (id, sites.placement(id.0))).collect())
        }
        RingRequest::Reconfigure(ReconfigurationKind::RaiseLimits(Limits { key, value })) => {
            let current = ring.limits();
            ring.with_raised_limits(Limits {
                key: key.max(current.key),
                value: value.max(current.value),
            })
        }
    };
    if let Ok(Some(next)) = next {
        node.propose(Arc::new(next));
    }
}
