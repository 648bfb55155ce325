//! Safe reconfiguration (P12): P3 and P4 hold across ring changes.
//!
//! The rings are decided in order, and each node learns of them at any time, so coordinators may be at any epoch: a
//! replaced node still serves clients on its old ring. [`cancelled`] covers a canceled change, and [`left`] checks that
//! a leaving member drops nothing that a replica lacks. Below, A to D stand for the nodes n1 to n4.
//!
//! A change goes through a *joint* ring, which has old and new replicas, to a *final* ring. A new replica *pulls* the
//! slots that it gains, and an old one *hands over* those that it loses. The number in `put`, `get`, `evict` and
//! `leave` is a node's id. `clocks` has each node's constant wall clock, and `states` is the expected state count.

use std::sync::Arc;

use kv::core::{
    env::Reply,
    message::{Body, KeyAnswer, ShardBody, SlotsAnswer, SlotsRequest},
    quorum::Level,
    record::Version,
    ring::{Change, Joiner, Placement, Ring, Weight},
    types::{Epoch, NodeId},
};

use crate::world::{
    Budget, ClusterModel, KEY, ModelState, PlannedRequest, Setup, delete, final_ring, get,
    is_handover_message, put, ring_of,
};

/// A small ring: the key's slot, and a few that stay empty.
const SLOTS: u16 = 4;

/// The indices of the clients.
const WRITER: usize = 0;
const READER: usize = 1;

/// The empty change, which follows a joint ring with its final ring once all required nodes have reported.
const DONE: &[Change] = &[];

/// Returns a ring of three members, followed by the rings that these changes produce.
fn rings(changes: &[&[Change]]) -> Vec<Arc<Ring>> {
    rings_from(3, changes)
}

/// Like [`rings`], for any number of initial members. Each step's changes together produce one ring.
fn rings_from(members: usize, steps: &[&[Change]]) -> Vec<Arc<Ring>> {
    let is_synced = true;
    let mut rings = vec![ring_of(members, SLOTS)];
    for step in steps {
        let last = rings.last().expect("not empty");
        let changes = step.iter().cloned().collect();
        let next = last.after(&changes, is_synced).expect("there is something to change");
        assert!(last.may_be_followed_by(&next), "{last:?} {next:?}");
        rings.push(next);
    }
    rings.into_iter().map(Arc::new).collect()
}

fn join(address: &str) -> Change {
    let instance = 4;
    Change::Join(Joiner::new(address, instance))
}

fn evict(node: u32) -> Change {
    Change::Evict(NodeId(node))
}

fn leave(node: u32) -> Change {
    Change::Leave(NodeId(node))
}

/// Selects the messages on which quorums depend. Only [`left`] adds the handover messages.
fn speaks(body: &Body) -> bool {
    match body {
        Body::Shard(ShardBody::KeyAnswer(KeyAnswer::Fenced { .. })) => false,
        Body::KeyRequest(_) | Body::Shard(ShardBody::KeyAnswer(_)) => true,
        body => is_pull_message(body),
    }
}

/// Returns whether a message is part of a pull.
fn is_pull_message(body: &Body) -> bool {
    matches!(
        body,
        Body::Shard(
            ShardBody::SlotsRequest { request: SlotsRequest::Pull { .. }, .. }
                | ShardBody::SlotsAnswer { answer: SlotsAnswer::Pulled { .. }, .. }
        )
    )
}

/// Returns a model that sends only the messages on which quorums depend, with the common reachability properties.
fn base(setup: Setup) -> ClusterModel {
    with_reachability(ClusterModel::new(Setup { speaks, ..setup }))
}

/// Adds the reachability properties for models in which the first client writes and the second reads.
fn with_reachability(cluster: ClusterModel) -> ClusterModel {
    cluster
        .sometimes("a write ends on a joint ring", |cluster, world| {
            written(world).any(|(_, epoch)| is_joint(cluster, epoch))
        })
        .sometimes("a write ends on the last ring", |cluster, world| {
            written(world).any(|(_, epoch)| epoch == last_epoch(cluster))
        })
        .sometimes("a read finds the value on the last ring", |cluster, world| {
            world.answers(READER).any(|(reply, epoch)| {
                epoch == last_epoch(cluster) && matches!(reply, Reply::Found(Some(_)))
            })
        })
}

fn last_epoch(cluster: &ClusterModel) -> Epoch {
    cluster.rings().last().expect("a first ring at least").epoch()
}

