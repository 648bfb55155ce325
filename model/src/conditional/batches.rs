//! The models of batched replication. Each has three replicas, and starts with the value 10.
//!
//! - `via(node, op)` plans an operation with this coordinator. Nodes count from 1, also in an `Incident`.
//! - `after(index)` and `returns(world, index, value)` refer to an operation by its index in `plans`, from 0.
//! - `at(ms)` is a wall clock time, relative to the start.
//! - A *goal* is a state that the model must reach.

use kv::core::{env::ShardTimer, quorum::Level};
use sim::scenario::conditional::Op;

use super::{
    scenarios::{ALL_ANSWERED, at, base, replacement, replicas, returns, via, written_at},
    world::{ConditionalModel, Goal, Incident, Start},
};

/// Returns all models of batches.
pub(super) fn all() -> Vec<ConditionalModel> {
    vec![quorum(), fetch(), reissue(), increment(), versions(), racing(), ring_change()]
}

/// Returns a model in which n1 and n2, a majority, hold a record. `states` is the expected number of distinct states.
fn batched(name: &'static str, about: &'static str, states: usize) -> ConditionalModel {
    let initial = Some((written_at(at(-100)), vec![1, 2]));
    ConditionalModel { batches: true, initial, ..base(name, about, states) }
}

fn quorum() -> ConditionalModel {
    let finds_both: Goal =
        ("one read finds the old value, and the next one a new value", |_, world| {
            returns(world, 2, 10) && returns(world, 3, 30)
        });

    ConditionalModel {
        plans: vec![
            via(1, Op::Set(20)),
            via(1, Op::Set(30)).starting(Start::Pipelined),
            via(2, Op::Get),
            via(3, Op::Get).after(2),
        ],
        script: vec![
            Incident::Timer(2, ShardTimer::Hedge),
            Incident::Timer(1, ShardTimer::Timeout),
        ],
        losses: 1,
        goals: vec![ALL_ANSWERED, finds_both],
        ..batched(
            "batch-quorum",
            "two writes in one batch, beside reads that send their version",
            4_301,
        )
    }
}

fn fetch() -> ConditionalModel {
    // On the final ring of a replacement, the replaced node is still a member, but not a replica of the key.
    let (mut rings, outsider) = replacement();
    let ring = rings.pop().expect("the final ring");
    let replicas = replicas(&ring);
    let finds_both: Goal =
        ("one read finds the old value, and the next one the new value", |_, world| {
            returns(world, 1, 10) && returns(world, 3, 20)
        });

    ConditionalModel {
        clocks: vec![at(0); 4],
        proposers: Vec::new(),
        plans: vec![
            via(outsider, Op::Set(20)),
            via(outsider, Op::Get),
            via(outsider, Op::Get).starting(Start::Pipelined),
            via(outsider, Op::Get).after(1),
        ],
        initial: Some((written_at(at(-100)), replicas[..2].to_vec())),
        script: vec![Incident::Timer(outsider, ShardTimer::Hedge)],
        rings: vec![ring],
        goals: vec![ALL_ANSWERED, finds_both],
        ..batched(
            "batch-fetch",
            "a coordinator that is no replica reads in batches, beside a write",
            30_610,
        )
    }
}

fn reissue() -> ConditionalModel {
    ConditionalModel {
        // The clock of n3 is behind the initial record, so the first version of its write is too low.
        clocks: vec![at(0), at(0), at(-500)],
        plans: vec![
            via(3, Op::Set(20)),
            via(3, Op::Get).starting(Start::Pipelined),
            via(1, Op::Get),
            via(1, Op::Get).starting(Start::Pipelined),
        ],
        script: vec![Incident::Timer(3, ShardTimer::Hedge), Incident::Timer(1, ShardTimer::Hedge)],
        losses: 1,
        ..batched(
            "batch-reissue",
            "a write with a slow clock leaves its batch, and is reissued",
            13_021,
        )
    }
}

fn increment() -> ConditionalModel {
    let builds_on_it: Goal =
        ("an increment builds on the plain write", |_, world| returns(world, 0, 21));

    ConditionalModel {
        plans: vec![via(1, Op::Increment), via(3, Op::Set(20)), via(2, Op::Get)],
        goals: vec![ALL_ANSWERED, builds_on_it],
        ..batched(
            "batch-increment",
            "a conditional command reads in a batch, beside plain requests",
            3_470,
        )
    }
}

fn versions() -> ConditionalModel {
    ConditionalModel {
        level: Level::Linearizable,
        // The clock of n3 is behind the initial record, which it lacks, so only its query gets it a high enough version.
        clocks: vec![at(0), at(0), at(-500)],
        plans: vec![
            via(3, Op::Set(20)),
            via(3, Op::Set(30)).starting(Start::Pipelined),
            via(1, Op::Get).after(0),
        ],
        script: vec![
            Incident::Timer(3, ShardTimer::Hedge),
            Incident::Timer(3, ShardTimer::Timeout),
        ],
        losses: 1,
        ..batched(
            "batch-versions",
            "two writes with a slow clock query the versions in one batch",
            1_513,
        )
    }
}

fn racing() -> ConditionalModel {
    let builds_on_it: Goal =
        ("an increment builds on the later plain write", |_, world| returns(world, 2, 31));

    ConditionalModel {
        level: Level::Linearizable,
        clocks: vec![at(0), at(0), at(-50)],
        plans: vec![
            via(2, Op::Set(20)),
            via(3, Op::Set(30)),
            via(1, Op::Increment),
            via(1, Op::Get).after(2),
        ],
        goals: vec![ALL_ANSWERED, builds_on_it],
        ..batched("batch-race", "two writes at the default level race with an increment", 51_344)
    }
}

fn ring_change() -> ConditionalModel {
    // The joiner is n4, and takes over the key from the node `leaves`.
    let (rings, leaves) = replacement();
    let stays = if leaves == 1 { 2 } else { 1 };

    ConditionalModel {
        clocks: vec![at(0); 4],
        plans: vec![via(leaves, Op::Set(20)), via(4, Op::Get).starting(Start::OnLastRing)],
        initial: Some((written_at(at(-100)), vec![leaves, stays])),
        script: vec![Incident::Timer(leaves, ShardTimer::Hedge)],
        rings,
        ..batched(
            "batch-ring",
            "a batch is in flight while a joiner replaces its coordinator",
            5_708,
        )
    }
}
