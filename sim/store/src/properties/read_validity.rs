//! P0 read-validity: a read returns nothing, or the value of a write that started before the read completed and did not
//! definitely fail.

use rustc_hash::FxHashMap;
use sim_engine::{Outcome, Violation, low_level::tally::Tally};

use super::{Property, catalog::Guarantee};
use crate::{
    coverage::Sometimes,
    system::{Done, found_at},
    text::as_text::AsText as _,
};

/// Checks all reads that returned a value.
pub fn check(history: &[Done], tally: &mut Tally) -> Result<(), Violation> {
    let mut writes: FxHashMap<(&str, &str), usize> = FxHashMap::default();
    for (index, op) in history.iter().enumerate() {
        if let Some(Some(value)) = op.action.written() {
            writes.insert((op.action.key(), value), index);
        }
    }

    for (index, read) in history.iter().enumerate() {
        let Some((returned, Some(record))) = found_at(read) else { continue };
        let Some(value) = &record.value else { continue };
        let key = read.action.key();
        let value = value.as_str();

        Guarantee::ReadValidity.count_checks(1);
        if value.is_empty() {
            tally.sometimes(Sometimes::EmptyRead);
        }

        let Some(write) = writes.get(&(key, value)).copied() else {
            let message =
                format!("phantom value: op {index} returned {value:?}, which was never written");
            return Err(Violation::new(Property::P0, message).shown_by(key, &[index]));
        };

        let witnesses = [write, index];
        if history[write].invoked > returned {
            let message =
                format!("future read: op {index} returned {value:?} before op {write} wrote it");
            return Err(Violation::new(Property::P0, message).shown_by(key, &witnesses));
        }

        match &history[write].outcome {
            Outcome::Failed(reason) => {
                let message = format!(
                    "aborted read: op {index} returned {value:?}, but op {write} failed: {reason}"
                );
                return Err(Violation::new(Property::P0, message).shown_by(key, &witnesses));
            }
            Outcome::Unknown(_) => tally.sometimes(Sometimes::UnknownRead),
            Outcome::Ok(_) => {}
        }
    }
    Ok(())
}
