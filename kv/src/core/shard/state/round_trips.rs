//! Round-trip times to each peer, and from them the distance of each zone.
//!
//! A peer that answers late may be distant, and then a hedge only costs traffic, or slow, and then a hedge helps. The
//! nearest member of its zone distinguishes the two cases.

use crate::core::{node_map::NodeMap, ring::Ring, types::NodeId};

/// The number of samples that are kept of each peer. Their minimum ignores a short burst of traffic.
const SAMPLES: usize = 3;
/// Round trips are rounded down to this many microseconds, so that reads spread over zones that are about equally near.
const DISTANCE_UNIT: u64 = 2_000;

/// The latest round-trip times, in microseconds.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash)]
pub(crate) struct RoundTrips {
    samples: NodeMap<[u64; SAMPLES]>,
    /// For each member of a ring with zones, the shortest round trip to its zone.
    to_zone: NodeMap<u64>,
}

impl RoundTrips {
    /// Records a round trip to a peer.
    pub(crate) fn record(&mut self, ring: &Ring, peer: NodeId, micros: u64) {
        if !ring.has_zones() {
            return;
        }

        let mut samples = self.samples.get(peer).unwrap_or([micros; SAMPLES]);
        samples.rotate_right(1);
        samples[0] = micros;
        self.samples.insert(peer, samples);

        let zone = || ring.states().keys().filter(|other| !ring.crosses_zones(peer, *other));
        let measured = zone().filter_map(|member| self.samples.get(member)).flatten();
        let shortest = measured.min().unwrap_or(micros);
        for member in zone() {
            self.to_zone.insert(member, shortest);
        }
    }

    /// Drops the samples of peers that have left or are unresponsive, which would never be replaced.
    pub(crate) fn retain(&mut self, is_current: impl Fn(NodeId) -> bool) {
        self.samples.retain(|peer, _| is_current(peer));
        self.to_zone.retain(|peer, _| is_current(peer));
    }

    /// Returns the distance of a peer's zone, or zero if it is not measured.
    #[inline]
    pub(crate) fn distance(&self, peer: NodeId) -> u8 {
        self.to_zone
            .get(peer)
            .map_or(0, |micros| (micros / DISTANCE_UNIT).try_into().unwrap_or(u8::MAX))
    }

    /// Returns the round trip to the farthest zone of these peers, or zero if none is measured.
    #[inline]
    pub(crate) fn to_farthest(&self, peers: impl Iterator<Item = NodeId>) -> u64 {
        if self.to_zone.is_empty() {
            return 0;
        }
        peers.filter_map(|peer| self.to_zone.get(peer)).max().unwrap_or(0)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::core::ring::capacity::tests::zoned;

    #[test]
    fn zone_is_as_distant_as_its_nearest_member_over_the_last_samples() {
        let ring = zoned("aabb");
        let mut round_trips = RoundTrips::default();
        let to =
            |round_trips: &RoundTrips, peer| round_trips.to_farthest([NodeId(peer)].into_iter());

        for (peer, micros) in [(2, 100), (3, 20_000), (4, 90_000)] {
            round_trips.record(&ring, NodeId(peer), micros);
        }
        assert_eq!([2, 3, 4].map(|peer| to(&round_trips, peer)), [100, 20_000, 20_000]);

        for expected in [20_000, 20_000, 50_000] {
            round_trips.record(&ring, NodeId(3), 50_000);
            assert_eq!(to(&round_trips, 4), expected);
        }
    }
}
