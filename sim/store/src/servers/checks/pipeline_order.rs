//! P15 pipeline-order: a connection's commands on one key take effect in the order sent, even if all are in flight at
//! once. The other half of P15, the order of the replies, is checked by the client as they arrive.
//!
//! Only QUORUM and above are checked, where every later request sees an acknowledged write.

use std::collections::BTreeMap;

use kv::core::{quorum::Level, record::Version};
use sim_engine::{Outcome, Violation};

use crate::{
    properties::catalog::Guarantee,
    servers::client::P15,
    system::{Answer, Done},
};

/// A connection's latest acknowledged write of a key.
struct LastWrite {
    /// Its history index.
    index: usize,
    version: Version,
}

/// Checks each connection's operations against its earlier writes. `connections` has the connection of each operation.
pub fn check(history: &[Done], connections: &[u32]) -> Result<(), Violation> {
    let mut last_writes: BTreeMap<(u32, &str), LastWrite> = BTreeMap::new();

    for (index, (op, connection)) in history.iter().zip(connections).enumerate() {
        if matches!(op.action.level(), Level::One | Level::Session) {
            continue;
        }

        let key = op.action.key();
        let checks = if op.outcome.answer().is_some() { 1 } else { 0 };
        Guarantee::PipelineOrder.count_checks(checks);

        match &op.outcome {
            Outcome::Ok(Answer::Written(version)) => {
                let latest = LastWrite { index, version: *version };
                if let Some(previous) = last_writes.insert((*connection, key), latest)
                    && previous.version >= *version
                {
                    let write = previous.index;
                    let message = format!(
                        "reordered writes: op {index} was sent after op {write} on the same connection, but its version is not newer"
                    );
                    return Err(Violation::new(P15, message).shown_by(key, &[write, index]));
                }
            }
            Outcome::Ok(Answer::Found(found)) => {
                let Some(previous) = last_writes.get(&(*connection, key)) else { continue };

                // A missing record compares as older than every version.
                let found = found.as_ref().map(|record| record.version);
                if found < Some(previous.version) {
                    let write = previous.index;
                    let message = format!(
                        "stale read: op {index} was sent after op {write} on the same connection, but missed its write"
                    );
                    return Err(Violation::new(P15, message).shown_by(key, &[write, index]));
                }
            }
            Outcome::Ok(Answer::Listed(_)) | Outcome::Failed(_) | Outcome::Unknown(_) => {}
        }
    }
    Ok(())
}
