//! The conditional models. Each has three replicas.
//!
//! - `via(node, op)` plans an operation with this coordinator. Nodes count from 1, also in an `Incident`.
//! - `after(index)` and `returns(world, index, value)` refer to an operation by its index in `plans`, from 0.
//! - The `script` lists timers and faults, each of which happens at any time after the one before it.
//! - A *goal* is a state that the model must reach.

use std::{collections::BTreeSet, sync::Arc};

use kv::core::{
    env::ShardTimer,
    quorum::Level,
    record::{Record, Version},
    ring::{Change, Joiner, Ring},
    time::{Deadline, Micros, Timestamp},
    types::NodeId,
};
use sim::{
    properties::consistency::key_spec::Response,
    scenario::conditional::{Op, value_of},
};

use super::{
    history::Outcome,
    node::GC_GRACE,
    world::{ConditionalModel, Goal, Incident, Plan, Start, World},
};
use crate::{
    coverage::Reached,
    world::{KEY, final_ring, ring_of},
};

/// The time at which the models start, in milliseconds.
const START_MS: u64 = 100_000;
const SLOTS: u16 = 4;
/// The bits of a version's node id that count the steps of conditional commands, all set.
const LAST_STEP: u32 = u32::MAX << 20;

/// The time after which an unanswered message is first sent again.
const RESEND: Micros = Micros::from_millis(21);
/// The time after which a coordinator tries the next replica.
const FAILOVER: Micros = Micros::from_millis(250);
/// The time after which a command fails.
const TIMEOUT: Micros = Micros::from_millis(1_000);
/// The time after which an idle register is emptied.
const IDLE: Micros = Micros::from_millis(5_001);

pub(super) const ALL_ANSWERED: Goal =
    ("every operation is answered", |_, world| all_answered(world));

/// Returns all conditional models.
pub(super) fn all() -> Vec<ConditionalModel> {
    vec![
        contention(),
        batches(),
        failover(),
        timeout(),
        restart(),
        lock(),
        plain_write(),
        step_overflow(),
        expiry(),
        emptied(),
        collected(),
        ring_change(),
    ]
}

/// Returns the time at an offset from the start.
pub(super) fn at(offset_ms: i64) -> Timestamp {
    Timestamp::from_micros(START_MS.saturating_add_signed(offset_ms) * 1_000)
}

/// Returns a model of three nodes without faults, in which n1 and n2 propose their own commands. `states` is the
/// expected number of distinct states.
pub(super) fn base(name: &'static str, about: &'static str, states: usize) -> ConditionalModel {
    ConditionalModel {
        name,
        about,
        states,
        clocks: vec![at(0); 3],
        proposers: vec![1, 2],
        batches: false,
        level: Level::Quorum,
        initial: None,
        plans: Vec::new(),
        script: Vec::new(),
        losses: 0,
        rings: vec![Arc::new(ring_of(3, SLOTS).with_conditional_writes())],
        goals: vec![ALL_ANSWERED],
        reached: Reached::default(),
    }
}

pub(super) fn via(via: u32, op: Op) -> Plan {
    Plan { via, op, start: Start::Anytime }
}

impl Plan {
    /// Starts only after the operation with this index has ended.
    pub(super) fn after(self, index: usize) -> Self {
        Self { start: Start::After(index), ..self }
    }

    pub(super) fn starting(self, start: Start) -> Self {
        Self { start, ..self }
    }
}

/// Returns the record of a plain write of 10 through n1.
pub(super) fn written_at(timestamp: Timestamp) -> Record {
    Record { version: Version { timestamp, node: NodeId(1) }, value: Some(value_of(10)) }
}

pub(super) fn all_answered(world: &World) -> bool {
    (0..world.history.operations.len()).all(|index| world.history.is_answered(index))
}

pub(super) fn answers(world: &World, index: usize, response: Response) -> bool {
    world.history.outcome(index) == Some(Outcome::Answered(response))
}

/// Returns whether the operation with this index has returned this number.
pub(super) fn returns(world: &World, index: usize, number: i64) -> bool {
    answers(world, index, Response::Value(Some(number)))
}

/// Returns the key's replicas, in the order in which coordinators try them.
pub(super) fn replicas(ring: &Ring) -> Vec<u32> {
    ring.owners(ring.slot_of(KEY)).all().iter().map(|id| id.0).collect()
}

