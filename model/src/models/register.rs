//! LINEARIZABLE as a register: stateright's linearizability tester checks every history.
//!
//! Each client has a *plan*: a list of requests, whose first argument is the coordinator's id. `clocks` has each
//! node's constant wall clock; that of n1 is ahead. `states` is the expected number of distinct states.

use kv::core::{
    env::{Failure, Reply},
    quorum::Level,
};
use sim::text::as_text::AsText as _;

use crate::world::{Budget, ClusterModel, ModelState, PlannedRequest, Setup, get, put};

const LEVEL: Level = Level::Linearizable;

/// Returns a model that checks linearizability, and must reach both a read of "a" and a read of nothing.
fn base(setup: Setup) -> ClusterModel {
    ClusterModel::new(setup)
        .always("P13: histories are linearizable", |_, world: &ModelState| {
            world.history.as_ref().is_none_or(|(_, is_linearizable)| *is_linearizable)
        })
        .sometimes("a read finds the one value", |_, world| reads(world, "a"))
        .sometimes("a read finds nothing", |_, world| {
            let mut replies = (0..world.clients.len()).flat_map(|client| world.replies(client));
            replies.any(|reply| *reply == Reply::Found(None))
        })
}

/// Returns whether any client has read this value.
fn reads(world: &ModelState, value: &str) -> bool {
    let found = |reply: &Reply| match reply {
        Reply::Found(Some(record)) => {
            record.value.as_ref().is_some_and(|held| held.as_str() == value)
        }
        Reply::Found(None) | Reply::Written(_) | Reply::Listed(..) | Reply::Failed(_) => false,
    };
    (0..world.clients.len()).any(|client| world.replies(client).any(found))
}

/// Returns the `register` model: two writers and a reader, with unbounded message delays.
pub fn model() -> ClusterModel {
    let plans: Vec<Vec<PlannedRequest>> = vec![
        vec![put(1, "a", LEVEL)],
        vec![put(2, "b", LEVEL)],
        vec![get(1, LEVEL), get(3, LEVEL)],
    ];
    let setup = Setup {
        name: "register",
        about: "LINEARIZABLE: two writers and a reader, no message lost",
        states: 1_649_968,
        clocks: vec![2, 1, 1],
        plans,
        budget: Budget::default(),
        is_register: true,
        ..Setup::default()
    };

    base(setup).sometimes("a read finds the other value", |_, world| reads(world, "b"))
}

/// Returns the `register-lossy` model: a writer and a client that reads twice, with message loss and early timers.
pub(crate) fn lossy() -> ClusterModel {
    let plans = vec![vec![put(1, "a", LEVEL)], vec![get(2, LEVEL), get(3, LEVEL)]];
    let budget = Budget { losses: 1, doubles: 1, hedges: 1, timeouts: 1, ..Budget::default() };
    let setup = Setup {
        name: "register-lossy",
        about: "LINEARIZABLE: a writer and a reader, a message lost, timers early",
        states: 1_405_611,
        clocks: vec![2, 1, 1],
        plans,
        budget,
        is_register: true,
        ..Setup::default()
    };

    base(setup)
        .sometimes("a write times out", |_, world| world.has_failure(Failure::Timeout))
        .sometimes("a write is unavailable", |_, world| world.has_failure(Failure::Unavailable))
}
