//! Clock probes, which measure the peers' clock offsets and the round-trip time.

use super::state::Shard;
use crate::core::{
    clock::ClockGuard,
    env::{Clock, Env},
    message::ShardBody,
    ring::MemberState,
    time::{ClockError, Micros, Timestamp},
    types::NodeId,
};

impl Shard {
    /// Returns the number of other members, excluding joining ones, which may not be running yet.
    pub(super) fn peer_count(&self) -> usize {
        let own = self.ring.states().get(self.config.node);
        self.ring.old_members() - usize::from(own.is_some_and(|state| state.is_old()))
    }

    /// Returns the clock guard, which holds the measured offsets of the peers' clocks.
    pub fn clocks(&self) -> &ClockGuard {
        &self.guard
    }

    /// Checks that this node's clock is trusted for writes.
    pub(crate) fn check_clock(&self, env: &impl Clock) -> Result<(), ClockError> {
        self.guard.check_write(self.peer_count(), &self.clock, env)
    }

    /// Checks that this node's clock is trusted to set an expiry time, or to discard a value because that time has passed.
    #[inline]
    pub(crate) fn check_clock_for_expiry(&self, env: &impl Clock) -> Result<(), ClockError> {
        self.guard.check_expiry(self.peer_count(), &self.clock, env)
    }

    /// Returns false for a joining node whose clock the members do not confirm. It would get a vote, and enough such nodes
    /// would outvote the cluster.
    pub(super) fn may_become_established(&self, env: &impl Clock) -> bool {
        if !self.is_joining() {
            return true;
        }

        let checked = self.guard.check_offsets(self.peer_count(), env);
        if matches!(checked, Err(ClockError::Off { .. })) {
            probe!(crate::knobs::reach("clocks: a join waited for a correct clock"));
        }
        checked.is_ok()
    }

    fn is_joining(&self) -> bool {
        self.ring.states().get(self.config.node) == Some(MemberState::Joining)
    }

    /// Returns whether enough peer clocks have been measured to check this node's clock.
    pub fn has_measured_clocks(&self) -> bool {
        self.guard.has_measured(self.peer_count())
    }

    /// Returns how far a wall clock that reads `now` is behind this shard's journal, if that is more than a correct
    /// clock can be.
    #[cfg(feature = "server")]
    pub(crate) fn lag_behind_journal(&self, now: Timestamp) -> Option<Micros> {
        Some(self.clock.ahead_of(now)).filter(|lag| *lag > self.guard.regression_tolerance())
    }

    /// Returns the delay until the next probe. Writes are rejected while too few clocks are measured, so probes are
    /// then more frequent. They slow down after a few attempts, since those peers are unlikely to respond soon.
    pub(super) fn next_probe_delay(&mut self) -> Micros {
        self.fast_probes = if self.has_measured_clocks() {
            0
        } else {
            (self.fast_probes + 1).min(Self::MAX_FAST_PROBES + 1)
        };
        let divisor = match self.fast_probes {
            0 => return self.config.probe_every,
            1..=Self::MAX_FAST_PROBES => 20,
            _ => 4,
        };
        Micros((self.config.probe_every.0 / divisor).max(1_000))
    }

    /// The number of consecutive probes at the fastest rate.
    const MAX_FAST_PROBES: u8 = 4;

    /// Returns whether this shard should probe. Probe replies reach all shards of a node, so shard 0 always probes, and
    /// the others only while they have too few measurements.
    pub(super) fn should_probe(&self) -> bool {
        self.config.shard == 0 || !self.has_measured_clocks()
    }

    /// Probes the clocks of the next few peers. While its own is in doubt, the first shard probes all of them: a majority of a
    /// large ring would otherwise take many rounds.
    pub(super) fn probe(&mut self, env: &mut impl Env) {
        const PEERS_PER_PROBE: usize = 6;
        let me = self.config.node;
        let others: Vec<NodeId> = self.ring.states().keys().filter(|node| *node != me).collect();

        let is_in_doubt = self.guard.check_offsets(self.peer_count(), env).is_err();
        let probes_all = is_in_doubt && self.config.shard == 0;
        let count = if probes_all { others.len() } else { knob!(PEERS_PER_PROBE) };
        for turn in 0..count.min(others.len()) {
            let peer = others[(self.probe_round + turn) % others.len()];
            self.send(peer, self.probe_at(env.uptime()), env);
        }
        self.probe_round = self.probe_round.wrapping_add(knob!(PEERS_PER_PROBE));
    }

    /// Builds a probe that is sent at the given monotonic time.
    pub fn probe_at(&self, uptime: Micros) -> ShardBody {
        let sent = Micros(uptime.0.wrapping_add(self.origin()));
        ShardBody::Probe { shard: self.config.shard, sent }
    }

    /// Returns this incarnation's offset for probe times. The monotonic clock restarts at zero, so without the offset a
    /// late reply to an earlier incarnation would look like a fast one. Consecutive offsets are nearly nine years
    /// apart.
    fn origin(&self) -> u64 {
        u64::from(self.incarnation.0.saturating_sub(1)) << 48 | self.nonce
    }

    pub(super) fn on_probe_reply(
        &mut self,
        peer: NodeId,
        sent: Micros,
        now: Timestamp,
        env: &mut impl Env,
    ) {
        let sent = Micros(sent.0.wrapping_sub(self.origin()));
        // Ignore replies to probes from before a restart, and replies from non-members.
        let Some(round_trip) = env.uptime().0.checked_sub(sent.0) else { return };
        if !self.ring.has(peer) {
            return;
        }
        self.guard.measured(peer, sent, now, env);
        self.guard.drop_stale_measurements(self.peer_count(), env.uptime());
        self.guard.find_regressions(self.peer_count(), &self.clock, env);
        self.check_lead(env);
        self.send_hybrid_time(peer, env);
        if self.is_joining() {
            self.report_if_synced(env);
        }

        let round_trip = round_trip.max(1);
        self.round_trips.retain(|peer| self.ring.has(peer) && !self.silent.contains(&peer));
        self.round_trips.record(&self.ring, peer, round_trip);
        // A peer that is transferring much data replies late regardless of its distance, so the estimate rises slowly.
        self.round_trip = match self.round_trip {
            0 => round_trip,
            known if round_trip < known => round_trip,
            known => (7 * known + round_trip.min(2 * known)) / 8,
        };
    }
}
