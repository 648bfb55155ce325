//! Ring changes: a node pulls the registers of the slots that it gains, and drops those of the slots that it has lost.
//!
//! An old replica that answers a pull is at the joint ring, so it accepts no further round of an earlier epoch. A round
//! of the joint ring itself is on a majority of the new replicas anyway.

use std::collections::BTreeMap;

use super::{
    env::RegisterEnv,
    message::{Proposal, RegisterBody},
    state::{MAX_PAGE_REGISTERS, Registers, max_message_bytes},
};
use crate::core::{
    env::Counter,
    types::{NodeId, Slot},
};

impl Registers {
    /// Starts the transfers that the current ring requires.
    pub(super) fn begin_transfers(&mut self, env: &mut impl RegisterEnv) {
        // A slot is lost only once a ring without this replica is decided, so its register is not needed any more.
        let lost = self.registers.keys().copied().filter(|slot| !self.owns(*slot));
        for slot in Vec::from_iter(lost) {
            self.remove_register(slot);
            env.persist_register(slot, None);
        }

        // Pull from every old replica of the gained slots. The pull ends as soon as enough of them have sent
        // everything.
        let me = self.config.node;
        let gained = self.ring.owner_sets().filter(|owners| owners.pulls(me));
        let sources = gained.flat_map(|owners| owners.members(owners.old()));
        let pulls: BTreeMap<_, _> =
            sources.filter(|id| *id != me).map(|id| (id, Slot(0))).collect();
        self.pulls = self.ring.is_joint().then_some(pulls);

        // A node that gains nothing reports at once.
        self.report_if_pulled(env);
        self.request_pages(env);
    }

    /// Requests the next page from each old replica that has more.
    pub(super) fn request_pages(&self, env: &mut impl RegisterEnv) {
        for (source, from) in self.pulls.iter().flatten() {
            self.send(*source, RegisterBody::Pull(*from), env);
        }
    }

    /// Sends a page of the accepted rounds of the slots that `puller` gains. Promises stay behind, because a ballot is
    /// valid only at its epoch.
    pub(super) fn on_pull(&self, puller: NodeId, from: Slot, env: &mut impl RegisterEnv) {
        let mut registers = Vec::new();
        let mut bytes = 0;
        let mut next = None;
        for (examined, (slot, register)) in self.registers.starting_at(from).enumerate() {
            if examined >= knob!(MAX_PAGE_REGISTERS) || bytes >= max_message_bytes() {
                next = Some(*slot);
                break;
            }

            if let Some(proposal) = &register.accepted
                && self.ring.owners(*slot).pulls(puller)
            {
                let (_, contents) = proposal;
                bytes += contents.bytes();
                registers.push((*slot, proposal.clone()));
            }
        }

        self.send(puller, RegisterBody::Pulled { from, registers, next }, env);
    }

    /// Merges a page of registers. The higher round wins.
    pub(super) fn on_pulled(
        &mut self,
        source: NodeId,
        from: Slot,
        next: Option<Slot>,
        pulled: Vec<(Slot, Proposal)>,
        env: &mut impl RegisterEnv,
    ) {
        // Only the page that was requested last counts, so that a duplicate cannot move the cursor back.
        let Some(pulls) = self.pulls.as_mut().filter(|pulls| pulls.get(&source) == Some(&from))
        else {
            return;
        };
        match next {
            Some(next) => pulls.insert(source, next),
            None => pulls.remove(&source),
        };

        // As with promises, the highest round among enough old replicas includes every chosen one.
        env.count_register_event(Counter::RegisterPulled, pulled.len());
        for (slot, proposal) in pulled {
            if self.owns(slot) {
                let mut register = self.registers.get(&slot).cloned().unwrap_or_default();
                let (round, _) = &proposal;
                register.promised = register.promised.max(Some(round.ballot));
                register.accepted = register.accepted.max(Some(proposal));
                self.store(slot, register, env);
            }
        }

        match next {
            Some(next) => self.send(source, RegisterBody::Pull(next), env),
            None => self.report_if_pulled(env),
        }
    }

    /// Ends the pull once, for each gained slot, the old replicas that have answered intersect every majority of them.
    fn report_if_pulled(&mut self, env: &mut impl RegisterEnv) {
        let Some(pulls) = &self.pulls else { return };
        let mut gained = self.ring.owner_sets().filter(|owners| owners.pulls(self.config.node));
        let is_pulled = gained.all(|owners| {
            let answered = owners.members(owners.old()).filter(|id| !pulls.contains_key(id));
            answered.count() >= owners.pull_quorum()
        });
        drop(gained);

        if is_pulled {
            self.pulls = None;
            env.registers_synced(self.ring.epoch());
        }
    }
}
