//! P16 Late is too late: a write takes effect under a version of about the time at which it was asked for, however long
//! it then lay in the socket of a node that stood still. So one that its client gave up long ago does not beat what was
//! acknowledged since.
//!
//! A node that did not notice a pause stood still for no longer than `pause_after`. So long a request may lie there. At
//! LINEARIZABLE its version is issued later, and so is the second version of a write at QUORUM or ALL, before it is
//! given up: two request timeouts, and each of their two timers may be late by a pause. A version is ahead of time by no
//! more than the drift bound (P14).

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

use super::Property;
use crate::{
    system::Done,
    text::versions::{shown, true_time},
};

/// How long after it was asked for a write may be given its version.
fn allowed(level: Level, config: &NodeConfig) -> Micros {
    let (pause, timeout) = (config.pause_after.0, config.request_timeout.0);
    let late = match level {
        Level::Quorum | Level::All | Level::Linearizable => 3 * pause + 2 * timeout,
        Level::One | Level::Session => pause,
    };
    // A clock that measures a pause may be slow, by less than a thousandth.
    Micros(late + late / 1_000)
}

/// What a record tells of its write: the key, and the value or, for a tombstone, the coordinator.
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

/// Looks at each record that was ever written.
pub fn check(
    history: &[Done],
    written: &BTreeMap<(Key, Version), Option<Value>>,
    config: &NodeConfig,
) -> Result<(), Violation> {
    if config.max_clock_drift.0 == 0 {
        return Ok(());
    }
    // For each write: until when it may get its version. Of deletes that cannot be told apart, the last one counts.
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
        if version.timestamp > bound {
            let late_us = version.timestamp.micros() - bound.micros();
            let what = format!(
                "op{place} was asked for at {} ms and took effect under {}, {} ms later than any request may",
                history[place].invoked_us / 1_000,
                shown(*version),
                late_us / 1_000,
            );
            return Err(Violation::new(Property::P16, what).shown_by(key.as_str(), &[place]));
        }
    }
    Ok(())
}
