//! The lead of the hybrid clock over a wall clock that has been set back.
//!
//! Versions of different coordinators follow real time only if all have the same lead, and a shard that has missed the
//! clock error has none. So a shard with a lead sends its hybrid time with each exchange of clock probes, and the
//! receivers adopt it. It also journals its high-water mark at each probe, so that a restart loses only its downtime.

use super::state::Shard;
use crate::core::{
    compat::MessageTag,
    env::{Clock, Env},
    message::Body,
    time::{Micros, Timestamp},
    types::NodeId,
};

impl Shard {
    /// Returns the lead of this shard's hybrid clock over the wall clock.
    #[inline]
    pub(crate) fn lead(&self, env: &impl Clock) -> Micros {
        self.clock.lead(env)
    }

    /// Takes note of a time that has passed.
    pub(crate) fn observe_time(&mut self, time: Timestamp, env: &impl Clock) {
        self.clock.observe_time(time, env);
    }

    /// Sends the hybrid time to a peer, if this shard has a lead.
    pub(super) fn send_hybrid_time(&self, peer: NodeId, env: &mut impl Env) {
        if self.lead(env) > Micros(0) {
            self.send(peer, Body::tagged(MessageTag::HybridTime, &self.clock.time(env)), env);
        }
    }

    /// Adopts a member's hybrid time, if that is the later one.
    pub(super) fn on_hybrid_time(&mut self, peer: NodeId, time: Timestamp, env: &impl Clock) {
        if self.ring.has(peer) {
            self.observe_time(time, env);
            self.check_lead(env);
        }
    }

    /// Moves the high-water mark along with the hybrid time, if this shard has a lead.
    pub(super) fn journal_lead(&mut self, env: &mut impl Env) {
        self.check_lead(env);

        // A restart sets the clock a step ahead. If only this node's wall clock is behind, marks would add those steps up.
        if self.confirmed_lead(env) > Some(Micros(0)) {
            self.clock.observe(self.clock.time(env), env);
        }
    }

    /// Restarts anti-entropy if the lead shows that the clocks have been set. Values may then have expired on some
    /// replicas only.
    pub(super) fn check_lead(&mut self, env: &impl Clock) {
        let Some(lead) = self.confirmed_lead(env) else { return };

        let change = Micros(lead.0.abs_diff(self.anti_entropy.lead.0));
        if lead > Micros(0) && change > self.guard.regression_tolerance() {
            probe!(crate::knobs::reach("clocks: a shard gained a lead"));
            self.anti_entropy.reset();
        }
        self.anti_entropy.lead = lead;
    }

    /// Returns the lead, unless the peers' clocks do not confirm the wall clock from which it is measured.
    fn confirmed_lead(&self, env: &impl Clock) -> Option<Micros> {
        let is_confirmed = self.guard.check_offsets(self.peer_count(), env).is_ok();
        is_confirmed.then(|| self.lead(env))
    }
}
