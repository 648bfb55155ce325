//! The rules of the Paxos that decides rings: a vote reports durable state, a ballot has one proposal, and that is the highest
//! one that a majority of the old members reports.
//!
//! Each epoch has its own instance of Paxos, which decides the next ring. An acceptor's `accepted` is the ballot
//! and the ring of its last vote.

use std::{collections::BTreeMap, sync::Arc};

use kv::core::{
    message::{Body, Message, Paxos, TopologyBody},
    ring::{Acceptor, MemberState, Ring},
    types::{Ballot, Epoch, NodeId},
};
use sim_engine::low_level::monitor::Agreement;

use super::context::{Checked, Context, adoptable, require};

/// Acceptors, each with the ballot that it had accepted.
type Promises = Vec<(NodeId, Option<Ballot>)>;

#[derive(Default)]
pub(super) struct RingPaxos {
    /// The promises that each ballot's proposer has received.
    promises: BTreeMap<(Epoch, Ballot), Promises>,
    /// The ring that was first seen under each ballot.
    proposals: Agreement<(Epoch, Ballot), Arc<Ring>>,
}

impl RingPaxos {
    /// Records a promise for one of the node's own ballots.
    pub(super) fn received(&mut self, cx: Context<'_>, from: NodeId, message: &Message) {
        if let Body::Topology(TopologyBody::Paxos(Paxos::Promise { ballot, accepted })) =
            &message.body
            && ballot.node == cx.me
        {
            let accepted = accepted.as_ref().map(|(ballot, _)| *ballot);
            self.promises.entry((message.epoch, *ballot)).or_default().push((from, accepted));
        }
    }

    /// Checks that a proposal is safe, and that a promise or a vote is durable.
    pub(super) fn sent(&mut self, cx: Context<'_>, message: &Message) -> Checked {
        let Message { epoch, body } = message;
        let Body::Topology(TopologyBody::Paxos(paxos)) = body else { return Ok(()) };
        if let Paxos::Accept { ballot, ring } = paxos {
            return self.check_proposal(cx, *epoch, *ballot, ring);
        }

        // These are the durable states in which the node had promised the message's ballot, the newest first.
        let durable = cx.own.acceptors.durable(epoch, cx.own.durable);
        let mut states = durable.filter(|state| state.promised == Some(paxos.ballot()));

        let is_durable = match paxos {
            // The proposer's promise to itself is not a message. It is the oldest of those states.
            Paxos::Prepare { ballot } => {
                let own_promise = states.last();
                if let Some(state) = own_promise {
                    self.record_own_promise(cx.me, *epoch, *ballot, state)?;
                }
                own_promise.is_some()
            }
            Paxos::Promise { accepted, .. } => {
                if let Some((accepted_at, ring)) = accepted {
                    self.observe(*epoch, *accepted_at, ring)?;
                }
                states.any(|state| state.accepted == *accepted)
            }
            Paxos::Accepted { ballot } => {
                let proposed = self.proposals.get(&(*epoch, *ballot));
                let mut accepted = states.filter_map(|state| state.accepted.as_ref());
                accepted.any(|(accepted_at, ring)| accepted_at == ballot && Some(ring) == proposed)
            }
            // Neither promises anything.
            Paxos::Accept { .. } | Paxos::Refused { .. } => true,
        };

        require!(
            is_durable,
            "false vote",
            "sent {body} at {epoch}, which its durable acceptor state does not justify"
        );
        Ok(())
    }

    /// Counts a proposer's acceptor state among the promises for its ballot.
    fn record_own_promise(
        &mut self,
        me: NodeId,
        epoch: Epoch,
        ballot: Ballot,
        state: &Acceptor,
    ) -> Checked {
        if let Some((accepted_at, ring)) = &state.accepted {
            self.observe(epoch, *accepted_at, ring)?;
        }

        let accepted = state.accepted.as_ref().map(|(accepted_at, _)| *accepted_at);
        self.promises.entry((epoch, ballot)).or_default().push((me, accepted));
        Ok(())
    }

    /// Records a ballot's proposal, and checks that it has no other.
    fn observe(&mut self, epoch: Epoch, ballot: Ballot, ring: &Arc<Ring>) -> Checked {
        let is_same = self.proposals.observe((epoch, ballot), ring.clone()).is_ok();
        require!(is_same, "two proposals", "has another ring for ballot {ballot} at {epoch}");
        Ok(())
    }

    /// Checks that a proposed ring is the one with the highest ballot in some majority of the promises.
    fn check_proposal(
        &mut self,
        cx: Context<'_>,
        epoch: Epoch,
        ballot: Ballot,
        ring: &Arc<Ring>,
    ) -> Checked {
        self.observe(epoch, ballot, ring)?;
        let Some(current) = cx.rings.at(epoch) else { return Ok(()) };

        let promises = self.promises.entry((epoch, ballot)).or_default();
        let bases = adoptable(promises, |counts| is_majority(current, counts));

        // If a majority has accepted nothing, any ring may be proposed.
        let is_adopted = |base| self.proposals.get(&(epoch, base)) == Some(ring);
        require!(
            bases.into_iter().any(|base| base.is_none_or(is_adopted)),
            "unsafe proposal",
            "proposed a ring under ballot {ballot} at {epoch} that the promises {promises:?} do not allow"
        );
        Ok(())
    }
}

/// Returns whether the nodes that `counts` selects are a majority of a ring's acceptors, which exclude joiners.
fn is_majority(ring: &Ring, counts: impl Fn(NodeId) -> bool) -> bool {
    let acceptors =
        ring.members().iter().filter(|(_, member)| member.state != MemberState::Joining);
    let votes = acceptors.clone().filter(|(id, _)| counts(**id)).count();
    2 * votes > acceptors.count()
}
