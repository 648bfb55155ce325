//! Clock-skew monitoring. Warns while a member's clock is too far from the others', and logs when it recovers.

use std::{
    collections::BTreeMap,
    sync::Arc,
    time::{Duration, Instant},
};

use tokio::time::sleep;
use tracing::{info, warn};

use crate::{
    core::{
        ring::Ring,
        time::{Micros, Seconds},
        types::NodeId,
    },
    node::Ports as _,
    server::{host::ports::ServerNode, state::Server},
};

const POLL_INTERVAL: Duration = Duration::from_secs(1);
/// Interval between warnings while a clock stays skewed.
const REMINDER_INTERVAL: Duration = Duration::from_secs(60);

/// The offsets of the members' clocks from the median of those that this node has measured, including its own.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct ClockOffsets {
    /// Microseconds ahead of the median. Includes this node only once it has compared its clock with enough peers.
    pub ahead_us: BTreeMap<NodeId, i64>,
    /// The maximum tolerated skew.
    pub max_skew: Micros,
}

impl ClockOffsets {
    /// Formats a member's offset for INFO.
    pub fn format_offset(&self, node: NodeId) -> String {
        self.ahead_us.get(&node).map_or("unknown".into(), ToString::to_string)
    }
}

/// Returns the offsets that a node has measured. Each shard measures separately, so this takes the median over shards.
pub fn measured(node: &ServerNode) -> ClockOffsets {
    let mut found: BTreeMap<NodeId, Vec<i64>> = BTreeMap::new();
    let mut max_skew = Micros(0);
    for shard in 0..node.shards() {
        node.inspect(shard, |shard| {
            let guard = shard.clocks();
            max_skew = guard.max_offset();
            let ours = guard.ahead_us();
            if !guard.offsets().is_empty() && shard.has_measured_clocks() {
                found.entry(node.id()).or_default().push(ours);
                for (peer, ahead) in guard.offsets().iter() {
                    found.entry(peer).or_default().push(ahead.saturating_add(ours));
                }
            }
        });
    }
    let median = |(id, mut all): (NodeId, Vec<i64>)| {
        all.sort_unstable();
        (id, all[all.len() / 2])
    };
    ClockOffsets { ahead_us: found.into_iter().map(median).collect(), max_skew }
}

/// A log line about a member's clock, with its offset in microseconds.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum SkewEvent {
    Skewed(NodeId, i64),
    Recovered(NodeId, i64),
}

/// The skewed clocks, each with the time of its last warning.
#[derive(Debug, Default)]
struct SkewMonitor(BTreeMap<NodeId, Instant>);

impl SkewMonitor {
    fn check(&mut self, now: Instant, ring: &Ring, clocks: &ClockOffsets) -> Vec<SkewEvent> {
        let mut lines = Vec::new();
        self.0.retain(|node, _| ring.members().contains_key(node));
        for (node, ahead_us) in &clocks.ahead_us {
            let skew_us = ahead_us.unsigned_abs();
            match self.0.get(node) {
                None if skew_us > clocks.max_skew.0 => {
                    self.0.insert(*node, now);
                    lines.push(SkewEvent::Skewed(*node, *ahead_us));
                }
                None => {}
                // Hysteresis: a clock that hovers at the limit would flood the log.
                Some(_) if skew_us <= clocks.max_skew.0 / 2 => {
                    self.0.remove(node);
                    lines.push(SkewEvent::Recovered(*node, *ahead_us));
                }
                Some(warned_at)
                    if fires!(
                        REMINDER_INTERVAL,
                        now.duration_since(*warned_at) >= REMINDER_INTERVAL
                    ) =>
                {
                    self.0.insert(*node, now);
                    lines.push(SkewEvent::Skewed(*node, *ahead_us));
                }
                Some(_) => {}
            }
        }
        lines
    }
}

/// Logs when a clock becomes skewed, periodically while it stays so, and when it recovers. Never returns.
pub async fn watch(server: Arc<Server>) {
    let mut watch = SkewMonitor::default();
    let mut was_behind = false;
    loop {
        sleep(POLL_INTERVAL).await;
        fires!(POLL_INTERVAL);
        let ring = server.node.ring();
        let clocks = measured(&server.node);
        if clocks.max_skew.0 > 0 {
            for line in watch.check(Instant::now(), &ring, &clocks) {
                log_event(line, server.node.id(), clocks.max_skew);
            }
            was_behind = warn_if_behind_journal(&server.node, was_behind);
        }
    }
}

/// Warns when the wall clock falls behind the journal, and returns whether it is behind. A node without peers, or whose peers
/// agree with it, accepts writes anyway: this warning is then the only sign.
fn warn_if_behind_journal(node: &ServerNode, was_behind: bool) -> bool {
    // Read under the shard's lock: a stall before it would pass for a lag.
    let lag = |shard| node.inspect(shard, |shard| shard.lag_behind_journal(node.ports().now()));
    let lag = (0..node.shards()).filter_map(lag).max();
    if let Some(lag) = lag.filter(|_| !was_behind) {
        warn!(
            lag = %Seconds(lag.0),
            "wall clock is behind the journal; check the clock, unless it was ahead and has been corrected"
        );
    }
    lag.is_some()
}

fn log_event(line: SkewEvent, me: NodeId, max_skew: Micros) {
    let (SkewEvent::Skewed(node, ahead_us) | SkewEvent::Recovered(node, ahead_us)) = line;
    let skew = Seconds(ahead_us.unsigned_abs());
    let limit = Seconds(max_skew.0);
    let direction = if ahead_us > 0 { "ahead" } else { "behind" };
    match line {
        SkewEvent::Skewed(..) if node == me => {
            warn!(node = %node, %skew, direction, %limit, "local clock is skewed; rejecting writes until corrected");
        }
        SkewEvent::Skewed(..) => {
            warn!(node = %node, %skew, direction, %limit, "peer clock is skewed; it rejects writes until corrected");
        }
        SkewEvent::Recovered(..) => info!(node = %node, %skew, "clock is back in sync"),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::core::ring::RING_SIZE;

    #[test]
    fn skew_is_logged_at_onset_each_minute_and_on_recovery() {
        let addresses: Vec<String> = (1..=3).map(|n| format!("h{n}:1")).collect();
        let ring = Ring::form(&addresses, 3, RING_SIZE).unwrap();
        let mut watch = SkewMonitor::default();
        let start = Instant::now();
        let mut check = |seconds: u64, ahead_us: i64| {
            let ahead_us = BTreeMap::from([(NodeId(1), 0), (NodeId(2), ahead_us)]);
            let clocks = ClockOffsets { ahead_us, max_skew: Micros(500_000) };
            watch.check(start + Duration::from_secs(seconds), &ring, &clocks)
        };
        assert_eq!(check(0, 500_000), []);
        assert_eq!(check(1, -500_001), [SkewEvent::Skewed(NodeId(2), -500_001)]);
        assert_eq!(check(2, -900_000), []);
        assert_eq!(check(60, -900_000), []);
        assert_eq!(check(61, -900_000), [SkewEvent::Skewed(NodeId(2), -900_000)]);
        assert_eq!(check(62, -400_000), [], "just below the limit is not recovered");
        assert_eq!(check(63, 250_000), [SkewEvent::Recovered(NodeId(2), 250_000)]);
        assert_eq!(check(64, 600_000), [SkewEvent::Skewed(NodeId(2), 600_000)]);
    }
}
