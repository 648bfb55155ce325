//! No resurrection (P11): a key is written and deleted, and its tombstone is purged while older messages are still in
//! flight.

use kv::core::{env::Reply, quorum::Level, ring::RING_SIZE};

use crate::world::{Budget, ClusterModel, KEY, Setup, delete, get, put, ring_of};

/// The indices of the clients.
const WRITER: usize = 0;
const READER: usize = 1;

/// Returns the key's first replica, which drives tombstone GC, and its second.
fn owners() -> (u32, u32) {
    let ring = ring_of(3, RING_SIZE);
    let all = ring.owners(ring.slot_of(KEY)).all();
    (all[0].0, all[1].0)
}

/// Returns the `tombstones` model.
pub fn model() -> ClusterModel {
    let (first, other) = owners();
    // The first replica's clock is ahead of the delete's, so the tombstone is due for GC.
    let clocks = (1..=3).map(|node| if node == first { 9 } else { 1 }).collect();
    let plans = vec![
        vec![put(other, "a", Level::Quorum), delete(other, Level::Quorum)],
        vec![get(first, Level::Quorum)],
    ];
    let setup = Setup {
        name: "tombstones",
        about: "a key is deleted, and its tombstone collected, while older messages are on their way",
        states: 6_557,
        clocks,
        plans,
        budget: Budget { collects: 1, ..Budget::default() },
        ..Setup::default()
    };
    ClusterModel::new(setup)
        .forbids_resurrection()
        .sometimes("the tombstone is collected everywhere", |_, world| {
            world.has_collected() && world.held().all(|record| record.is_none())
        })
        .sometimes("a read finds nothing after that", |_, world| {
            let mut found = world.replies(READER);
            world.has_collected() && found.any(|reply| *reply == Reply::Found(None))
        })
        .sometimes("the key is deleted, and an owner lacks the tombstone", |_, world| {
            world.replies(WRITER).count() == 2
                && world.held().any(|record| record.is_some_and(|record| record.value.is_some()))
        })
}
