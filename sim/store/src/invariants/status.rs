//! The status of a node in stories and reports: the epoch of its ring, and its state in that ring.

use kv::core::{ring::MemberState, types::NodeId};
use sim_engine::low_level::{annotation::Annotation, invariant::StepContext};

use crate::system::Store;

/// Annotates a node's status after it has started, or has appended a ring to its journal.
pub(super) fn annotate(context: &mut StepContext<'_, Store>, node: u32) {
    let Some(running) = context.hosts.node(node) else { return };
    context.log.annotate(context.at_us, || {
        let ring = running.node.ring();
        let state = match ring.members().get(&NodeId(node)).map(|member| member.state) {
            Some(MemberState::Active) => "",
            Some(MemberState::Joining) => ", joining",
            Some(MemberState::Leaving) => ", leaving",
            Some(MemberState::Evicted) => ", evicted",
            None => ", not a member",
        };
        Annotation::Status { node, text: format!("ring {}{state}", ring.epoch().0) }
    });
}
