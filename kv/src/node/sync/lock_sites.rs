//! The places in the source code at which the loom tests of this process have taken a lock.

#![allow(clippy::disallowed_types, reason = "the record outlives each of loom's executions")]

use std::{collections::BTreeSet, panic::Location, sync::Mutex};

static REACHED: Mutex<BTreeSet<(u32, &str)>> = Mutex::new(BTreeSet::new());

pub(super) fn record(site: &Location<'static>) {
    REACHED.lock().expect("no holder panics").insert((site.line(), site.file()));
}

/// Returns the line and the file of each place.
pub fn reached() -> BTreeSet<(u32, &'static str)> {
    REACHED.lock().expect("no holder panics").clone()
}
