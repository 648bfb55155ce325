//! P18 scan-completeness for full servers: checks SCAN at each node once the cluster has converged.

use std::{
    collections::{BTreeMap, BTreeSet},
    ops::Range,
};

use kv::{
    core::{
        env::Failure,
        quorum::Level,
        ring::{RING_SIZE, slot_of},
        types::Slot,
    },
    resp::command::scan::Cursor,
};
use madsim::time::sleep;
use sim_engine::Violation;

use crate::{
    properties::Property,
    scenario::Action,
    servers::{
        AMPLE_IN_FLIGHT, FINAL_WRITE_KEY, POLL_INTERVAL, PROBE_PREFIX, Run,
        client::{Connection, reply_parser::Reply},
        coverage::{Exemption, Sometimes},
        oracle,
    },
};

/// The number of attempts within which a healthy node must complete a scan.
const MAX_ATTEMPTS: u32 = 50;

/// The value of each key that has one.
type LiveValues = BTreeMap<String, String>;
/// The key and the value of each write with a TTL.
type ExpiringWrites<'a> = BTreeSet<(&'a str, &'a str)>;

/// The keys that SCAN returned at one node for a range of slots.
struct Listing {
    node: u32,
    slots: Range<u16>,
    keys: BTreeSet<String>,
}

impl Listing {
    /// Reads a node's reply to a SCAN that started at the slot `first`.
    fn parse(node: u32, first: u16, reply: &Reply) -> Option<Self> {
        let Reply::Array(parts) = reply else { return None };
        let [Reply::Bulk(next), Reply::Array(items)] = &parts[..] else { return None };

        let mut keys = BTreeSet::new();
        for item in items {
            let Reply::Bulk(key) = item else { return None };
            keys.insert(key.clone());
        }

        // A cursor has its slot in the high half. Zero ends the scan.
        let end = match next.parse::<u64>().ok()? {
            0 => RING_SIZE,
            next => u16::try_from(next >> 32).ok()?,
        };
        Some(Self { node, slots: first..end, keys })
    }

    /// Checks P18, given the values that QUORUM reads returned before and after the scan. Values with an expiry time
    /// are exempt, because each node decides expiry by its own clock.
    fn check(
        &self,
        before: &LiveValues,
        after: &LiveValues,
        expiring: &ExpiringWrites<'_>,
    ) -> Result<(), Violation> {
        let violation = |what: &str, key: &str| {
            Err(Violation::new(Property::P18, format!("wrong scan: n{} {what}", self.node))
                .about(key))
        };

        // A key that still exists after the scan must be listed.
        for (key, value) in after {
            let is_scanned = self.slots.contains(&slot_of(key.as_str(), RING_SIZE).0);
            if is_scanned && !expiring.contains(&(key, value)) && !self.keys.contains(key) {
                return violation("omitted a key that exists", key);
            }
        }

        // A listed key must have existed before the scan. The keys of the oracle and of probes were not read.
        let is_checked = |key: &&String| !oracle::owns(key) && !key.starts_with(PROBE_PREFIX);
        for key in self.keys.iter().filter(is_checked) {
            let may_expire = expiring.iter().any(|(other, _)| other == key);
            if !before.contains_key(key) && !may_expire {
                return violation("returned a key that does not exist", key);
            }
        }
        Ok(())
    }
}

/// Returns whether a node has rightly rejected a SCAN, which requests several slots at once, for its low request limit.
fn is_over_request_limit(reply: Option<&Reply>, max_in_flight: usize) -> bool {
    let busy = Reply::Error(Failure::Busy.to_string());
    max_in_flight < AMPLE_IN_FLIGHT && reply == Some(&busy)
}

impl Run<'_> {
    /// Scans some slots at each node, which must return exactly the keys that have a value.
    pub(crate) async fn check_scans(&self) -> Result<(), Violation> {
        let mut keys = self.keys();
        keys.push(FINAL_WRITE_KEY.into());

        let mut expiring = BTreeSet::new();
        for operation in &self.scenario.operations {
            if let Action::PutFor(key, value, ..) = &operation.action {
                expiring.insert((key.as_str(), value.as_str()));
            }
        }

        for node in self.cluster.nodes() {
            self.check_scan(node, &keys, &expiring).await?;
        }
        Ok(())
    }

    /// Checks one node. Only its exit or its request limit excuses it from completing a scan.
    async fn check_scan(
        &self,
        node: u32,
        keys: &[String],
        expiring: &ExpiringWrites<'_>,
    ) -> Result<(), Violation> {
        let max_in_flight = self.scenario.cluster.config.max_in_flight;

        for attempt in 0..MAX_ATTEMPTS {
            // Alternate the start: on a slow network, a scan from an absent key may time out before it finds the
            // next one.
            let first = if attempt % 2 == 0 { &*keys[0] } else { FINAL_WRITE_KEY };
            let slot = slot_of(first, RING_SIZE);

            // The order matters: values may expire meanwhile, but none is added.
            let before = self.live_values(node, keys).await;
            let reply = self.scan(node, slot).await;
            let after = self.live_values(node, keys).await;

            let listing = reply.as_ref().and_then(|reply| Listing::parse(node, slot.0, reply));
            if let (Some(before), Some(listing), Some(after)) = (before, listing, after) {
                listing.check(&before, &after, expiring)?;
                self.recorder.sometimes(Sometimes::Listed);
                return Ok(());
            }

            // A leaving node may have exited since the last attempt.
            if !self.cluster.nodes().contains(&node) {
                self.recorder.exempt(Exemption::NodeLeft);
                return Ok(());
            }
            if is_over_request_limit(reply.as_ref(), max_in_flight) {
                self.recorder.exempt(Exemption::ScanOverRequestLimit);
                return Ok(());
            }
            sleep(POLL_INTERVAL).await;
        }
        Err(Violation::new("liveness", format!("SCAN keeps failing at n{node}")))
    }

    /// Reads keys at QUORUM, and returns those that have a value.
    async fn live_values(&self, node: u32, keys: &[String]) -> Option<LiveValues> {
        let values = self.get(node, keys, Level::Quorum).await?;
        let live = keys.iter().zip(values).filter_map(|(key, value)| Some((key.clone(), value?)));
        Some(live.collect())
    }

    /// Sends a node a SCAN that starts at a slot, and returns the reply if one arrives.
    async fn scan(&self, node: u32, slot: Slot) -> Option<Reply> {
        let scratch = self.recorder.scratch();
        let mut connection =
            Connection::open(self.cluster.server(node)?, &scratch, self.timeout).await?;

        let cursor = Cursor { slot, from: 0 }.number().to_string();
        connection.request(&["SCAN", &cursor, "COUNT", "1"]).await
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn request_limit_excuses_only_busy_and_only_if_it_is_low() {
        let busy = Reply::Error(Failure::Busy.to_string());
        assert!(is_over_request_limit(Some(&busy), 1));
        assert!(!is_over_request_limit(Some(&busy), AMPLE_IN_FLIGHT));
        assert!(!is_over_request_limit(None, 1));

        for reply in [
            Reply::Error(Failure::Timeout.to_string()),
            Reply::Error("BUSY the data directory is lost".into()),
            Reply::Array(Vec::new()),
        ] {
            assert!(!is_over_request_limit(Some(&reply), 1), "{reply:?}");
            assert!(Listing::parse(1, 0, &reply).is_none(), "{reply:?}");
        }
    }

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
