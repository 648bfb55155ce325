//! Detection of slow members, which should not propose.
//!
//! Each member measures what a round of votes costs it: a round trip to its nearer peers, and an fsync. It compares
//! that with the others' figures, and reports itself as slow. One member thus decides for all coordinators, whose own
//! observations would differ and make proposers duel. Only a member that does not answer is suspected by each of its
//! peers.
//!
//! A member measures only while it runs, so one that stalls often, but each time for less than
//! three probes, can go undetected. If only one link is slow, its two ends can still disagree.

use std::collections::{BTreeMap, BTreeSet, VecDeque};

use serde::{Deserialize, Serialize};

use crate::core::{time::Micros, types::NodeId};

/// The interval between rounds of probes grows with the number of peers, within these limits.
const PROBE_INTERVAL_PER_PEER: Micros = Micros::from_millis(25);
const MIN_PROBE_INTERVAL: Micros = Micros::from_millis(200);
const MAX_PROBE_INTERVAL: Micros = Micros::from_millis(1_000);
/// A member's latency is the median of this many rounds, so that one long fsync moves no proposer.
const LATENCY_SAMPLES: usize = 5;
/// A member is slow above twice the others' latency plus this margin, and stays slow above three quarters of that.
const LATENCY_MARGIN: Micros = Micros::from_millis(2);
/// An fsync of this length makes a member slow, whatever the others report.
const STALLED_FSYNC: Micros = Micros::from_millis(500);
/// A member that leaves this many consecutive probes unanswered is slow.
const MAX_UNANSWERED_PROBES: u32 = 3;
/// A member counts as slow for this long after the last evidence.
const SUSPICION_LIFETIME: Micros = Micros::from_millis(3_000);

/// A message between the monitors of two members.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) enum LatencyMessage {
    /// Requests a report. `sent` is the sender's uptime.
    Probe { sent: Micros },
    /// Answers a probe.
    Report { sent: Micros, latency: Option<Micros>, is_slow: bool },
}

/// A member's measurements. They only advise: safety does not depend on who proposes.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash)]
pub(super) struct LatencyMonitor {
    peers: BTreeMap<NodeId, Peer>,
    /// This member's latency in the last rounds.
    samples: VecDeque<Micros>,
    /// The uptimes of the next round, and at which this member ceases to be slow.
    next_round: Micros,
    slow_until: Micros,
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash)]
struct Peer {
    round_trip: Option<Micros>,
    /// The contents of its last report.
    latency: Option<Micros>,
    is_slow: bool,
    /// The probes since that report, and the uptime of the first.
    unanswered: u32,
    unanswered_since: Micros,
    suspected_until: Micros,
}

impl LatencyMonitor {
    /// Returns whether the next round is due.
    pub(super) fn is_due(&self, now: Micros) -> bool {
        now >= self.next_round
    }

    /// Evaluates the last round, and begins the next: the caller must send the returned probe to `peers`. `fsync` is
    /// the current latency of this member's disk.
    pub(super) fn begin_round(
        &mut self,
        peers: &[NodeId],
        fsync: Micros,
        now: Micros,
    ) -> LatencyMessage {
        self.peers.retain(|id, _| peers.contains(id));
        self.assess(fsync, now);
        fires!(MIN_PROBE_INTERVAL);

        // A probe counts as unanswered from the moment it is sent. A report resets the count.
        for id in peers {
            let peer = self.peers.entry(*id).or_default();
            if peer.suspected_until != Micros(0) && peer.suspected_until <= now {
                fires!(SUSPICION_LIFETIME);
            }
            if peer.unanswered == 0 {
                peer.unanswered_since = now;
            } else if peer.unanswered >= MAX_UNANSWERED_PROBES {
                peer.suspected_until = Micros(now.0 + SUSPICION_LIFETIME.0);
            }
            peer.unanswered = peer.unanswered.saturating_add(1);
        }

        let interval = Micros(PROBE_INTERVAL_PER_PEER.0 * peers.len() as u64);
        self.next_round = Micros(now.0 + interval.clamp(MIN_PROBE_INTERVAL, MAX_PROBE_INTERVAL).0);
        LatencyMessage::Probe { sent: now }
    }

    /// Takes a sample of this member's latency, and compares it with the others'.
    fn assess(&mut self, fsync: Micros, now: Micros) {
        // An unanswered probe counts with the time that it has waited so far, if that exceeds the last round trip.
        let round_trip = |peer: &Peer| {
            let waited = Micros(now.0.saturating_sub(peer.unanswered_since.0));
            peer.round_trip.max((peer.unanswered > 0).then_some(waited))
        };
        let Some(round_trip) = median(self.peers.values().filter_map(round_trip)) else { return };
        if self.samples.len() == LATENCY_SAMPLES {
            self.samples.pop_front();
        }
        self.samples.push_back(Micros(round_trip.0 + fsync.0));

        let responsive = self.peers.values().filter(|peer| peer.suspected_until <= now);
        let (Some(own), Some(others)) =
            (self.latency(), median(responsive.filter_map(|peer| peer.latency)))
        else {
            return;
        };

        // The lower threshold for a member that is already slow keeps it from flapping.
        let limit = others.0.saturating_mul(2).saturating_add(LATENCY_MARGIN.0);
        let limit = if now < self.slow_until { limit / 4 * 3 } else { limit };
        if own.0 > limit {
            self.slow_until = Micros(now.0 + SUSPICION_LIFETIME.0);
        }
    }

