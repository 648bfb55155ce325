//! P16 no-delayed-writes: a write's version is close to the time of its request, however long the request waited in the
//! socket of a paused node. So a write that timed out long ago cannot supersede writes acknowledged since.
//!
//! A pause that goes undetected lasts at most `pause_after`, and a request may wait that long. At LINEARIZABLE the
//! version is issued later, as is the second version of a write at QUORUM or ALL, but before the write times out. That
//! adds two request timeouts, and a pause may delay each of their timers. Finally, a version may be ahead of true time
//! by the drift bound (P14).

use crate::text::as_text::AsText as _;
use std::collections::BTreeMap;

use harness::violation::Violation;
use kv::{
    core::{
        quorum::Level,
        record::Version,
        time::Micros,
        types::{Key, Value},
    },
    node::config::NodeConfig,
};
use rustc_hash::FxHashMap;

use super::{Property, catalog::count_checks};
use crate::{
    system::Done,
    text::versions::{shown, true_time},
};

/// Returns the maximum delay between a write's request and the issue of its version.
fn allowed(level: Level, config: &NodeConfig) -> Micros {
    let (pause, timeout) = (config.pause_after.0, config.request_timeout.0);
    let late = match level {
        Level::Quorum | Level::All | Level::Linearizable => 3 * pause + 2 * timeout,
        Level::One | Level::Session => pause,
    };
    // The clock that measures a pause may run slow, by less than 0.1%.
    Micros(late + late / 1_000)
}

/// Identifies the write behind a record: by key and value, or for a tombstone by key and coordinator.
#[derive(PartialEq, Eq, Hash)]
enum Name<'a> {
    Put(&'a str, &'a str),
    Delete(&'a str, u32),
}

impl<'a> Name<'a> {
    fn of(key: &'a str, value: Option<&'a str>, coordinator: u32) -> Self {
        value.map_or(Self::Delete(key, coordinator), |value| Self::Put(key, value))
    }
}

/// Checks every record that was ever written.
pub fn check(
    history: &[Done],
    written: &BTreeMap<(Key, Version), Option<Value>>,
    config: &NodeConfig,
) -> Result<(), Violation> {
    if config.max_clock_drift.0 == 0 {
        return Ok(());
    }
    // The latest time at which each write may get its version. Of indistinguishable deletes, the last one counts.
    let mut latest: FxHashMap<Name<'_>, (usize, u64)> = FxHashMap::default();
    for (place, done) in history.iter().enumerate() {
        let Some(value) = done.action.written() else { continue };
        let late = allowed(done.action.level(), config).0 + config.max_clock_drift.0;
        let upto = done.invoked_us + late;
        let known =
            latest.entry(Name::of(done.action.key(), value, done.node)).or_insert((place, upto));
        if known.1 < upto {
            *known = (place, upto);
        }
    }
    for ((key, version), value) in written {
        let name = Name::of(key.as_str(), value.as_ref().map(Value::as_str), version.node.0);
        let Some(&(place, upto)) = latest.get(&name) else { continue };
        let bound = true_time(upto);
        count_checks(16, 1);
        if version.timestamp > bound {
            let late_us = version.timestamp.micros() - bound.micros();
            let what = format!(
                "delayed write: op {place} started at {} ms but took effect as {}, {} ms past the limit",
                history[place].invoked_us / 1_000,
                shown(*version),
                late_us / 1_000,
            );
            return Err(Violation::new(Property::P16, what).shown_by(key.as_str(), &[place]));
        }
    }
    Ok(())
}
