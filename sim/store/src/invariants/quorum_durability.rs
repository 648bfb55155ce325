//! P10 durability as a step invariant: a majority of the replicas has a version on disk when a client gets its reply,
//! when a member reports its part of a ring change as done, and when the change completes.
//!
//! A history reveals such a bug only if a read hits the right replicas at the right time. This check detects it
//! immediately.
//!
//! During a change the ring is *joint*: each slot has old and new replicas. A *final* ring completes the change.

use std::{
    cmp::Ordering,
    collections::{BTreeMap, BTreeSet},
};

use kv::core::{
    message::{Body, Message, TopologyBody},
    quorum::Level,
    record::{Record, Version},
    ring::{MemberState, Ring},
    types::{Epoch, Key, NodeId},
};
use sim_engine::{
    Violation,
    low_level::world::{INVARIANT, host::Hosts},
};

use super::ring_history::Rings;
use crate::{
    checklist::{OperationKind, Rule},
    properties::durability::copies,
    scenario::Action,
    system::{
        Answer, Done, Store, inspect,
        journal_view::{stored_durably, stored_or_purged},
    },
    text::{as_text::AsText as _, versions::format_version},
};

/// A predicate: whether a replica has purged a tombstone of a key at or above a version.
type IsPurged<'a> = &'a dyn Fn(&Key, Version) -> bool;

/// A version that was returned to a client.
#[derive(Clone, Copy)]
struct Returned {
    version: Version,
    /// Whether it is a permanent value. A replica may have purged a tombstone or a value with a TTL, or may never have
    /// needed it.
    is_permanent: bool,
}

impl Returned {
    /// Returns the version that an answer acknowledges or reports, if any.
    fn of(op: &Done, answer: &Answer) -> Option<Self> {
        let (version, is_permanent) = match answer {
            Answer::Written(version) => (*version, matches!(op.action, Action::Put(..))),
            Answer::Found(Some(Record { version, value })) => {
                (*version, value.as_ref().is_some_and(|value| value.deadline().is_none()))
            }
            Answer::Found(None) | Answer::Listed(_) => return None,
        };
        Some(Self { version, is_permanent: is_permanent && !op.action.is_conditional() })
    }

    /// A value is no longer permanent once a newer tombstone has been purged.
    fn after_purges(self, key: &Key, is_purged: IsPurged<'_>) -> Self {
        Self { is_permanent: self.is_permanent && !is_purged(key, self.version), ..self }
    }

    /// Keeps the newer of two versions.
    fn merge(&mut self, other: Self) {
        match other.version.cmp(&self.version) {
            Ordering::Greater => *self = other,
            // The same version may be returned first as a value and later as expired.
            Ordering::Equal => self.is_permanent &= other.is_permanent,
            Ordering::Less => {}
        }
    }
}

/// The state of the quorum durability check.
#[derive(Default)]
pub struct QuorumDurability {
    /// When each node's current ring became durable, in microseconds. That is when its shards receive it.
    rings_since: BTreeMap<NodeId, u64>,
    /// The newest version of each key that was returned to a client at QUORUM or above.
    acknowledged: BTreeMap<Key, Returned>,
    /// The nodes that were evicted or lost their disks.
    gone: BTreeSet<NodeId>,
    /// The ring change in progress.
    change: Option<Change>,
}

/// The progress of a joint ring.
struct Change {
    epoch: Epoch,
    /// The versions that were returned to clients before any node had this ring.
    acknowledged: BTreeMap<Key, Returned>,
    /// The members that have reported their part of the change as done.
    reported: BTreeSet<NodeId>,
}

impl QuorumDurability {
    /// Records that a new ring became durable on a node.
    pub(crate) fn has_ring(&mut self, node: NodeId, at_us: u64) {
        self.rings_since.insert(node, at_us);
    }