fn is_joint(cluster: &ClusterModel, epoch: Epoch) -> bool {
    cluster.rings().iter().any(|ring| ring.epoch() == epoch && ring.is_joint())
}

/// Returns the versions of the first client's writes, and the epochs at which they completed.
fn written(world: &ModelState) -> impl Iterator<Item = (Version, Epoch)> + '_ {
    world.answers(WRITER).filter_map(|(reply, epoch)| match reply {
        Reply::Written(version) => Some((*version, epoch)),
        Reply::Found(_) | Reply::Listed(..) | Reply::Failed(_) => None,
    })
}

/// Plans one client's write through the node `writer`, and another's reads through each of `readers` in turn.
fn plans(writer: u32, readers: [u32; 2]) -> Vec<Vec<PlannedRequest>> {
    let level = Level::Quorum;
    vec![vec![put(writer, "a", level)], readers.map(|node| get(node, level)).to_vec()]
}

/// ABC -> ABD: D joins and pulls, and C is evicted although it is alive.
fn abd(name: &'static str, about: &'static str, plans: Vec<Vec<PlannedRequest>>) -> Setup {
    let clocks = vec![1, 1, 1, 1];
    let rings = rings(&[&[join("node4:1"), evict(3)], DONE]);
    Setup { name, about, clocks, plans, rings, ..Setup::default() }
}

/// ABC -> ABD: C writes on its old ring.
pub(crate) fn replaced() -> ClusterModel {
    let about = "a member is replaced by another, and goes on writing";
    base(Setup { states: 507_209, ..abd("ring-replaced", about, plans(3, [1, 4])) })
}

/// ABC -> ABD: C reads on its old ring.
pub fn stale() -> ClusterModel {
    let about = "a member is replaced by another, and goes on reading";
    base(Setup { states: 417_228, ..abd("ring-stale", about, plans(1, [3, 4])) })
}

/// ABC -> A: the remaining node pulls from the evicted ones.
pub(crate) fn shrunk() -> ClusterModel {
    base(Setup {
        name: "ring-shrunk",
        about: "two of three members go",
        states: 20_453,
        clocks: vec![1, 1, 1],
        plans: plans(2, [1, 3]),
        rings: rings(&[&[evict(2), evict(3)], DONE]),
        ..Setup::default()
    })
}

/// ABC -> ABD, and C is dead.
pub fn dead() -> ClusterModel {
    base(Setup {
        name: "ring-dead",
        about: "a member that is dead is replaced by another",
        states: 469_106,
        clocks: vec![1, 1, 1, 1],
        plans: plans(2, [4, 1]),
        rings: rings(&[&[join("node4:1"), evict(3)], DONE]),
        dead: vec![NodeId(3)],
        budget: Budget { pulls: 1, ..Budget::default() },
        ..Setup::default()
    })
}

/// ABC -> ABD -> D: the second change starts while the first is in progress.
pub(crate) fn again() -> ClusterModel {
    base(Setup {
        name: "ring-again",
        about: "a joint ring is followed by another joint ring",
        states: 1_295_451,
        clocks: vec![1, 1, 1, 1],
        plans: vec![vec![put(2, "a", Level::Quorum)], vec![get(4, Level::Quorum)]],
        rings: rings(&[&[join("node4:1"), evict(3)], &[evict(1), evict(2)], DONE]),
        ..Setup::default()
    })
}

/// ABC -> ABD, canceled back to ABC. D writes, although it never becomes a member.
///
/// Safety rests on the joint quorums, each of which includes a majority of ABC at any epoch. Pulls are omitted because
/// the change never completes, so D has only the writes that it is sent. Only every other read of a node queries D.
pub(crate) fn cancelled() -> ClusterModel {
    let setup = Setup {
        name: "ring-cancelled",
        about: "a member is to be replaced by another, and that is given up",
        states: 188_031,
        clocks: vec![1, 1, 1, 1],
        plans: plans(4, [1, 1]),
        rings: rings(&[&[join("node4:1"), evict(3)], &[Change::Cancel(Epoch(2))]]),
        speaks: |body| speaks(body) && !is_pull_message(body),
        ..Setup::default()
    };
    with_reachability(ClusterModel::new(setup))
}

