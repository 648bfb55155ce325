//! A transactional store: each planted bug at each isolation level.

use std::time::Duration;

use async_example::transactions::{Mode, Server, client};
use harness::{
    Role, Roles, Sim,
    service::Async,
    workload::{
        Isolation::{self, ReadCommitted, Serializable, SnapshotIsolation, StrictSerializable},
        Transactions,
    },
};

use crate::{failure, minimal_failure, requests};

const LEVELS: [Isolation; 4] = [ReadCommitted, SnapshotIsolation, Serializable, StrictSerializable];

fn store(mode: Mode, level: Isolation) -> Sim<Roles> {
    Sim::cluster()
        .role(Role::<Async<Server>>::new("server", 1..=1))
        .config(mode)
        .own_clients(Transactions::new(level), client)
}

/// Asserts that the levels below `weakest` allow a bug, and that all others report it under one of `names`.
#[track_caller]
fn assert_forbidden_from(weakest: Isolation, bug: Mode, names: &[&str]) {
    for level in LEVELS {
        let sim = store(bug, level);
        if level < weakest {
            sim.seeds(3).check();
            continue;
        }

        // Shrinking takes most of the time, and keeps the name, so one level is enough for it.
        let failure = if level == weakest {
            let failure = minimal_failure(sim);
            assert!(requests(&failure) <= 6, "{failure}");
            failure
        } else {
            failure(sim.shrink_for(Duration::ZERO))
        };
        assert!(names.contains(&failure.violation.property), "at {level:?}: {failure}");
    }
}

#[test]
fn validation_makes_the_store_strictly_serializable() {
    let sim = store(Mode::Correct, StrictSerializable);
    sim.seeds(25).reaches("a conflict aborts a transaction").check();
}

#[test]
fn validation_satisfies_the_weaker_levels() {
    for level in [ReadCommitted, SnapshotIsolation, Serializable] {
        store(Mode::Correct, level).seeds(2).check();
    }
}

#[test]
fn dirty_read_is_forbidden_at_every_level() {
    assert_forbidden_from(ReadCommitted, Mode::DirtyRead, &["G1a", "G1b"]);
}

#[test]
fn lost_update_is_forbidden_from_snapshot_isolation() {
    assert_forbidden_from(SnapshotIsolation, Mode::LostUpdate, &["lost update"]);
}

#[test]
fn write_skew_is_forbidden_from_serializable() {
    assert_forbidden_from(Serializable, Mode::WriteSkew, &["G2-item"]);
}
