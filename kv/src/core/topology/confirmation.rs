//! Ring confirmation after a pause. The node coordinates no requests until a majority confirms that its ring is
//! current.

use std::collections::BTreeSet;

use super::state::{Confirmation, Topology};
use crate::core::{
    env::{Counter, TopologyEnv, TopologyTimer},
    message::TopologyBody,
    types::NodeId,
};

impl Topology {
    /// Starts a confirmation after a pause.
    pub(super) fn paused(&mut self, era: u64, env: &mut impl TopologyEnv) {
        self.confirmation = Some(Confirmation { era, confirmed_by: BTreeSet::new() });
        self.restart_confirmation(env);
    }

    /// Restarts a confirmation in progress, because confirmations of another ring do not count.
    pub(super) fn restart_confirmation(&mut self, env: &mut impl TopologyEnv) {
        if let Some(confirmation) = &mut self.confirmation {
            confirmation.confirmed_by = BTreeSet::from([self.config.node]);
            self.request_confirmations(env);
        }
    }

    /// Completes the confirmation if a majority has responded, and otherwise queries the remaining members. A member
    /// that knows a newer ring sends it. A node that is no longer a member queries no one, and so never coordinates
    /// again.
    pub(super) fn request_confirmations(&mut self, env: &mut impl TopologyEnv) {
        let Some(confirmation) = &self.confirmation else { return };
        if !self.is_member() {
            return;
        }

        // Each of these members has reported since the pause that it knows no newer ring.
        let era = confirmation.era;
        let epoch = self.ring.epoch();
        if self.ring.is_majority(&confirmation.confirmed_by) {
            self.confirmation = None;
            env.note(Counter::RingConfirmed);
            env.confirmed(era, epoch);
            return;
        }

        let silent =
            self.ring.members().keys().filter(|node| !confirmation.confirmed_by.contains(node));
        for node in silent {
            self.send(*node, TopologyBody::IsNewest { era }, env);
        }

        if !self.confirm_armed {
            self.confirm_armed = true;
            env.set_timer(TopologyTimer::Confirm, self.config.fetch_every);
        }
    }

    /// Handles a member's confirmation, at this node's epoch, that it knows no newer ring.
    pub(super) fn on_confirmation(&mut self, from: NodeId, era: u64, env: &mut impl TopologyEnv) {
        let Some(confirmation) =
            self.confirmation.as_mut().filter(|confirmation| confirmation.era == era)
        else {
            return;
        };

        confirmation.confirmed_by.insert(from);
        if self.ring.is_majority(&confirmation.confirmed_by) {
            self.request_confirmations(env);
        }
    }
}
