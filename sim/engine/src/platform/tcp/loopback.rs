//! The loopback interface, which carries the segments of a node's streams to itself: in order, without loss, and in a short
//! time. The streams between a program's own sockets bypass it, and take no time.

use std::{collections::VecDeque, ops::RangeInclusive, time::Duration};

use super::packet::Segment;
use crate::{platform::limits::count_traffic, util::random::Random};

/// The latency, in microseconds.
const LATENCY_US: RangeInclusive<u64> = 10..=100;

/// Counts a segment within a node against the limit on traffic, which otherwise sees only the event log.
pub(super) fn count_segment(segment: &Segment) {
    if let Some((_, bytes)) = segment.body.data() {
        count_traffic(bytes.len());
    }
}

pub struct Loopback {
    seed: u64,
    /// The generator, from its first use on.
    random: Option<Box<Random>>,
    /// The segments in flight, each with the uptime at which it arrives unless an earlier one holds it up.
    in_flight: VecDeque<(Duration, Segment)>,
}

impl Loopback {
    pub fn new(seed: u64) -> Self {
        Self { seed, random: None, in_flight: VecDeque::new() }
    }

    pub fn send(&mut self, now: Duration, segment: Segment) {
        count_segment(&segment);

        let random =
            self.random.get_or_insert_with(|| Box::new(Random::new(self.seed, "loopback")));
        let latency = Duration::from_micros(random.random_range(LATENCY_US));
        self.in_flight.push_back((now + latency, segment));
    }

    /// Removes the next segment, if it has arrived.
    pub fn receive(&mut self, now: Duration) -> Option<Segment> {
        self.in_flight.pop_front_if(|(arrival, _)| *arrival <= now).map(|(_, segment)| segment)
    }

    pub fn next_arrival(&self) -> Option<Duration> {
        self.in_flight.front().map(|(arrival, _)| *arrival)
    }
}
