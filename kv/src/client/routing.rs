//! The client's slot map: the nodes of a cluster, and the slots that each one serves.

use std::{
    collections::BTreeSet,
    time::{Duration, Instant},
};

use crate::{core::types::Slot, resp::codec::reply_parser::RespValue};

/// A slot map, as one node reported it.
#[derive(Debug, Default)]
pub struct SlotMap {
    /// The client addresses of the nodes.
    all: Vec<String>,
    /// The last slot of each range and the address of its node, in slot order.
    ranges: Vec<(u16, String)>,
    /// The cluster id.
    pub cluster: String,
    /// The time of the report, or `None` before the first one.
    fetched_at: Option<Instant>,
}

impl SlotMap {
    /// Parses the reply to `CLUSTER SLOTS`. Returns `None` if it is empty or malformed.
    pub fn parse(slots: &RespValue) -> Option<Self> {
        let RespValue::All(ranges) = slots else { return None };
        let cluster = cluster(ranges.first()?)?;
        let mut ranges: Vec<(u16, String)> = ranges.iter().map(range).collect::<Option<_>>()?;
        ranges.sort_unstable();
        let all: BTreeSet<&String> = ranges.iter().map(|(_, address)| address).collect();
        let all: Vec<String> = all.into_iter().cloned().collect();
        let fetched_at = Some(Instant::now()).filter(|_| !all.is_empty());
        fetched_at.map(|_| Self { all, ranges, cluster, fetched_at })
    }

    /// Returns the address of the node that serves a slot.
    pub fn node_for(&self, slot: Slot) -> Option<&String> {
        let index = self.ranges.partition_point(|(last, _)| *last < slot.0);
        self.ranges.get(index).map(|(_, address)| address)
    }

    /// Returns the addresses of all nodes.
    pub fn all(&self) -> &[String] {
        &self.all
    }

    /// Returns whether the map is older than `age`, or has never been fetched.
    pub fn is_older_than(&self, age: Duration) -> bool {
        self.fetched_at.is_none_or(|fetched_at| fetched_at.elapsed() > age)
    }
}

/// Extracts the cluster id from a slot range. It is the prefix of the node's id (`server/state/slot_map.rs`).
fn cluster(range: &RespValue) -> Option<String> {
    const DIGITS: usize = 16;
    let RespValue::All(range) = range else { return None };
    let [_, _, RespValue::All(node), ..] = &range[..] else { return None };
    let [_, _, RespValue::Bytes(id), ..] = &node[..] else { return None };
    Some(std::str::from_utf8(id).ok()?.get(..DIGITS)?.to_string())
}

/// Extracts the last slot of a range, and the address of its node.
fn range(range: &RespValue) -> Option<(u16, String)> {
    let RespValue::All(range) = range else { return None };
    let [_, RespValue::Number(last), RespValue::All(node), ..] = &range[..] else { return None };
    let [RespValue::Bytes(host), RespValue::Number(port), ..] = &node[..] else { return None };
    let host = std::str::from_utf8(host).ok()?;
    let port = u16::try_from(*port).ok()?;
    let host = if host.contains(':') { format!("[{host}]") } else { host.to_string() };
    Some((u16::try_from(*last).ok()?, format!("{host}:{port}")))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_slot_routes_to_its_node() {
        let range = |first, last, host: &str| {
            let id = RespValue::Bytes("00000000000000aa".repeat(2).into());
            let node = vec![RespValue::Bytes(host.into()), RespValue::Number(7), id];
            RespValue::All(vec![
                RespValue::Number(first),
                RespValue::Number(last),
                RespValue::All(node),
            ])
        };
        let ranges = [(10, 10, "b"), (0, 9, "a"), (11, 16_383, "::1")];
        let ranges = ranges.map(|(first, last, host)| range(first, last, host)).to_vec();
        let nodes = SlotMap::parse(&RespValue::All(ranges)).unwrap();
        let node_for = |slot| nodes.node_for(Slot(slot)).map(String::as_str);
        let owners = [0, 9, 10, 11, 16_383].map(node_for);
        assert_eq!(
            owners,
            [Some("a:7"), Some("a:7"), Some("b:7"), Some("[::1]:7"), Some("[::1]:7")]
        );
        assert_eq!(nodes.all(), ["[::1]:7", "a:7", "b:7"]);
        assert_eq!(nodes.cluster, "00000000000000aa");
        assert!(SlotMap::parse(&RespValue::All(Vec::new())).is_none());
        assert!(SlotMap::parse(&RespValue::Nothing).is_none());
    }
}