    /// Checks that a version returned at QUORUM or above is durable on a majority of the old replicas, and also of the
    /// new ones if the operation ran entirely on one ring.
    ///
    /// # Errors
    ///
    /// Too few replicas have the version on disk.
    pub fn check(
        &mut self,
        hosts: &Hosts<Store>,
        rings: &Rings,
        is_purged: IsPurged<'_>,
        (op, answer): (&Done, &Answer),
    ) -> Result<(), Violation> {
        let Some(returned) = Returned::of(op, answer) else { return Ok(()) };
        if !op.action.level().is_majority() {
            return Ok(());
        }

        let coordinator = NodeId(op.node);
        let ring = rings.last();
        let key = Key::trusted(op.action.key());
        let returned = returned.after_purges(&key, is_purged);

        // The newest ring's replicas say nothing about a coordinator that is on another ring.
        let epoch =
            inspect(hosts, coordinator, |node| node.inspect_key(&key, |shard| shard.epoch()));
        if epoch != Some(ring.epoch()) {
            return Ok(());
        }

        let owners = ring.owners(ring.slot_of(key.as_str()));
        let has = |owner: &NodeId| counts_as_holder(hosts, *owner, &key, ring, returned);
        Rule::DurableReply.checked(OperationKind::of(&op.action));

        // The new replicas count only if the coordinator had this ring before the operation began. A conditional command
        // runs at its proposer, whose ring may be older.
        let ring_since_us = self.rings_since.get(&coordinator).copied().unwrap_or_default();
        let is_on_one_ring = op.invoked_us > ring_since_us && !op.action.is_conditional();
        let mut sets = vec![owners.old()];
        if is_on_one_ring {
            sets.push(owners.new_set());
        }

        for set in sets {
            let holders = owners.members(set).filter(has).count();
            if holders * 2 <= set.len() {
                let detail = format!(
                    "premature reply: {coordinator} returned {}, which is durable on only {holders} of {} replicas",
                    format_version(returned.version),
                    set.len()
                );
                return Err(Violation::new("P10", detail).about(key.as_str()));
            }
        }

        let newest = self.acknowledged.entry(key).or_insert(returned);
        newest.merge(returned);
        Ok(())
    }

    /// Checks a node that, in this step, reports its part of the newest ring as done. All its shards must be on that
    /// ring, with nothing left to pull. For each slot that it had to pull, it must have every version returned to
    /// clients before the change, unless an old replica or a copy was lost. Returns whether any key was checked.
    ///
    /// # Errors
    ///
    /// The node reports too early.
    pub(crate) fn check_report(
        &mut self,
        hosts: &Hosts<Store>,
        ring: &Ring,
        is_purged: IsPurged<'_>,
        id: NodeId,
    ) -> Result<bool, Violation> {
        let Some(Change { epoch, acknowledged, reported }) = &mut self.change else {
            return Ok(false);
        };
        let is_report = |message: &Message| {
            message.epoch == *epoch && matches!(message.body, Body::Topology(TopologyBody::Synced))
        };
        if !hosts.sends(id.0, |message| is_report(message)) {
            return Ok(false);
        }
        let is_first_report = reported.insert(id);
        if !is_first_report {
            return Ok(false);
        }

        let too_soon = |reason: &str| {
            format!("premature report: {id} reported {epoch} as synced, but {reason}")
        };
        if let Some(reason) = unfinished_work(hosts, id, *epoch) {
            return Err(Violation::new(INVARIANT, too_soon(reason)));
        }

        let is_lost = |node: &NodeId| self.gone.contains(node) || hosts.is_rotten(node.0);
        let lost: Vec<NodeId> = hosts.nodes().map(NodeId).filter(is_lost).collect();
        let mut checked_any = false;
        for (key, returned) in acknowledged {
            let owners = ring.owners(ring.slot_of(key.as_str()));
            let old = owners.old();
            let new = owners.new_set();
            let is_in = |set, node| owners.members(set).any(|owner| owner == node);

            // A node pulls a slot that it gains, or whose replica set shrinks.
            let gains_or_shrinks = !is_in(old, id) || new.len() < old.len();
            let must_pull = is_in(new, id) && gains_or_shrinks;
            if !must_pull {
                continue;
            }

            // The version may have gone with a lost node.
            let returned = returned.after_purges(key, is_purged);
            let has = |node| has_version(hosts, node, key, ring, returned);
            if lost.iter().any(|node| is_in(old, *node) || has(*node)) {
                continue;
            }

            if !has(id) {
                let version = format_version(returned.version);
                let reason = format!("it lacks {version}, which was returned to a client");
                return Err(Violation::new("P10", too_soon(&reason)).about(key.as_str()));
            }
            checked_any = true;
        }
        Ok(checked_any)
    }

