//! A shard's look at the clocks of its peers.

use super::state::Shard;
use crate::core::{
    clock::ClockGuard,
    env::Env,
    message::ShardBody,
    time::{ClockDoubt, Micros, Timestamp},
    types::NodeId,
};

impl Shard {
    /// How many other members there are. One that is still joining may not be there yet.
    pub(super) fn peers(&self) -> usize {
        let own = self.ring.states().get(self.config.node);
        self.ring.old_members() - usize::from(own.is_some_and(|state| state.is_old()))
    }

    /// What was measured of the peers' clocks.
    pub fn clocks(&self) -> &ClockGuard {
        &self.guard
    }

    /// Checks that this node's clock is trusted for writes.
    pub(crate) fn check_clock(&self, env: &impl Env) -> Result<(), ClockDoubt> {
        self.guard.judge(self.peers(), &self.clock, env)
    }

    /// Whether enough of the peers' clocks were measured to judge this node's.
    pub fn has_measured_clocks(&self) -> bool {
        self.guard.has_measured(self.peers())
    }

    /// How far a wall clock that shows `now` is behind this shard's journal, if a correct one cannot be that far behind.
    #[cfg(feature = "server")]
    pub(crate) fn lag_behind_journal(&self, now: Timestamp) -> Option<Micros> {
        Some(self.clock.lead(now)).filter(|lag| *lag > self.guard.regression_tolerance())
    }

    /// How soon the clocks are asked again. While too few are measured no write is coordinated: that should not last a
    /// period. But peers that did not answer a few times most likely will not answer soon.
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

    /// How often the clocks are asked in haste.
    const HASTY: u8 = 4;

    /// Whether it is for this shard to ask: what peers answer one shard, all of its node hear. So the first one asks,
    /// and another one only while it knows too little.
    pub(super) fn is_to_probe(&self) -> bool {
        self.config.shard == 0 || !self.has_measured_clocks()
    }

    /// Asks the next few peers for the time.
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

    /// What asks a peer for the time, at this time of the monotonic clock.
    pub fn probe_at(&self, uptime: Micros) -> ShardBody {
        let sent = Micros(uptime.0.wrapping_add(self.origin()));
        ShardBody::Probe { shard: self.config.shard, sent }
    }

    /// From where this incarnation counts the times of its probes. The monotonic clock begins at zero with each start, so a
    /// late answer to an earlier incarnation would pass for a quick one. Their origins are nearly nine years apart.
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
        // An answer to what was asked before a restart says nothing, nor does one that is no member any more.
        let Some(round_trip) = env.uptime().0.checked_sub(sent.0) else { return };
        if !self.ring.has(peer) {
            return;
        }
        self.guard.measured(peer, sent, now, env);
        self.guard.forget_old(self.peers(), env.uptime());
        self.guard.find_regressions(self.peers(), &self.clock, env);
        let round_trip = round_trip.max(1);
        // A peer that moves much data answers late, which says nothing of how far away it is: a longer time counts little.
        self.round_trip = match self.round_trip {
            0 => round_trip,
            known if round_trip < known => round_trip,
            known => (7 * known + round_trip.min(2 * known)) / 8,
        };
    }
}
