//! Clock probes, which measure the peers' clock offsets and the round-trip time.

use super::state::Shard;
use crate::core::{
    clock::ClockGuard,
    env::Env,
    message::ShardBody,
    time::{ClockDoubt, Micros, Timestamp},
    types::NodeId,
};

impl Shard {
    /// Returns the number of other members, excluding joining ones, which may not be running yet.
    pub(super) fn peers(&self) -> usize {
        let own = self.ring.states().get(self.config.node);
        self.ring.old_members() - usize::from(own.is_some_and(|state| state.is_old()))
    }

    /// Returns the clock guard, which holds the measured offsets of the peers' clocks.
    pub fn clocks(&self) -> &ClockGuard {
        &self.guard
    }

    /// Checks that this node's clock is trusted for writes.
    pub(crate) fn check_clock(&self, env: &impl Env) -> Result<(), ClockDoubt> {
        self.guard.judge(self.peers(), &self.clock, env)
    }

    /// Returns whether enough peer clocks have been measured to check this node's clock.
    pub fn has_measured_clocks(&self) -> bool {
        self.guard.has_measured(self.peers())
    }

    /// Returns how far a wall clock that reads `now` is behind this shard's journal, if that is more than a correct
    /// clock can be.
    #[cfg(feature = "server")]
    pub(crate) fn lag_behind_journal(&self, now: Timestamp) -> Option<Micros> {
        Some(self.clock.lead(now)).filter(|lag| *lag > self.guard.regression_tolerance())
    }

    /// Returns the delay until the next probe. Writes are rejected while too few clocks are measured, so probes are
    /// then more frequent. They slow down after a few attempts, since those peers are unlikely to respond soon.
    pub(super) fn probe_after(&mut self) -> Micros {
        self.hasty = match self.has_measured_clocks() {
            true => 0,
            false => (self.hasty + 1).min(Self::HASTY + 1),
        };
        let part = match self.hasty {
            0 => return self.config.probe_every,
            1..=Self::HASTY => 20,
            _ => 4,
        };
        Micros((self.config.probe_every.0 / part).max(1_000))
    }

    /// The number of consecutive probes at the fastest rate.
    const HASTY: u8 = 4;

    /// Returns whether this shard should probe. Probe replies reach all shards of a node, so shard 0 always probes, and
    /// the others only while they have too few measurements.
    pub(super) fn is_to_probe(&self) -> bool {
        self.config.shard == 0 || !self.has_measured_clocks()
    }

    /// Probes the clocks of the next few peers.
    pub(super) fn probe(&mut self, env: &mut impl Env) {
        const AT_ONCE: usize = 6;
        let me = self.config.node;
        let peers: Vec<NodeId> = self.ring.states().keys().filter(|node| *node != me).collect();
        for turn in 0..AT_ONCE.min(peers.len()) {
            let peer = peers[(self.probe_round + turn) % peers.len()];
            self.send(peer, self.probe_at(env.uptime()), env);
        }
        self.probe_round = self.probe_round.wrapping_add(AT_ONCE);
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

    pub(super) fn probed(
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
        self.guard.forget_old(self.peers(), env.uptime());
        self.guard.find_regressions(self.peers(), &self.clock, env);
        let round_trip = round_trip.max(1);
        // A peer that is transferring much data replies late regardless of its distance, so the estimate rises slowly.
        self.round_trip = match self.round_trip {
            0 => round_trip,
            known if round_trip < known => round_trip,
            known => (7 * known + round_trip.min(2 * known)) / 8,
        };
    }
}
