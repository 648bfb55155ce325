//! An acceptor's rules: its register never goes back, and it reports only durable states, at the ballot's epoch.
//!
//! A *register* is an acceptor's CASPaxos state for one slot: the ballot that it has promised, and the round that
//! it has accepted. `cx.own.registers` has the history of the node's registers, by journal position.

use std::collections::BTreeSet;

use kv::core::types::{Epoch, NodeId, Slot};

use crate::invariants::monitors::{
    context::{Checked, Context, require},
    register_format::{Ballot, Page, Register, RegisterBody, Round},
};

/// An accepted round that `node` has copied from another replica in a ring change.
#[derive(PartialEq, Eq, PartialOrd, Ord)]
struct PulledRound {
    node: NodeId,
    slot: Slot,
    round: Round,
}

/// The monitor of all acceptors.
#[derive(Default)]
pub(super) struct Acceptors {
    /// The rounds that each node has received in a transfer. It stores them without a vote, so its promise does not apply.
    pulled: BTreeSet<PulledRound>,
}

impl Acceptors {
    /// Notes the rounds in a page of registers that the node has received.
    pub(super) fn pulled(&mut self, cx: Context<'_>, page: &Page) {
        for (&slot, &(round, _)) in &page.registers {
            self.pulled.insert(PulledRound { node: cx.me, slot, round });
        }
    }

    /// Checks a register's next entry against its last one, which may be from before a restart.
    pub(super) fn check_change(&self, cx: Context<'_>, slot: Slot, new: &Register) -> Checked {
        let old = cx.own.registers.latest(&slot);

        // An empty entry drops the register. That is legal only if a ring since its last promise took the slot away.
        if *new == Register::default() {
            let promised_epoch = old.promised.map_or(Epoch(0), |ballot| ballot.epoch);
            let mut rings = cx.rings_from(promised_epoch);
            let has_lost_slot = rings.any(|ring| !ring.owners(slot).all().contains(&cx.me));
            require!(
                has_lost_slot,
                "register went back",
                "dropped the register of {slot:?}, which it still owns"
            );
            return Ok(());
        }

        let before = (old.promised, old.round());
        let after = (new.promised, new.round());

        // Neither part goes back, and accepting a ballot implies promising it.
        let accepted_ballot = new.round().map(|round| round.ballot);
        let min_promise = old.promised.max(accepted_ballot);
        let is_ascending = new.promised >= min_promise && new.round() >= old.round();
        require!(
            is_ascending,
            "register went back",
            "changed the register of {slot:?} from {before:?} to {after:?}"
        );

        // A new round is a vote unless a transfer brought it. Only a vote must respect the earlier promise.
        let is_pulled = |round| self.pulled.contains(&PulledRound { node: cx.me, slot, round });
        let is_vote =
            new.round() != old.round() && new.round().is_some_and(|round| !is_pulled(round));
        require!(
            !is_vote || accepted_ballot >= old.promised,
            "broken promise",
            "changed the register of {slot:?} from {before:?} to {after:?}"
        );
        Ok(())
    }
}

/// Checks that a message uses a ballot of its own epoch, and that a promise or a vote is durable.
pub(super) fn check_sent(cx: Context<'_>, epoch: Epoch, body: &RegisterBody) -> Checked {
    let durable_states = |slot| cx.own.registers.durable(slot, cx.own.durable);
    match body {
        RegisterBody::Promise { slot, ballot, accepted } => {
            check_epoch(*ballot, epoch)?;
            let is_durable = durable_states(slot)
                .any(|state| state.promised == Some(*ballot) && state.accepted == *accepted);
            require_durable(*ballot, is_durable)
        }
        RegisterBody::Accepted { slot, round } => {
            let ballot = round.ballot;
            check_epoch(ballot, epoch)?;
            let is_durable = durable_states(slot)
                .any(|state| state.promised == Some(ballot) && state.round() == Some(*round));
            require_durable(ballot, is_durable)
        }

        // A proposer's request reports no state, so nothing needs to be durable.
        RegisterBody::Prepare { ballot, .. } => check_epoch(*ballot, epoch),
        RegisterBody::Accept { proposal: (round, _), .. } => check_epoch(round.ballot, epoch),
        _ => Ok(()),
    }
}

fn check_epoch(ballot: Ballot, epoch: Epoch) -> Checked {
    require!(ballot.epoch == epoch, "outdated ballot", "used {ballot:?} at {epoch}");
    Ok(())
}

fn require_durable(ballot: Ballot, is_durable: bool) -> Checked {
    require!(
        is_durable,
        "false vote",
        "sent a promise or a vote for {ballot:?}, which its durable register does not justify"
    );
    Ok(())
}