/// ABC -> ACD: B leaves, and hands over a write that may exist nowhere else, because it was made at ONE. D pulls from A
/// and C, and so does not get the write from B that way.
pub(crate) fn left() -> ClusterModel {
    let level = Level::Quorum;
    let setup = Setup {
        name: "ring-leave",
        about: "a member leaves, and hands over what it alone has",
        states: 1_911_694,
        clocks: vec![1, 1, 1, 1],
        plans: vec![vec![put(2, "a", Level::One)], vec![get(4, level), get(1, level)]],
        rings: rings(&[&[join("node4:1"), leave(2)], DONE]),
        speaks: |body| speaks(body) || is_handover_message(body),
        // B offers the missing records again, and then everything again on the final ring.
        budget: Budget { pulls: 2, ..Budget::default() },
        patient: Some(NodeId(2)),
        ..Setup::default()
    };

    with_reachability(ClusterModel::new(setup))
        .always("an ok write at any level is on an owner of the newest ring", |cluster, world| {
            // A replica without the key yields `None`, which is below every version.
            let newest = cluster.owned(world).max().flatten();
            written(world).all(|(version, _)| newest >= Some(version))
        })
        .sometimes("who left has dropped the record", |cluster, world| {
            let leaver = &world.nodes[crate::actor::index_of(NodeId(2))].shard;
            let last = last_epoch(cluster);
            let had_it = written(world).any(|(_, epoch)| epoch != last);
            had_it && leaver.epoch() == last && leaver.version(KEY).is_none()
        })
}

/// AB -> CD: every replica is replaced, and B writes on its old ring.
pub(crate) fn both() -> ClusterModel {
    base(Setup {
        name: "ring-both",
        about: "both owners are replaced at once",
        states: 31_055,
        clocks: vec![1; 4],
        plans: plans(2, [1, 4]),
        rings: rings_from(2, &[&[join("node3:1"), join("node4:1"), evict(1), evict(2)], DONE]),
        ..Setup::default()
    })
}

/// ABC -> ABD with a slot of several pages: C writes while D pulls the records on both sides of the key.
pub(crate) fn paged() -> ClusterModel {
    let level = Level::Quorum;
    let plans = vec![vec![put(3, "a", level)], vec![get(4, level)]];
    let about = "a member is replaced by another, which pulls its slot in pages";
    base(Setup { states: 465_375, others: 2, ..abd("ring-paged", about, plans) })
}

/// AB -> AC or BC: the remaining node purges the key's tombstone, before or after the change. The deleted value must
/// not return through C's pull, a duplicated message or the replaced node.
pub(crate) fn deleted() -> ClusterModel {
    let level = Level::Quorum;
    let first = ring_of(2, SLOTS);
    // The key's first replica drives tombstone GC.
    let stays = first.owners(first.slot_of(KEY)).all()[0].0;
    let goes = if stays == 1 { 2 } else { 1 };

    // The purging node's clock is ahead of the delete's, so the tombstone is due for GC.
    let clocks = (1..=3).map(|node| if node == stays { 9 } else { 1 }).collect();
    let setup = Setup {
        name: "ring-deleted",
        about: "one of two members is replaced by another, and a deleted key's tombstone is collected",
        states: 915_243,
        clocks,
        plans: vec![vec![put(goes, "a", level), delete(goes, level)], vec![get(3, level)]],
        rings: rings_from(2, &[&[join("node3:1"), evict(goes)], DONE]),
        budget: Budget { collects: 1, doubles: 1, ..Budget::default() },
        speaks: |body| speaks(body) || is_gc_message(body),
        ..Setup::default()
    };

    ClusterModel::new(setup)
        .sometimes("the tombstone is collected before the change", |_, world| {
            let is_on_first_ring = world.decided == 1;
            world.has_collected() && is_on_first_ring
        })
        .sometimes("the tombstone is collected after the change", |cluster, world| {
            // The delete is the writer's second write.
            let Some((_, deleted_at)) = written(world).nth(1) else { return false };
            world.has_collected() && deleted_at == last_epoch(cluster)
        })
        .sometimes("a read finds nothing once it is collected", |_, world| {
            world.has_collected() && world.replies(READER).any(|reply| *reply == Reply::Found(None))
        })
}

/// Returns whether a message is part of tombstone GC.
fn is_gc_message(body: &Body) -> bool {
    matches!(
        body,
        Body::Shard(
            ShardBody::SlotsRequest {
                request: SlotsRequest::Tombstones { .. } | SlotsRequest::Collect { .. },
                ..
            } | ShardBody::SlotsAnswer { answer: SlotsAnswer::Held { .. }, .. }
        )
    )
}

