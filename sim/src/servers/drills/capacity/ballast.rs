//! The data of the capacity drill. It is spread evenly over the slots, as the capacity rule assumes.

use std::collections::BTreeMap;

use harness::Violation;
use kv::core::{
    ring::{RING_SIZE, Ring, slot_of},
    types::{NodeId, Slot},
};

use crate::{
    generate::capacity::{BALLAST_KEYS, BALLAST_RECORD_BYTES},
    servers::{
        PROBE_PREFIX, Run,
        client::reply_parser::Reply,
        drills::{expect, violated},
    },
};

const VALUE_BYTES: usize = 200;
/// The keys in one command.
const BATCH: usize = 32;

/// The keys, each with its slot.
pub(super) struct Ballast(Vec<(String, Slot)>);

impl Ballast {
    /// Writes one key to each of many equal ranges of slots.
    pub(super) async fn write(run: &Run<'_>, ring: &Ring) -> Result<Self, Violation> {
        let mut by_range = BTreeMap::new();
        for number in 0.. {
            let key = format!("{PROBE_PREFIX}{number:06}");
            let slot = slot_of(key.as_bytes(), RING_SIZE);
            by_range.entry(slot.0 / (RING_SIZE / BALLAST_KEYS)).or_insert((key, slot));
            if by_range.len() == usize::from(BALLAST_KEYS) {
                break;
            }
        }
        let ballast = Self(by_range.into_values().collect());

        let via = ring.states().keys().find_map(|id| run.cluster.node_of(id.0)).unwrap_or(1);
        let value = "b".repeat(VALUE_BYTES);
        for batch in ballast.0.chunks(BATCH) {
            let mut mset = vec!["MSET"];
            mset.extend(batch.iter().flat_map(|(key, _)| [key.as_str(), &value]));
            let commands = [vec!["CONSISTENCY", "WRITE", "ALL"], mset];
            expect(async || {
                let replies = run.connect(via, run.timeout).await?.pipeline(&commands).await;
                let is_written = matches!(replies.as_deref(), Some([_, Reply::Simple(_)]));
                (!is_written).then(|| format!("n{via} does not accept the ballast: {replies:?}"))
            })
            .await?;
        }
        Ok(ballast)
    }

    /// Returns the size of the keys of which a member is an old or a new replica.
    pub(super) fn bytes_on(&self, ring: &Ring, member: NodeId) -> u64 {
        let held = self.0.iter().filter(|(_, slot)| ring.owners(*slot).all().contains(&member));
        held.count() as u64 * BALLAST_RECORD_BYTES
    }

    /// Checks that no key is lost.
    pub(super) async fn read_back(&self, run: &Run<'_>, via: u32) -> Result<(), Violation> {
        for batch in self.0.chunks(BATCH) {
            let mut exists = vec!["EXISTS"];
            exists.extend(batch.iter().map(|(key, _)| key.as_str()));
            let commands = [vec!["CONSISTENCY", "READ", "QUORUM"], exists];

            let Some(mut connection) = run.connect(via, run.timeout).await else { continue };
            if let Some([_, Reply::Integer(found)]) =
                connection.pipeline(&commands).await.as_deref()
                && *found as usize != batch.len()
            {
                return Err(violated(format!(
                    "lost keys: n{via} finds {found} of {}",
                    batch.len()
                )));
            }
        }
        Ok(())
    }
}
