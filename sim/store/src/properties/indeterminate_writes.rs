//! P5 indeterminate-writes: a write that timed out may surface later, but once a quorum read has returned it, it stays.
//! The final state of the replicas is no older.

use sim_engine::Violation;

use super::{
    Property,
    catalog::Guarantee,
    evidence::Evidence,
    observations::{is_quorum, reads},
};
use crate::{system::version, text::versions::format_version};

/// Checks the results of reads at QUORUM and above against the final state of the replicas.
pub fn check(evidence: &Evidence) -> Result<(), Violation> {
    let held = evidence.last_versions();
    for (key, indices) in evidence.history.by_key() {
        for read in reads(&evidence.history, indices, is_quorum) {
            let found = version(&evidence.history[read]);
            let last = held.get(key).copied();

            Guarantee::IndeterminateWrites.count_checks(1);
            if last < found {
                let found = format_version(found);
                let last = format_version(last);
                let message = format!(
                    "lost write: op {read} returned {found}, but the replicas end with {last}"
                );
                return Err(Violation::new(Property::P5, message).shown_by(key, &[read]));
            }
        }
    }
    Ok(())
}
