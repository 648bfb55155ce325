//! QUORUM: reads see all completed quorum writes and reads (P3, P4), and writes supersede them (P6), even if the
//! coordinator's clock is behind.

use kv::core::{env::Reply, quorum::Level};

use crate::world::{ClusterModel, ModelState, Setup, get, put};

const LEVEL: Level = Level::Quorum;

/// Returns the `quorum` model: two writers, concurrent or sequential, and a reader.
pub fn model() -> ClusterModel {
    let plans = vec![
        vec![put(1, "a", LEVEL)],
        vec![get(2, LEVEL), put(2, "b", LEVEL)],
        vec![get(3, LEVEL)],
    ];
    let setup = Setup {
        name: "quorum",
        about: "QUORUM: two writers and two readers",
        states: 117_468,
        clocks: vec![2, 1, 1],
        plans,
        ..Setup::default()
    };

    base(setup)
        .sometimes("a read finds a value", |_, world| {
            all_replies(world).any(|reply| matches!(reply, Reply::Found(Some(_))))
        })
        .sometimes("a read finds nothing", |_, world| {
            all_replies(world).any(|reply| *reply == Reply::Found(None))
        })
}

/// Returns the `quorum-again` model, in which a write is reissued and acknowledgements of its first attempt arrive
/// late.
pub(crate) fn again() -> ClusterModel {
    let setup = Setup {
        name: "quorum-again",
        about: "QUORUM: a write by a clock that is behind, and a read after it",
        states: 12_179,
        clocks: vec![2, 1, 1],
        plans: vec![vec![put(1, "a", LEVEL)], vec![put(2, "b", LEVEL), get(3, LEVEL)]],
        ..Setup::default()
    };
    base(setup)
}

fn base(setup: Setup) -> ClusterModel {
    ClusterModel::new(setup).sometimes("a write is issued again", |_, world| world.has_reissued())
}

fn all_replies(world: &ModelState) -> impl Iterator<Item = &Reply> {
    (0..world.clients.len()).flat_map(move |client| world.replies(client))
}