    fn latency(&self) -> Option<Micros> {
        median(self.samples.iter().copied()).filter(|_| self.samples.len() > LATENCY_SAMPLES / 2)
    }

    /// Handles a peer's message. Returns the reply to a probe.
    pub(super) fn on_message(
        &mut self,
        from: NodeId,
        message: LatencyMessage,
        fsync: Micros,
        now: Micros,
    ) -> Option<LatencyMessage> {
        match message {
            LatencyMessage::Probe { sent } => {
                let is_slow =
                    now < self.slow_until || fires!(STALLED_FSYNC, fsync >= STALLED_FSYNC);
                Some(LatencyMessage::Report { sent, latency: self.latency(), is_slow })
            }
            LatencyMessage::Report { sent, latency, is_slow } => {
                let round_trip = Some(Micros(now.0.checked_sub(sent.0)?));
                let peer = self.peers.get_mut(&from)?;
                *peer = Peer { round_trip, latency, is_slow, unanswered: 0, ..*peer };
                None
            }
        }
    }

    /// Returns whether a peer has left its last probes unanswered.
    pub(super) fn is_unresponsive(&self, peer: NodeId) -> bool {
        self.peers.get(&peer).is_some_and(|peer| peer.unanswered > MAX_UNANSWERED_PROBES)
    }

    /// Returns the members that seem slow. `me` is this one.
    pub(super) fn slow_members(&self, me: NodeId, now: Micros) -> BTreeSet<NodeId> {
        let slow = self.peers.iter().filter(|(_, peer)| peer.is_slow || now < peer.suspected_until);
        slow.map(|(id, _)| *id).chain((now < self.slow_until).then_some(me)).collect()
    }
}

/// Returns the lower median, which a slow minority does not raise.
fn median(values: impl Iterator<Item = Micros>) -> Option<Micros> {
    let mut values = Vec::from_iter(values);
    values.sort_unstable();
    values.get(values.len().checked_sub(1)? / 2).copied()
}

#[cfg(test)]
mod tests {
    use super::*;

    const MEMBERS: [NodeId; 3] = [NodeId(1), NodeId(2), NodeId(3)];
    const ROUND_TRIP_MS: u64 = 2;

    #[derive(Default)]
    struct Cluster {
        monitors: [LatencyMonitor; 3],
        now: Micros,
    }

    impl Cluster {
        /// Runs rounds in which n3 has this fsync time and extra round trip, or does not answer. Returns whether each
        /// member then takes n3, and no other, for slow.
        fn run(&mut self, rounds: usize, fsync_ms: u64, delay_ms: Option<u64>) -> [bool; 3] {
            let fsync = |at: usize| Micros::from_millis(if at == 2 { fsync_ms } else { 1 });
            for from in (0..rounds).flat_map(|_| 0..3) {
                self.now.0 += MIN_PROBE_INTERVAL.0 / 3;
                let peers = Vec::from_iter(MEMBERS.into_iter().filter(|id| *id != MEMBERS[from]));
                let probe = self.monitors[from].begin_round(&peers, fsync(from), self.now);
                for to in (0..3).filter(|to| *to != from) {
                    let delay_ms = if from == 2 || to == 2 { delay_ms } else { Some(0) };
                    let Some(delay_ms) = delay_ms else { continue };
                    let report =
                        self.monitors[to].on_message(MEMBERS[from], probe, fsync(to), self.now);
                    let at = Micros(self.now.0 + (ROUND_TRIP_MS + delay_ms) * 1_000);
                    self.monitors[from].on_message(MEMBERS[to], report.unwrap(), fsync(from), at);
                }
            }

            [0, 1, 2].map(|at| {
                self.monitors[at].slow_members(MEMBERS[at], self.now) == [MEMBERS[2]].into()
            })
        }
    }

    #[test]
    fn messages_keep_their_bytes() {
        let sent = Micros(300);
        let latency = Some(Micros(5));
        let bytes = |message: LatencyMessage| postcard::to_stdvec(&message).unwrap();
        assert_eq!(bytes(LatencyMessage::Probe { sent }), [0, 172, 2]);
        let report = LatencyMessage::Report { sent, latency, is_slow: true };
        assert_eq!(bytes(report), [1, 172, 2, 1, 5, 1]);
    }

    #[test]
    fn slow_member_is_named_by_all_whatever_the_cause() {
        for (fsync_ms, delay_ms) in [(20, 0), (1, 20)] {
            let mut cluster = Cluster::default();
            assert_eq!(cluster.run(10, 1, Some(0)), [false; 3]);
            assert_eq!(cluster.run(5, fsync_ms, Some(delay_ms)), [true; 3]);
        }

        assert_eq!(Cluster::default().run(5, 1, None)[..2], [true; 2]);
    }

    #[test]
    fn slow_member_needs_more_than_a_spike_and_recovers_with_hysteresis() {
        let mut cluster = Cluster::default();
        cluster.run(10, 1, Some(0));

        assert_eq!(cluster.run(2, 100, Some(0)), [false; 3]);
        cluster.run(5, 1, Some(0));

        // Between the two thresholds, a member keeps its state.
        assert_eq!(cluster.run(30, 5, Some(0)), [false; 3]);

        cluster.run(5, 20, Some(0));
        assert_eq!(cluster.run(30, 5, Some(0)), [true; 3]);

        assert_eq!(cluster.run(10, 1, Some(0)), [true; 3]);
        assert_eq!(cluster.run(10, 1, Some(0)), [false; 3]);
    }
}
