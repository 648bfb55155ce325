//! Descriptions of operator and client actions, for stories (failure traces).

use kv::core::{
    ring::{Change, MemberState, Ring},
    types::Limits,
};
use sim_engine::low_level::text::{nodes, quoted};

use crate::scenario::{
    Action, AdminRequest,
    conditional::ConditionalOp,
    reconfiguration::{ReconfigurationKind, Sites},
};

/// Describes an operator's request.
pub fn admin_request(request: &AdminRequest) -> String {
    match request {
        AdminRequest::Change(member_change) => change(member_change),
        AdminRequest::PlacedJoin(joiner, _placement) => format!("join {}", joiner.address),
        AdminRequest::Reconfigure(kind) => reconfiguration(kind),
    }
}

fn change(change: &Change) -> String {
    match change {
        Change::Join(joiner) => format!("join {}", joiner.address),
        Change::Leave(node) => format!("leave {node}"),
        Change::Evict(node) => format!("evict {node}"),
        Change::Cancel(epoch) => format!("cancel the change of ring {}", epoch.0),
        Change::Client(node, client) => format!("set the client address of {node} to {client}"),
    }
}

/// Describes a change of zones, weights or limits.
fn reconfiguration(kind: &ReconfigurationKind) -> String {
    match kind {
        ReconfigurationKind::Rebalance(Sites(sites)) => {
            let sites = sites.iter().map(|(zone, weight)| format!("z{zone} with weight {weight}"));
            format!("rebalance to {}", Vec::from_iter(sites).join(", "))
        }
        ReconfigurationKind::Weights(weights) => {
            let weights = Vec::from_iter(weights.iter().map(ToString::to_string));
            format!("rebalance to the weights {}", weights.join(", "))
        }
        ReconfigurationKind::RaiseLimits(Limits { key, value }) => {
            format!("raise the limits to {key} for keys and {value} for values")
        }
    }
}

/// Describes a decided ring: by the members that join or depart, or by all members if none does.
pub fn ring(ring: &Ring) -> String {
    let members_in = |wanted: MemberState| -> Vec<u32> {
        let members = ring.members().iter().filter(|(_, member)| member.state == wanted);
        members.map(|(id, _)| id.0).collect()
    };

    let epoch = ring.epoch().0;
    let mut changes = Vec::new();
    for (state, verb) in [
        (MemberState::Joining, "joining"),
        (MemberState::Leaving, "leaving"),
        (MemberState::Evicted, "evicted"),
    ] {
        let of_state = members_in(state);
        if !of_state.is_empty() {
            changes.push(format!("{} {verb}", nodes(&of_state)));
        }
    }

    if changes.is_empty() {
        format!("ring {epoch} decided: {}", nodes(&members_in(MemberState::Active)))
    } else {
        format!("ring {epoch} decided (joint): {}", changes.join(", "))
    }
}

/// Describes a client operation. Stories about a single key omit the key.
pub fn action(action: &Action, with_key: bool) -> String {
    let key = if with_key { format!(" {}", quoted(action.key())) } else { String::new() };
    let level = action.level();
    match action {
        Action::Put(_, value, _) => format!("put{key} {} at {level}", quoted(value)),
        Action::PutFor(_, value, ms, _) => {
            format!("put{key} {} with TTL {ms} ms at {level}", quoted(value))
        }
        Action::Delete(..) => format!("delete{key} at {level}"),
        Action::Get(..) => format!("get{key} at {level}"),
        Action::List(_) => format!("scan{key}"),
        Action::Conditional(_, op) => match op {
            ConditionalOp::SetIfAbsent(new) => format!("set{key} to {new} if absent"),
            ConditionalOp::SetIfEqual(old, new) => format!("set{key} to {new} if it is {old}"),
            ConditionalOp::Delete => format!("delete{key} if present"),
            ConditionalOp::Increment => format!("increment{key}"),
        },
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn reconfiguration_is_described_in_words() {
        let weights = [1, 5].map(|weight| weight.try_into().unwrap());
        let request = AdminRequest::Reconfigure(ReconfigurationKind::Weights(weights.into()));
        assert_eq!(admin_request(&request), "rebalance to the weights 1, 5");
    }
}
