//! A connection sees its own writes: of commands on one key, each comes after those that were sent before it, though all
//! of them are under way at a time. That is half of P15; the other half is the order of the answers, which a client sees
//! at once.
//!
//! It is judged at QUORUM and above, where what was acknowledged is seen by whoever asks next.

use std::collections::BTreeMap;

use harness::{history::Outcome, violation::Violation};
use kv::core::{quorum::Level, record::Version};

use crate::{
    servers::client::P15,
    system::{Answer, Done},
};

/// Looks at what each connection read after its own writes. `connections` has the one of each operation.
pub fn check(history: &[Done], connections: &[u32]) -> Result<(), Violation> {
    let mut written: BTreeMap<(u32, &str), (usize, Version)> = BTreeMap::new();
    for (place, (done, connection)) in history.iter().zip(connections).enumerate() {
        if matches!(done.action.level(), Level::One | Level::Session) {
            continue;
        }
        let key = done.action.key();
        match &done.outcome {
            Outcome::Ok(Answer::Written(version)) => {
                let before = written.insert((*connection, key), (place, *version));
                if let Some((write, _)) = before.filter(|(_, before)| before >= version) {
                    let what = format!(
                        "op {place} wrote, and op {write} counts as later, which was sent before it on the same connection"
                    );
                    return Err(Violation::new(P15, what).shown_by(key, &[write, place]));
                }
            }
            Outcome::Ok(Answer::Found(found)) => {
                let Some((write, version)) = written.get(&(*connection, key)) else { continue };
                let found = found.as_ref().map(|record| record.version);
                if found < Some(*version) {
                    let what = format!(
                        "op {place} found less than op {write} had written, which was sent before it on the same connection"
                    );
                    return Err(Violation::new(P15, what).shown_by(key, &[*write, place]));
                }
            }
            Outcome::Ok(Answer::Listed(_)) | Outcome::Failed(_) | Outcome::Unknown(_) => {}
        }
    }
    Ok(())
}
