//! P0 read-validity: a read returns nothing, or the value of a write that started before the read completed and did not
//! definitely fail.

use crate::text::as_text::AsText as _;

use harness::{history::Outcome, tally::Tally, violation::Violation};
use rustc_hash::FxHashMap;

use super::{Property, catalog::count_checks};
use crate::{
    coverage::Sometimes,
    system::{Done, found_at},
};

/// Checks all reads that returned a value.
pub fn check(history: &[Done], tally: &mut Tally) -> Result<(), Violation> {
    let mut writes: FxHashMap<(&str, &str), usize> = FxHashMap::default();
    for (place, done) in history.iter().enumerate() {
        if let Some(Some(value)) = done.action.written() {
            writes.insert((done.action.key(), value), place);
        }
    }
    for (place, read) in history.iter().enumerate() {
        let Some((returned, Some(record))) = found_at(read) else { continue };
        let Some(value) = &record.value else { continue };
        count_checks(0, 1);
        let key = read.action.key();
        if value.as_str().is_empty() {
            tally.sometimes(Sometimes::EmptyRead);
        }
        let value = value.as_str();
        let Some(write) = writes.get(&(key, value)).copied() else {
            let what =
                format!("phantom value: op {place} returned {value:?}, which was never written");
            return Err(Violation::new(Property::P0, what).shown_by(key, &[place]));
        };
        let shown = [write, place];
        if history[write].invoked > returned {
            let what =
                format!("future read: op {place} returned {value:?} before op {write} wrote it");
            return Err(Violation::new(Property::P0, what).shown_by(key, &shown));
        }
        match &history[write].outcome {
            Outcome::Failed(why) => {
                let what = format!(
                    "aborted read: op {place} returned {value:?}, but op {write} failed: {why}"
                );
                return Err(Violation::new(Property::P0, what).shown_by(key, &shown));
            }
            Outcome::Unknown(_) => tally.sometimes(Sometimes::UnknownRead),
            Outcome::Ok(_) => {}
        }
    }
    Ok(())
}
