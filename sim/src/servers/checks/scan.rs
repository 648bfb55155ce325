//! P18 scan-completeness for full servers: checks SCAN at each node once the cluster has converged.

use std::{
    collections::{BTreeMap, BTreeSet},
    ops::Range,
    sync::Arc,
};

use harness::Violation;
use kv::{
    core::{
        quorum::Level,
        ring::{RING_SIZE, slot_of},
    },
    resp::command::scan::Cursor,
};
use madsim::time::sleep;

use crate::{
    properties::Property,
    scenario::Action,
    servers::{
        FINAL_WRITE_KEY, POLL_INTERVAL, PROBE_PREFIX, Run,
        client::{Connection, reply_parser::Reply},
        coverage::Sometimes,
        oracle,
        recorder::Recorder,
    },
};

/// The number of attempts within which a healthy node must complete a scan.
const MAX_ATTEMPTS: u32 = 50;
/// The number of requests that a connection may have in flight, all of which one SCAN may use.
const MAX_SCAN_REQUESTS: usize = 512;

/// The keys that SCAN returned at one node for a range of slots.
struct Listing {
    node: u32,
    slots: Range<u16>,
    keys: BTreeSet<String>,
}

impl Listing {
    /// Checks P18, given the values that QUORUM reads returned before and after the scan. Values with an expiry time
    /// are exempt, because each node judges expiry by its own clock.
    fn check(
        &self,
        before: &BTreeMap<String, String>,
        after: &BTreeMap<String, String>,
        expiring: &BTreeSet<(&str, &str)>,
    ) -> Result<(), Violation> {
        let violation = |what: &str, key: &str| {
            Err(Violation::new(Property::P18, format!("wrong scan: n{} {what}", self.node))
                .about(key))
        };
        for (key, value) in after {
            let is_scanned = self.slots.contains(&slot_of(key.as_str(), RING_SIZE).0);
            if is_scanned && !expiring.contains(&(key, value)) && !self.keys.contains(key) {
                return violation("omitted a key that exists", key);
            }
        }
        for key in
            self.keys.iter().filter(|key| !oracle::owns(key) && !key.starts_with(PROBE_PREFIX))
        {
            if !before.contains_key(key) && !expiring.iter().any(|(other, _)| other == key) {
                return violation("returned a key that does not exist", key);
            }
        }
        Ok(())
    }
}

impl Run<'_> {
    /// Scans some slots at each node, which must return exactly the keys that have a value.
    pub(crate) async fn check_scans(&self) -> Result<(), Violation> {
        let mut keys = self.keys();
        keys.push(FINAL_WRITE_KEY.into());
        let with_deadline =
            self.scenario.operations.iter().filter_map(|operation| match &operation.action {
                Action::PutFor(key, value, ..) => Some((key.as_str(), value.as_str())),
                _ => None,
            });
        let with_deadline: BTreeSet<(&str, &str)> = with_deadline.collect();
        'nodes: for node in self.cluster.nodes() {
            let live = async || {
                let values = self.get(node, &keys, Level::Quorum).await?;
                let live = keys.iter().zip(values).filter_map(|(key, value)| Some((key, value?)));
                Some(live.map(|(key, value)| (key.clone(), value)).collect::<BTreeMap<_, _>>())
            };
            let mut tries = 0;
            let (before, (slots, listed), after) = loop {
                // Alternate the start: on a slow network, a scan from an absent key may time out before it finds the
                // next one.
                let first = if tries % 2 == 0 { &*keys[0] } else { FINAL_WRITE_KEY };
                // The order matters: values may expire meanwhile, but none is added.
                let before = live().await;
                let listed = self.scan(node, first).await;
                let after = live().await;
                if let (Some(before), Some(listed), Some(after)) = (before, listed, after) {
                    break (before, listed, after);
                }
                // A leaving node may have exited since the last attempt.
                if self.cluster.server(node).is_none() {
                    continue 'nodes;
                }
                tries += 1;
                // SCAN requests several slots at a time, which a node with a lower limit may rightly reject.
                if self.scenario.cluster.config.max_in_flight < MAX_SCAN_REQUESTS {
                    return Ok(());
                }
                if tries == MAX_ATTEMPTS {
                    return Err(Violation::new(
                        "liveness",
                        format!("SCAN keeps failing at n{node}"),
                    ));
                }
                sleep(POLL_INTERVAL).await;
            };
            Listing { node, slots, keys: listed }.check(&before, &after, &with_deadline)?;
            self.recorder.sometimes(Sometimes::Listed);
        }
        Ok(())
    }

    /// Scans at a node, starting at a key's slot. Returns the slots covered and their keys.
    async fn scan(&self, node: u32, key: &str) -> Option<(Range<u16>, BTreeSet<String>)> {
        let scratch = Arc::new(Recorder::new(false));
        let mut connection =
            Connection::open(self.cluster.server(node)?, &scratch, self.timeout).await?;
        let slot = slot_of(key, RING_SIZE);
        let cursor = Cursor { slot, from: 0 }.number().to_string();
        let reply = connection.request(&["SCAN", &cursor, "COUNT", "1"]).await;
        if let Some(violation) = scratch.take().violation {
            self.recorder.violated(violation);
        }
        let Reply::Array(reply) = reply? else {
            return None;
        };
        let [Reply::Bulk(next), Reply::Array(keys)] = &reply[..] else { return None };
        let keys = keys.iter().map(|key| match key {
            Reply::Bulk(key) => Some(key.clone()),
            _ => None,
        });
        let end_slot = match next.parse::<u64>().ok()? {
            0 => RING_SIZE,
            next => u16::try_from(next >> 32).ok()?,
        };
        Some((slot.0..end_slot, keys.collect::<Option<_>>()?))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn scan_that_omits_or_invents_a_key_violates_p18() {
        let violated = |stored: &[&str], listed: &[&str]| {
            let stored = stored.iter().map(|key| (key.to_string(), "v".to_string())).collect();
            let keys = listed.iter().map(ToString::to_string).collect();
            let listing = Listing { node: 1, slots: 0..RING_SIZE, keys };
            let checked = listing.check(&stored, &stored, &[("expiring", "v")].into());
            checked.err().map(|violation| (violation.property, violation.key))
        };
        assert_eq!(violated(&["a"], &["a"]), None);
        assert_eq!(violated(&["a", "b"], &["a"]), Some(("P18", Some("b".into()))));
        assert_eq!(violated(&["a"], &["a", "c"]), Some(("P18", Some("c".into()))));
        assert_eq!(violated(&["expiring"], &[]), None);
        assert_eq!(violated(&[], &["expiring"]), None);
    }
}
