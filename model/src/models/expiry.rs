//! Expiry (P17) and no resurrection (P11). A value without a TTL is overwritten by one that has already expired on most
//! clocks. The replicas turn that into a tombstone and purge it while older messages are in flight.
//!
//! Each client has a *plan*: a list of requests, whose first argument is the coordinator's id. Clocks never advance.
//! An `always` property must hold in every state, and a `sometimes` property in at least one.

use kv::core::{env::Reply, quorum::Level, record::Record, ring::RING_SIZE};

use super::tombstones::with_early_anti_entropy;
use crate::world::{Budget, ClusterModel, KEY, ModelState, Setup, get, put, put_until, ring_of};

/// The index of the reading client.
const READER: usize = 1;

/// The expiry time, in milliseconds.
const EXPIRES_AT_MS: u64 = 1;

/// The first replica's clock, in microseconds.
const AHEAD_US: u64 = 5_000;
/// Another clock on which the value has expired.
const EXPIRED_US: u64 = 4_000;
/// A clock on which it has not.
const UNEXPIRED_US: u64 = 1_000;

/// The key's three replicas in order. The first drives tombstone GC.
struct Replicas {
    first: u32,
    other: u32,
    last: u32,
}

fn replicas() -> Replicas {
    let ring = ring_of(3, RING_SIZE);
    let all = ring.owners(ring.slot_of(KEY)).all();
    Replicas { first: all[0].0, other: all[1].0, last: all[2].0 }
}

/// Returns the common setup of three replicas, in which the last one has this clock.
fn setup(last_clock_us: u64) -> Setup {
    let Replicas { first, other, last } = replicas();
    let clock = |node: u32| match node {
        node if node == first => AHEAD_US,
        node if node == last => last_clock_us,
        _ => EXPIRED_US,
    };

    Setup {
        clocks: (1..=3).map(clock).collect(),
        plans: vec![
            vec![
                put(other, "a", Level::Quorum),
                put_until(other, "b", EXPIRES_AT_MS, Level::Quorum),
            ],
            vec![get(last, Level::Quorum)],
        ],
        budget: Budget { collects: 1, ..Budget::default() },
        ..Setup::default()
    }
}

/// Returns the `expiry` model, in which the value has expired on every clock.
pub(crate) fn over() -> ClusterModel {
    let setup = Setup {
        name: "expiry",
        about: "a value is over, becomes a tombstone and is collected, while older messages are on their way",
        states: 54_944,
        ..setup(EXPIRED_US)
    };

    ClusterModel::new(setup)
        .forbids_resurrection()
        .sometimes("it is collected everywhere", |_, world| {
            world.has_collected() && world.held().all(|record| record.is_none())
        })
        .sometimes("a read finds nothing after that", |_, world| {
            world.has_collected() && world.replies(READER).any(|reply| *reply == Reply::Found(None))
        })
        .sometimes("some owner has made a tombstone of it, and another one not yet", |_, world| {
            let latest: Vec<Record> =
                world.held().flatten().filter(|record| record.version == newest(world)).collect();
            let has_tombstone = latest.iter().any(|record| record.value.is_none());
            let has_value = latest.iter().any(|record| record.value.is_some());
            has_tombstone && has_value
        })
}

/// Returns the `expiry-late` model, in which the value has not expired on one replica's clock.
pub(crate) fn late() -> ClusterModel {
    let Replicas { other, last, .. } = replicas();
    let setup = Setup {
        name: "expiry-late",
        about: "by the clocks of two owners a value is over, and by that of the third it is not",
        states: 414_682,
        // Anti-entropy multiplies the states, so the key has no older value here.
        plans: vec![
            vec![put_until(other, "b", EXPIRES_AT_MS, Level::Quorum)],
            vec![get(last, Level::Quorum)],
        ],
        budget: Budget { collects: 1, syncs: 1, ..Budget::default() },
        ..setup(UNEXPIRED_US)
    };

    ClusterModel::new(setup)
        .always("nobody forgets what an owner still shows", |_, world| {
            let lagging_index = replicas().last as usize - 1; // Node ids count from 1.
            let lagging = &world.nodes[lagging_index];
            let Some(record) = &lagging.record else { return true };

            // This replica still serves the value, so the GC horizon, up to which tombstones are purged, must not reach
            // it. A put that meets the horizon is reissued above it, and is then another write.
            let is_above_horizon = record.version.timestamp > world.collected();
            is_above_horizon || !has_expiry_time(record)
        })
        .sometimes("a read through that owner finds it", |_, world| {
            let mut replies = world.replies(READER);
            replies
                .any(|reply| matches!(reply, Reply::Found(Some(found)) if has_expiry_time(found)))
        })
}

/// Returns the `expiry-repair` model: `expiry` with anti-entropy, on two replicas to stay small.
pub(crate) fn repair() -> ClusterModel {
    let ring = ring_of(2, RING_SIZE);
    // The key's first replica drives tombstone GC.
    let first = ring.owners(ring.slot_of(KEY)).all()[0].0;
    let other = if first == 1 { 2 } else { 1 };
    let level = Level::Quorum;

    with_early_anti_entropy(Setup {
        name: "expiry-repair",
        about: "anti-entropy runs while a value expires and its tombstone is purged",
        states: 60_000,
        clocks: (1..=2).map(|node| if node == first { AHEAD_US } else { EXPIRED_US }).collect(),
        plans: vec![
            vec![put(other, "a", level), put_until(other, "b", EXPIRES_AT_MS, level)],
            vec![get(first, level)],
        ],
        budget: Budget { collects: 1, ..Budget::default() },
        ..Setup::default()
    })
}

/// Returns the newest version of the key on any node.
fn newest(world: &ModelState) -> kv::core::record::Version {
    let held = world.held().flatten().map(|record| record.version);
    held.max().expect("some node holds a record")
}

/// Returns whether a record has a value with a TTL.
fn has_expiry_time(record: &Record) -> bool {
    record.value.as_ref().is_some_and(|value| value.deadline().is_some())
}