    /// Records that a node has lost its disk.
    pub fn lost(&mut self, node: NodeId) {
        self.gone.insert(node);
    }

    /// Records a new ring. If it completes a change, a majority of the replicas must have every version returned to
    /// clients, unless as many nodes as acknowledged it are gone.
    ///
    /// # Errors
    ///
    /// Too few replicas have such a version.
    pub(crate) fn ring_decided(
        &mut self,
        hosts: &Hosts<Store>,
        is_purged: IsPurged<'_>,
        ring: &Ring,
    ) -> Result<(), Violation> {
        let evicted =
            ring.members().iter().filter(|(_, member)| member.state == MemberState::Evicted);
        self.gone.extend(evicted.map(|(node, _)| *node));

        // A change begins. Its transfers must carry everything that clients have seen so far.
        if ring.is_joint() {
            self.change = Some(Change {
                epoch: ring.epoch(),
                acknowledged: self.acknowledged.clone(),
                reported: BTreeSet::new(),
            });
            return Ok(());
        }
        self.change = None;

        for (key, returned) in &self.acknowledged {
            let returned = returned.after_purges(key, is_purged);
            let owners = ring.owners(ring.slot_of(key.as_str())).all();
            let has = |owner: &&NodeId| counts_as_holder(hosts, **owner, key, ring, returned);
            let holders = owners.iter().filter(has).count();
            if holders * 2 > owners.len() {
                continue;
            }

            // A missing majority is excused only if the nodes that are gone could be all that acknowledged
            // the write.
            let lost_copies = self.gone.iter().filter(has).count();
            let acks = copies(Level::Quorum, ring.replication().min(owners.len()));
            if lost_copies < acks {
                let detail = format!(
                    "under-replicated write: final ring {} has {} replicas, but only {holders} have {}, which was returned to a client",
                    ring.epoch(),
                    owners.len(),
                    format_version(returned.version)
                );
                return Err(Violation::new("P10", detail).about(key.as_str()));
            }
        }
        Ok(())
    }
}

/// Returns why a running node's own state shows that it is not done with the change of an epoch.
fn unfinished_work(hosts: &Hosts<Store>, id: NodeId, epoch: Epoch) -> Option<&'static str> {
    let node = &hosts.node(id.0)?.node;
    let progress = node.oldest_epoch().cmp(&epoch);
    let (pulls, _) = node.moving();

    match progress {
        Ordering::Less => Some("a shard has an older ring"),
        Ordering::Equal if pulls > 0 => Some("it still has slots to pull"),
        Ordering::Equal | Ordering::Greater => None,
    }
}

/// Like [`has_version`], but a corrupt disk counts too, because it may have lost the evidence.
fn counts_as_holder(
    hosts: &Hosts<Store>,
    node: NodeId,
    key: &Key,
    ring: &Ring,
    returned: Returned,
) -> bool {
    hosts.is_rotten(node.0) || has_version(hosts, node, key, ring, returned)
}

/// Returns whether a node durably has, or had, a version that was returned to clients.
fn has_version(
    hosts: &Hosts<Store>,
    node: NodeId,
    key: &Key,
    ring: &Ring,
    Returned { version, is_permanent }: Returned,
) -> bool {
    if is_permanent {
        stored_durably(hosts, node, key, version)
    } else {
        stored_or_purged(hosts, node, key, ring, version)
    }
}
