//! P15 pipeline-order: a connection's commands on one key take effect in the order sent, even if all are in flight at
//! once. The other half of P15, the order of the replies, is checked by the client as they arrive.
//!
//! Only QUORUM and above are checked, where every later request sees an acknowledged write.

use std::collections::BTreeMap;

use harness::{Outcome, Violation};
use kv::core::{quorum::Level, record::Version};

use crate::{
    properties::catalog::Guarantee,
    servers::client::P15,
    system::{Answer, Done},
};

/// Checks each connection's operations against its earlier writes. `connections` has the connection of each operation.
pub fn check(history: &[Done], connections: &[u32]) -> Result<(), Violation> {
    let mut written: BTreeMap<(u32, &str), (usize, Version)> = BTreeMap::new();
    for (index, (op, connection)) in history.iter().zip(connections).enumerate() {
        if matches!(op.action.level(), Level::One | Level::Session) {
            continue;
        }
        let key = op.action.key();
        Guarantee::PipelineOrder.count_checks(usize::from(op.outcome.answer().is_some()));
        match &op.outcome {
            Outcome::Ok(Answer::Written(version)) => {
                let before = written.insert((*connection, key), (index, *version));
                if let Some((write, _)) = before.filter(|(_, before)| before >= version) {
                    let message = format!(
                        "reordered writes: op {index} was sent after op {write} on the same connection, but its version is not newer"
                    );
                    return Err(Violation::new(P15, message).shown_by(key, &[write, index]));
                }
            }
            Outcome::Ok(Answer::Found(found)) => {
                let Some((write, version)) = written.get(&(*connection, key)) else { continue };
                let found = found.as_ref().map(|record| record.version);
                if found < Some(*version) {
                    let message = format!(
                        "stale read: op {index} was sent after op {write} on the same connection, but missed its write"
                    );
                    return Err(Violation::new(P15, message).shown_by(key, &[*write, index]));
                }
            }
            Outcome::Ok(Answer::Listed(_)) | Outcome::Failed(_) | Outcome::Unknown(_) => {}
        }
    }
    Ok(())
}