/// ABC -> ABD at LINEARIZABLE: two sequential writes, with the second coordinator's clock behind.
pub fn register() -> ClusterModel {
    let level = Level::Linearizable;
    let plans = vec![vec![put(3, "a", level), put(1, "b", level)]];
    let about = "LINEARIZABLE while a member is replaced by another";
    let setup = Setup { clocks: vec![1, 1, 2, 1], ..abd("ring-register", about, plans) };

    ClusterModel::new(Setup { states: 1_105_493, speaks, ..setup })
        .always("P13: a later LINEARIZABLE write has a larger version", |_, world| {
            let versions: Vec<Version> = written(world).map(|(version, _)| version).collect();
            versions.is_sorted_by(|one, later| one < later)
        })
        .sometimes("both end on the joint ring", |cluster, world| {
            written(world).filter(|(_, epoch)| is_joint(cluster, *epoch)).count() == 2
        })
        .sometimes("both end on the last ring", |cluster, world| {
            written(world).filter(|(_, epoch)| *epoch == last_epoch(cluster)).count() == 2
        })
}

/// ABC -> ABD at QUORUM: two sequential writes, with the second coordinator's clock behind.
pub fn later() -> ClusterModel {
    let level = Level::Quorum;
    let plans = vec![vec![put(3, "a", level), put(1, "b", level)]];
    let about = "QUORUM: a later write wins while a member is replaced by another";
    let setup = Setup { clocks: vec![1, 1, 2, 1], ..abd("ring-later", about, plans) };

    ClusterModel::new(Setup { states: 240_323, speaks, ..setup })
        .sometimes("the second write is issued again", |_, world| world.has_reissued())
        .sometimes("both end on the joint ring", |cluster, world| {
            written(world).filter(|(_, epoch)| is_joint(cluster, *epoch)).count() == 2
        })
        .sometimes("both end on the last ring", |cluster, world| {
            written(world).filter(|(_, epoch)| *epoch == last_epoch(cluster)).count() == 2
        })
}

/// ABC -> ACD: C, from which D pulls, crashes and restarts from its journal, while B writes on its old ring. No node
/// needs to fetch the write from B.
pub fn crash() -> ClusterModel {
    let level = Level::Quorum;
    base(Setup {
        name: "ring-crash",
        about: "a member is replaced by another, and a third crashes meanwhile",
        states: 180_444,
        clocks: vec![1, 1, 1, 1],
        plans: vec![vec![put(2, "a", level)], vec![get(1, level)]],
        rings: rings(&[&[join("node4:1"), evict(2)], DONE]),
        budget: Budget { crashes: 1, ..Budget::default() },
        frail: vec![NodeId(3)],
        ..Setup::default()
    })
}

/// Returns the rings of a rebalance of four members into three zones. Two of the key's replicas come to share a zone.
fn rebalance() -> Vec<Arc<Ring>> {
    let first = ring_of(4, SLOTS);
    let replicas = first.owners(first.slot_of(KEY));
    // The key's first replica gets one zone, its other two share the second, and the remaining member gets
    // the third.
    let zone = |id| match replicas.position(id) {
        Some(0) => "a",
        Some(_) => "b",
        None => "c",
    };
    let placement = |id| (id, Placement::new(zone(id).parse().ok(), Weight::default()));

    let placements = first.states().keys().map(placement).collect();
    let joint = first.rebalanced(&placements).ok().flatten().expect("the ring gains zones");
    let last = final_ring(&joint).expect("the final ring");

    assert!(first.may_be_followed_by(&joint), "the joint ring is not a valid successor");
    assert!(joint.may_be_followed_by(&last), "the final ring is not a valid successor");
    [first, joint, last].map(Arc::new).into()
}

/// Returns the node that is a replica of the key on `ring`, but not on `other`.
fn replica_only_on(ring: &Ring, other: &Ring) -> u32 {
    let replicas = ring.owners(ring.slot_of(KEY)).all();
    let others = other.owners(other.slot_of(KEY));
    let node = replicas.iter().find(|id| others.position(**id).is_none());
    node.expect("a replica is replaced").0
}

/// ABC -> ABD by a rebalance: all four stay members, and get zones. B and C share one, so C loses the key to D. C writes on
/// its old ring, and reads from outside the replica set once the change is complete.
pub(crate) fn zones() -> ClusterModel {
    let rings = rebalance();
    let [first, _joint, last] = &rings[..] else { unreachable!("a rebalance has three rings") };
    let loses = replica_only_on(first, last);
    let gains = replica_only_on(last, first);

    base(Setup {
        name: "ring-zones",
        about: "the members get zones, so one takes a slot from another",
        states: 1_727_563,
        clocks: vec![1; 4],
        plans: plans(loses, [gains, loses]),
        rings,
        ..Setup::default()
    })
}