fn contention() -> ConditionalModel {
    let first_is_second: Goal =
        ("the first increment takes effect last", |_, world| returns(world, 0, 2));

    ConditionalModel {
        plans: vec![via(1, Op::Increment), via(2, Op::Increment)],
        script: vec![Incident::Tick(1, RESEND)],
        losses: 1,
        goals: vec![ALL_ANSWERED, first_is_second],
        ..base(
            "cas-contention",
            "two proposers increment; a response is lost, and one retries",
            134_511,
        )
    }
}

fn batches() -> ConditionalModel {
    let model = base(
        "cas-batches",
        "one proposer runs the overlapping batches of two coordinators",
        20_579,
    );
    let [first, second, _] = replicas(&model.rings[0])[..] else { unreachable!("three replicas") };
    let plans = [first, first, second].map(|node| via(node, Op::Increment)).into();
    ConditionalModel { proposers: Vec::new(), plans, ..model }
}

fn failover() -> ConditionalModel {
    let model =
        base("cas-failover", "a batch reaches two proposers, and the next one follows it", 29_854);
    let [_, _, last] = replicas(&model.rings[0])[..] else { unreachable!("three replicas") };

    ConditionalModel {
        proposers: Vec::new(),
        plans: vec![via(last, Op::Increment), via(last, Op::Increment).after(0)],
        script: vec![Incident::Tick(last, FAILOVER)],
        ..model
    }
}

fn timeout() -> ConditionalModel {
    let late: Goal = ("a command takes effect after its timeout", |_, world| {
        world.history.outcome(0) == Some(Outcome::Unknown) && returns(world, 1, 2)
    });

    ConditionalModel {
        plans: vec![
            via(1, Op::Increment),
            via(2, Op::Increment).after(0),
            via(3, Op::Get).after(1),
        ],
        script: vec![Incident::Tick(1, TIMEOUT)],
        losses: 1,
        goals: vec![late],
        ..base(
            "cas-timeout",
            "a proposer gives up at any point, and another one takes over",
            10_152,
        )
    }
}

fn restart() -> ConditionalModel {
    ConditionalModel {
        plans: vec![via(1, Op::Increment), via(2, Op::Increment)],
        script: vec![Incident::Restart(3), Incident::Restart(1)],
        ..base("cas-restart", "two proposers increment; an acceptor and a proposer restart", 15_063)
    }
}

fn lock() -> ConditionalModel {
    let is_handed_on: Goal = ("the lock is acquired twice", |_, world| {
        [0, 2].into_iter().all(|index| answers(world, index, Response::Applied(true)))
    });

    ConditionalModel {
        plans: vec![
            via(1, Op::SetIfAbsent(1)),
            via(1, Op::Delete).after(0),
            via(2, Op::SetIfAbsent(2)),
        ],
        goals: vec![is_handed_on],
        ..base(
            "cas-lock",
            "a client acquires and releases a lock while another tries to acquire it",
            18_847,
        )
    }
}

fn plain_write() -> ConditionalModel {
    let builds_on_it: Goal =
        ("an increment builds on the plain write", |_, world| returns(world, 0, 21));
    let is_missed: Goal = ("the plain write wins over an increment", |_, world| {
        returns(world, 0, 11) && answers(world, 2, Response::Applied(true))
    });

    ConditionalModel {
        clocks: vec![at(0), at(0), at(-500)],
        initial: Some((written_at(at(-1_000)), vec![1, 2])),
        plans: vec![
            via(1, Op::Increment),
            via(3, Op::Set(20)),
            via(2, Op::SetIfEqual(20, 30)).after(0),
        ],
        goals: vec![builds_on_it, is_missed],
        ..base(
            "cas-plain",
            "a plain write with a slow clock, beside an increment and a compare-and-set",
            6_275,
        )
    }
}

/// The record's version has no step left, so an increment needs a later timestamp. The concurrent plain write gets
/// the record's timestamp with a higher node id, and so lies between the two.
fn step_overflow() -> ConditionalModel {
    let write_lifetime =
        crate::actor::config().registers(NodeId(1), Default::default()).write_lifetime;
    let mut record = written_at(at(0));
    record.version.node.0 |= LAST_STEP;

    ConditionalModel {
        initial: Some((record, vec![1, 2])),
        plans: vec![via(1, Op::Increment), via(3, Op::Set(20))],
        script: vec![Incident::Elapse(write_lifetime), Incident::Tick(1, RESEND)],
        goals: vec![("an increment follows the last step", |_, world| returns(world, 0, 11))],
        ..base(
            "cas-overflow",
            "an increment of a version at its last step, beside a plain write",
            3_948,
        )
    }
}

