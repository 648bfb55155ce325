//! P6 write-order: if a quorum write of a key starts after another was acknowledged, it gets the higher version,
//! whichever nodes coordinate them and whatever their clocks read.
//!
//! Writes at ONE and SESSION are exempt, because they wait for no majority. So is an indeterminate write: its client
//! learns no version, and it may have two. An acknowledged write that was reissued is checked with its last version,
//! which is the one in its reply.

use sim_engine::{Violation, low_level::order::overtaken};

use crate::{
    properties::{
        Property,
        catalog::Guarantee,
        observations::{Begun, is_quorum, writes},
    },
    system::history::History,
    text::versions::format_version,
};

/// Checks all writes at QUORUM and above.
pub fn check(history: &History) -> Result<(), Violation> {
    for (key, indices) in history.by_key() {
        let acknowledged = writes(history, indices, is_quorum);
        Guarantee::WriteOrder.count_checks(acknowledged.len());

        let mut started = Vec::new();
        for &(_, version, index) in &acknowledged {
            let at = history[index].invoked;
            started.push(Begun { at, version: Some(version), place: index, is_write: true });
        }

        if let Some((write, earlier_write)) = overtaken(acknowledged, started) {
            let (_, newest, before) = earlier_write;
            let later = format_version(write.version);
            let index = write.place;
            let newest = format_version(newest);
            let message = format!(
                "lost update: op {before} completed with {newest}; op {index} started later and wrote {later}, which is not newer"
            );
            return Err(Violation::new(Property::P6, message).shown_by(key, &[before, index]));
        }
    }
    Ok(())
}
