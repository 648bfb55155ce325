//! The client's slot map: the nodes of a cluster, and the slots that each one serves.

use std::{
    collections::BTreeSet,
    sync::atomic::{AtomicBool, Ordering},
    time::{Duration, Instant},
};

use crate::{core::types::Slot, resp::codec::reply_parser::Answer};

/// A slot map, as one node reported it.
#[derive(Debug, Default)]
pub struct Nodes {
    /// The client addresses of the nodes.
    all: Vec<String>,
    /// The last slot of each range and the address of its node, in slot order.
    ranges: Vec<(u16, String)>,
    /// The cluster id.
    pub cluster: String,
    /// The time of the report, or `None` before the first one.
    since: Option<Instant>,
    /// A refresh is running.
    is_looking: AtomicBool,
}

impl Nodes {
    /// Parses the reply to `CLUSTER SLOTS`. Returns `None` if it is empty or malformed.
    pub fn told(slots: &Answer) -> Option<Self> {
        let Answer::All(ranges) = slots else { return None };
        let cluster = cluster(ranges.first()?)?;
        let mut ranges: Vec<(u16, String)> = ranges.iter().map(range).collect::<Option<_>>()?;
        ranges.sort_unstable();
        let all: BTreeSet<&String> = ranges.iter().map(|(_, address)| address).collect();
        let all: Vec<String> = all.into_iter().cloned().collect();
        let since = Some(Instant::now()).filter(|_| !all.is_empty());
        since.map(|_| Self { all, ranges, cluster, since, is_looking: AtomicBool::new(false) })
    }

    /// Returns the address of the node that serves a slot.
    pub fn of(&self, slot: Slot) -> Option<&String> {
        let place = self.ranges.partition_point(|(last, _)| *last < slot.0);
        self.ranges.get(place).map(|(_, address)| address)
    }

    /// Returns the addresses of all nodes.
    pub fn all(&self) -> &[String] {
        &self.all
    }

    /// Returns whether the map is older than `age`, or has never been fetched.
    pub fn is_older_than(&self, time: Duration) -> bool {
        self.since.is_none_or(|since| since.elapsed() > time)
    }

    /// Marks a refresh as running. Returns false if one already is.
    pub fn begin_to_look(&self) -> bool {
        !self.is_looking.swap(true, Ordering::AcqRel)
    }

    /// Marks the refresh as finished.
    pub fn has_looked(&self) {
        self.is_looking.store(false, Ordering::Release);
    }
}

/// Extracts the cluster id from a slot range. It is the prefix of the node's id (`server/state/slot_map.rs`).
fn cluster(range: &Answer) -> Option<String> {
    const DIGITS: usize = 16;
    let Answer::All(range) = range else { return None };
    let [_, _, Answer::All(node), ..] = &range[..] else { return None };
    let [_, _, Answer::Bytes(id), ..] = &node[..] else { return None };
    Some(std::str::from_utf8(id).ok()?.get(..DIGITS)?.to_string())
}

/// Extracts the last slot of a range, and the address of its node.
fn range(range: &Answer) -> Option<(u16, String)> {
    let Answer::All(range) = range else { return None };
    let [_, Answer::Number(last), Answer::All(node), ..] = &range[..] else { return None };
    let [Answer::Bytes(host), Answer::Number(port), ..] = &node[..] else { return None };
    let (host, port) = (std::str::from_utf8(host).ok()?, u16::try_from(*port).ok()?);
    let host = if host.contains(':') { format!("[{host}]") } else { host.to_string() };
    Some((u16::try_from(*last).ok()?, format!("{host}:{port}")))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_slot_is_asked_for_where_it_is_held() {
        let range = |first, last, host: &str| {
            let id = Answer::Bytes("00000000000000aa".repeat(2).into());
            let node = vec![Answer::Bytes(host.into()), Answer::Number(7), id];
            Answer::All(vec![Answer::Number(first), Answer::Number(last), Answer::All(node)])
        };
        let ranges = [(10, 10, "b"), (0, 9, "a"), (11, 16_383, "::1")];
        let ranges = ranges.map(|(first, last, host)| range(first, last, host)).to_vec();
        let nodes = Nodes::told(&Answer::All(ranges)).unwrap();
        let of = |slot| nodes.of(Slot(slot)).map(String::as_str);
        let held = [0, 9, 10, 11, 16_383].map(of);
        assert_eq!(held, [Some("a:7"), Some("a:7"), Some("b:7"), Some("[::1]:7"), Some("[::1]:7")]);
        assert_eq!(nodes.all(), ["[::1]:7", "a:7", "b:7"]);
        assert_eq!(nodes.cluster, "00000000000000aa");
        assert!(Nodes::told(&Answer::All(Vec::new())).is_none());
        assert!(Nodes::told(&Answer::Nothing).is_none());
    }

    #[test]
    fn one_at_a_time_asks_again() {
        let nodes = Nodes::default();
        assert!(nodes.begin_to_look() && !nodes.begin_to_look());
        nodes.has_looked();
        assert!(nodes.begin_to_look());
    }
}
