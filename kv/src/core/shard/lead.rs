//! The lead of the hybrid clock over a wall clock that has been set back.
//!
//! Versions of different coordinators follow real time only if all have the same lead, and a shard that has missed the
//! clock error has none. So a shard with a lead sends its hybrid time with each exchange of clock probes, and the
//! receivers adopt it. It also journals its high-water mark at each probe, and the [`Correction`] from which a
//! restart computes the rest.

use super::state::Shard;
use crate::core::{
    clock::HybridClock,
    correction::Correction,
    env::{Clock, Env},
    message::Body,
    message::MessageTag,
    time::{Micros, Timestamp},
    types::NodeId,
};

/// The most that a restart adds to the hybrid time. If all clocks were wrongly behind, and are corrected while the nodes are
/// down, that step looks like downtime, and may be years.
const MAX_DOWNTIME: Micros = Micros::from_millis(24 * 3_600_000);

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
    pub(super) fn on_hybrid_time(&mut self, peer: NodeId, time: Timestamp, env: &mut impl Env) {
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

    /// Restores the journal's last correction of the clocks, before the shard starts.
    pub(crate) fn restore_correction(&mut self, correction: Option<Correction>) {
        self.correction = correction;
        self.lacks_downtime = correction.is_some();
    }

    /// Returns the last correction of the clocks, while its lead lasts.
    pub(crate) fn correction(&self) -> Option<Correction> {
        self.correction
    }

    /// Keeps the last correction in step with the lead. A new one restarts anti-entropy, because values may have expired on
    /// some replicas only.
    pub(super) fn check_lead(&mut self, env: &mut impl Env) {
        // A clock that is behind by itself has a lead too, and may even be trusted until it is outvoted. That is no correction.
        let peers = self.peer_count();
        if peers == 0 || self.confirmed_lead(env).is_none() || !self.guard.has_majority(peers) {
            return;
        }
        self.add_downtime(env);

        let now = env.now();
        let lead = self.lead(env);
        let deviation = |known: Correction| Micros(known.lead_at(now).0.abs_diff(lead.0));
        let correction = match self.correction {
            _ if lead == Micros(0) => None,
            Some(known) if deviation(known) <= HybridClock::FLOOR_STEP => Some(known),
            Some(known) if deviation(known) <= self.guard.regression_tolerance() => {
                Some(known.with_lead(now, lead))
            }
            Some(_) | None => {
                probe!(crate::knobs::reach("clocks: a shard gained a lead"));
                self.anti_entropy.reset();
                Some(Correction::new(now, lead))
            }
        };

        // All shards get the peers' hybrid times, so one of them can stand for the node.
        if correction != self.correction && self.config.shard == 0 {
            env.persist(Correction::to_entry(correction));
        }
        self.correction = correction;
    }

    /// Advances the hybrid time by the downtime before this start. Only the wall clock shows it, so the peers' clocks must
    /// have confirmed that one.
    fn add_downtime(&mut self, env: &impl Clock) {
        if !std::mem::take(&mut self.lacks_downtime) {
            return;
        }

        let lead = self.correction.map_or(Micros(0), |known| known.lead_at(env.now()));
        if lead > self.lead(env) {
            probe!(crate::knobs::reach("clocks: a restart kept the lead"));
            let time = env.now().plus(lead).min(self.clock.start().plus(MAX_DOWNTIME));
            self.observe_time(time, env);
        }
    }

    /// Returns the lead, unless the peers' clocks do not confirm the wall clock from which it is measured.
    fn confirmed_lead(&self, env: &impl Clock) -> Option<Micros> {
        let is_confirmed = self.guard.check_offsets(self.peer_count(), env).is_ok();
        is_confirmed.then(|| self.lead(env))
    }
}
