//! Detection of dead joiners. A joiner counts toward quorums and blocks every other change, yet holds no data that
//! others lack. It is therefore dropped within seconds, regardless of `evict_after`.

use std::collections::BTreeSet;

use super::{Detector, DetectorEnv, Health, TICKS_PER_PERIOD};
use crate::core::{ring::MemberState, types::NodeId};

/// The number of ticks for which a joiner must be failing. A broken link is retried within one period.
const GRACE_TICKS: u64 = 2 * TICKS_PER_PERIOD;

impl Detector {
    /// Counts one tick against each failing joiner, and reports the dead ones when they change. Ticks are counted in place of
    /// time, so a pause of this node counts against no joiner.
    pub(super) fn report_dead_joiners(&mut self, env: &mut impl DetectorEnv) {
        let states = self.ring.states().iter();
        let responsive =
            states.clone().filter(|(id, state)| state.is_old() && !self.silent.contains(id));
        // Without a majority, this node may be the one that is cut off.
        let has_majority = 2 * responsive.clone().count() > self.ring.old_members();
        // Members take turns, so that two seldom propose at the same time.
        let rank = responsive.filter(|(id, _)| *id < self.config.node).count() as u64;
        let failing = states.filter(|(id, state)| {
            has_majority && *state == MemberState::Joining && self.is_failing(*id)
        });
        let ticks = |id| self.failing_joiners.get(&id).map_or(0, |ticks| ticks + 1);
        self.failing_joiners = failing.map(|(id, _)| (id, ticks(id))).collect();
        let dead = self
            .failing_joiners
            .iter()
            .filter(|(_, ticks)| fires!(GRACE_TICKS, **ticks >= GRACE_TICKS + rank));
        let dead: BTreeSet<NodeId> = dead.map(|(id, _)| *id).collect();
        if dead != self.dead_joiners {
            self.dead_joiners.clone_from(&dead);
            env.dead_joiners(dead);
        }
    }

    /// Returns whether a member appears down. If its link is down too, as when its process exits, a suspicion is
    /// enough.
    fn is_failing(&self, node: NodeId) -> bool {
        match self.liveness(node) {
            Health::Alive => false,
            Health::Suspect | Health::Unknown => self.cut.contains(&node),
            Health::Down => true,
        }
    }
}
