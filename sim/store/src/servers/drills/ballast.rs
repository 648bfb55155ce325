//! The data that fills a cluster. It is spread evenly over the slots, as the capacity rule assumes.

use std::collections::BTreeMap;

use kv::core::{
    quorum::Level,
    ring::{RING_SIZE, Ring, slot_of},
    types::{NodeId, Slot},
};
use sim_engine::Violation;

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

/// The keys that were written.
pub(in crate::servers) struct Ballast {
    keys: Vec<BallastKey>,
}

#[derive(Clone)]
struct BallastKey {
    name: String,
    slot: Slot,
}

/// Returns one key for each of [`BALLAST_KEYS`] equal ranges of slots.
fn spread_keys() -> Vec<BallastKey> {
    let mut by_range = BTreeMap::new();
    for number in 0.. {
        let name = format!("{PROBE_PREFIX}{number:06}");
        let slot = slot_of(name.as_bytes(), RING_SIZE);
        let range = slot.0 / (RING_SIZE / BALLAST_KEYS);

        by_range.entry(range).or_insert(BallastKey { name, slot });
        if by_range.len() == usize::from(BALLAST_KEYS) {
            break;
        }
    }
    by_range.into_values().collect()
}

impl Ballast {
    /// Writes one key to each of many equal ranges of slots.
    pub(in crate::servers) async fn write(run: &Run<'_>, ring: &Ring) -> Result<Self, Violation> {
        // Any member can coordinate the writes.
        let via = ring.states().keys().find_map(|id| run.cluster.node_of(id.0)).unwrap_or(1);
        let ballast = Self::write_until_full(run, via, Level::All).await?;
        if ballast.keys.len() < usize::from(BALLAST_KEYS) {
            return Err(violated(format!("n{via} has no memory for the ballast")));
        }
        Ok(ballast)
    }

    /// Like [`Ballast::write`], but omits the keys for which the cluster has no memory.
    pub(in crate::servers) async fn write_until_full(
        run: &Run<'_>,
        via: u32,
        level: Level,
    ) -> Result<Self, Violation> {
        let mut ballast = Self { keys: Vec::new() };
        let level = level.to_string();
        let value = "b".repeat(VALUE_BYTES);

        for batch in spread_keys().chunks(BATCH) {
            let mut mset = vec!["MSET"];
            mset.extend(batch.iter().flat_map(|key| [key.name.as_str(), &value]));
            let commands = [vec!["CONSISTENCY", "WRITE", &level], mset];

            // The first reply is that to CONSISTENCY.
            let is_stored = expect(async || match &run.replies(via, &commands).await?[1] {
                Reply::Simple(_) => Ok(true),
                Reply::Error(error) if error.starts_with("OOM ") => Ok(false),
                reply => Err(format!("n{via} does not accept the ballast: {reply:?}")),
            })
            .await?;

            if is_stored {
                ballast.keys.extend_from_slice(batch);
            }
        }
        Ok(ballast)
    }

    /// Returns the size of the keys of which a member is an old or a new replica.
    pub(in crate::servers) fn bytes_on(&self, ring: &Ring, member: NodeId) -> u64 {
        let held = self.keys.iter().filter(|key| ring.owners(key.slot).all().contains(&member));
        held.count() as u64 * BALLAST_RECORD_BYTES
    }

    /// Checks through the node `via` that no key is lost. The cluster must be healthy: a read that fails is repeated.
    pub(in crate::servers) async fn read_back(
        &self,
        run: &Run<'_>,
        via: u32,
    ) -> Result<(), Violation> {
        for batch in self.keys.chunks(BATCH) {
            let mut exists = vec!["EXISTS"];
            exists.extend(batch.iter().map(|key| key.name.as_str()));
            let commands = [vec!["CONSISTENCY", "READ", "QUORUM"], exists];

            let found = expect(async || match &run.replies(via, &commands).await?[1] {
                Reply::Integer(found) => Ok(*found),
                reply => Err(format!("n{via} does not read the ballast: {reply:?}")),
            })
            .await?;

            if found as usize != batch.len() {
                let message = format!("lost keys: n{via} finds {found} of {}", batch.len());
                return Err(violated(message));
            }
        }
        Ok(())
    }
}