fn expiry() -> ConditionalModel {
    let mut record = written_at(at(-1_000));
    record.value = Some(value_of(10).until(Deadline::try_from(START_MS).ok()));

    ConditionalModel {
        // The value expires at the start time, which has passed for n1 but not for n2.
        clocks: vec![at(100), at(-100), at(0)],
        initial: Some((record, vec![1, 2, 3])),
        plans: vec![via(1, Op::Persist), via(2, Op::Persist)],
        script: vec![Incident::Tick(1, RESEND)],
        goals: vec![
            ("the value expires for both", |_, world| answers(world, 1, Response::Applied(false))),
            ("the value is kept for both", |_, world| answers(world, 0, Response::Applied(true))),
        ],
        ..base("cas-expiry", "two proposers disagree on whether the expiry time has passed", 28_471)
    }
}

/// Returns whether a node has accepted empty contents for the key's register.
fn has_empty_register(world: &World, node: NodeId) -> bool {
    let slot = world.newest_ring().slot_of(KEY);
    let Some(register) = world.node(node).registers.register(slot) else { return false };
    register.contents().is_some_and(|contents| contents.is_empty())
}

fn emptied() -> ConditionalModel {
    let model = base(
        "cas-emptied",
        "a register is emptied while a copy of its batch is in the network",
        41_628,
    );
    let [first, _, last] = replicas(&model.rings[0])[..] else { unreachable!("three replicas") };

    let is_empty: Goal = ("the register is empty again", |_, world| {
        returns(world, 0, 1) && (1..=3).all(|id| has_empty_register(world, NodeId(id)))
    });

    ConditionalModel {
        proposers: Vec::new(),
        plans: vec![via(last, Op::Increment)],
        script: vec![
            Incident::Tick(last, FAILOVER),
            Incident::Jump(first, IDLE),
            Incident::Tick(first, IDLE),
        ],
        goals: vec![ALL_ANSWERED, is_empty],
        ..model
    }
}

fn collected() -> ConditionalModel {
    // The key's first replica drives tombstone GC.
    let first_replica = replicas(&ring_of(3, SLOTS))[0];
    let collect = Incident::Timer(first_replica, ShardTimer::Collect);
    let is_purged: Goal = ("the tombstone is purged", |_, world| {
        answers(world, 1, Response::Done)
            && world.nodes.iter().all(|node| node.shard.record(KEY).is_none())
    });

    ConditionalModel {
        plans: vec![
            via(1, Op::Increment),
            via(3, Op::Unlink).after(0),
            via(2, Op::Increment).after(1),
        ],
        script: vec![Incident::Settle(Micros(2 * GC_GRACE.0)), collect],
        goals: vec![ALL_ANSWERED, is_purged],
        ..base(
            "cas-collected",
            "a result is deleted, and its tombstone purged, while it stays in the register",
            3_145,
        )
    }
}

/// Returns the rings of a join in which n4 replaces one of the key's replicas, and that replica.
pub(super) fn replacement() -> (Vec<Arc<Ring>>, u32) {
    let first = ring_of(3, SLOTS).with_conditional_writes();
    let instance = 4;
    let join = BTreeSet::from([Change::Join(Joiner::new("node4:1", instance))]);
    let is_synced = false;
    let joint = first.after(&join, is_synced).expect("a join");
    let last = final_ring(&joint).expect("the final ring");

    let stays = replicas(&last);
    assert!(stays.contains(&4), "the joiner gains the key's slot");
    let leaves = (1..=3).find(|id| !stays.contains(id)).expect("a replica is replaced");
    ([first, joint, last].map(Arc::new).into(), leaves)
}

fn ring_change() -> ConditionalModel {
    let (rings, leaves) = replacement();
    let on_final_ring: Goal =
        ("both increments are answered, and the change completes", |model, world| {
            let last_ring = model.rings.last().expect("the final ring");
            all_answered(world) && world.nodes.iter().all(|node| node.host.ring == *last_ring)
        });

    ConditionalModel {
        clocks: vec![at(0); 4],
        proposers: vec![leaves, 4],
        plans: vec![via(leaves, Op::Increment), via(4, Op::Increment).starting(Start::OnLastRing)],
        rings,
        goals: vec![on_final_ring],
        ..base("cas-ring", "a proposer is replaced by a joiner, which proposes next", 286_324)
    }
}
