//! P16 no-delayed-writes: a write's version is close to the time of its request, however long the request waited in the
//! socket of a paused node. So a write that timed out long ago cannot supersede writes acknowledged since.
//!
//! A pause that goes undetected lasts at most `pause_after`, and a request may wait that long. At LINEARIZABLE the
//! version is issued later, as is the second version of a write at QUORUM or ALL, but before the write times out. That
//! adds two request timeouts, and a pause may delay each of their timers. Finally, a version may be ahead of true time
//! by the drift bound (P14).

use std::collections::BTreeMap;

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
use sim_engine::Violation;

use super::{Property, catalog::Guarantee};
use crate::{
    system::Done,
    text::{
        as_text::AsText as _,
        versions::{format_version, true_time},
    },
};

/// Returns the maximum delay between a write's request and the issue of its version.
pub(super) fn max_version_delay(level: Level, config: &NodeConfig) -> Micros {
    let pause = config.pause_after.0;
    let timeout = config.request_timeout.0;
    let late = match level {
        // A pause before the request is read, and two timeouts that a pause may each delay.
        Level::Quorum | Level::All | Level::Linearizable => 3 * pause + 2 * timeout,
        Level::One | Level::Session => pause,
    };
    // The clock that measures a pause may run slow, by less than 0.1%.
    Micros(late + late / 1_000)
}

/// Identifies the write behind a record: by key and value, or for a tombstone by key and coordinator.
#[derive(PartialEq, Eq, Hash)]
enum WriteId<'a> {
    Put { key: &'a str, value: &'a str },
    Delete { key: &'a str, coordinator: u32 },
}

impl<'a> WriteId<'a> {
    fn of(key: &'a str, value: Option<&'a str>, coordinator: u32) -> Self {
        match value {
            Some(value) => Self::Put { key, value },
            None => Self::Delete { key, coordinator },
        }
    }
}

/// The latest time at which the write with this history index may get its version.
#[derive(Clone, Copy)]
struct Limit {
    index: usize,
    at_us: u64,
}

/// Returns the limit of each write. Of indistinguishable deletes, the last one counts.
fn limits<'a>(history: &'a [Done], config: &NodeConfig) -> FxHashMap<WriteId<'a>, Limit> {
    let mut limits = FxHashMap::default();
    for (index, op) in history.iter().enumerate() {
        let Some(value) = op.action.written() else { continue };
        let delay_us = max_version_delay(op.action.level(), config).0 + config.max_clock_drift.0;
        let limit = Limit { index, at_us: op.invoked_us + delay_us };

        let known = limits.entry(WriteId::of(op.action.key(), value, op.node)).or_insert(limit);
        if known.at_us < limit.at_us {
            *known = limit;
        }
    }
    limits
}

/// Checks every record that was ever written. `written` has the value of each, or `None` for a tombstone.
pub fn check(
    history: &[Done],
    written: &BTreeMap<(Key, Version), Option<Value>>,
    config: &NodeConfig,
) -> Result<(), Violation> {
    // Without a drift bound, a version may be any distance ahead of true time.
    if config.max_clock_drift.0 == 0 {
        return Ok(());
    }

    let limits = limits(history, config);
    for ((key, version), value) in written {
        let write_id = WriteId::of(key.as_str(), value.as_ref().map(Value::as_str), version.node.0);
        let Some(&Limit { index, at_us }) = limits.get(&write_id) else { continue };
        let bound = true_time(at_us);

        Guarantee::NoDelayedWrites.count_checks(1);
        if version.timestamp > bound {
            let late_us = version.timestamp.micros() - bound.micros();
            let message = format!(
                "delayed write: op {index} started at {} ms but took effect as {}, {} ms past the limit",
                history[index].invoked_us / 1_000,
                format_version(*version),
                late_us / 1_000,
            );
            return Err(Violation::new(Property::P16, message).shown_by(key.as_str(), &[index]));
        }
    }
    Ok(())
}
