//! Progress reports. A member reports that it has completed its part of a change, and a departed node polls the members
//! until it may exit.

use super::state::{Joint, Role, Topology};
use crate::core::{
    env::{TopologyEnv, TopologyTimer},
    message::TopologyBody,
    types::{Epoch, NodeId},
};

/// The number of members that each report goes to.
const REPORT_FANOUT: usize = 3;

impl Topology {
    pub(super) fn shard_synced(&mut self, shard: u16, epoch: Epoch, env: &mut impl TopologyEnv) {
        let Role::Joint(joint) = &mut self.role else { return };
        if epoch != self.ring.epoch() {
            return;
        }

        joint.shards_done.insert(shard);
        let is_reporter = joint.reporters.contains(&self.config.node);
        // The register machine reports like one more shard.
        let machines =
            usize::from(self.config.shards) + usize::from(self.ring.has_conditional_writes());
        let is_done = joint.shards_done.len() == machines;

        // The member reports once all its machines are done. The timer repeats the report until the ring changes.
        if is_done && is_reporter && joint.reports.is_none() {
            joint.reports = Some(0);
            joint.synced.insert(self.config.node);
            self.report(env);
        }
    }

    /// Reports to the next few members that this node has completed its transfers, so that one of them proposes the
    /// final ring. A non-member requests their rings instead, until a majority has the ring that omits it.
    pub(super) fn report(&mut self, env: &mut impl TopologyEnv) {
        if self.is_released() {
            return;
        }

        let (reports, body) = match &mut self.role {
            Role::Joint(Joint { reports: Some(reports), .. }) => (reports, TopologyBody::Synced),
            Role::NonMember(out) => (&mut out.reports, TopologyBody::RingRequest),
            Role::Joint(Joint { reports: None, .. }) | Role::Stable => return,
        };

        // Successive reports go to different members, so that one of them is up.
        let first = *reports * knob!(REPORT_FANOUT);
        *reports = reports.wrapping_add(1);
        let me = self.config.node;
        let all: Vec<NodeId> = self.ring.members().keys().copied().collect();
        for turn in 0..knob!(REPORT_FANOUT).min(all.len()) {
            let to = all[(first + turn) % all.len()];
            if to != me {
                self.send(to, body.clone(), env);
            }
        }

        if !self.report_armed {
            self.report_armed = true;
            env.set_timer(TopologyTimer::Report, self.config.report_every);
        }
    }
}
