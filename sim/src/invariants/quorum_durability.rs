//! What a majority has when a client is answered, and when a member or all of them are done with a change of the ring. A
//! history shows that something was wrong only once somebody reads at the right time from the right owners; here it is seen
//! at once.

use crate::text::as_text::AsText as _;
use std::{
    cmp::Ordering,
    collections::{BTreeMap, BTreeSet},
};

use harness::{
    violation::Violation,
    world::{INVARIANT, host::Hosts},
};
use kv::core::{
    message::{Body, Message, TopologyBody},
    quorum::Level,
    record::{Record, Version},
    ring::{MemberState, Ring},
    types::{Epoch, Key, NodeId},
};

use super::ring_history::Rings;
use crate::{
    properties::durability::copies,
    scenario::Action,
    system::{
        Answer, Done, Store, inspect,
        journal_view::{had, had_it},
    },
    text::versions::shown,
};

/// Whether an owner forgot a tombstone of a key that is no older than this version.
type IsForgotten<'a> = &'a dyn Fn(&Key, Version) -> bool;

/// What is needed to look at answers.
#[derive(Default)]
pub struct Answers {
    /// When each node had its ring for certain: its shards are told then.
    rings_since: BTreeMap<NodeId, u64>,
    /// The newest version of each key that clients were told of at QUORUM or above, and whether it is a value for good: what
    /// is deleted or has a deadline, an owner may have forgotten, or never have needed.
    told: BTreeMap<Key, (Version, bool)>,
    /// Who was evicted, or lost its disk.
    gone: BTreeSet<NodeId>,
    /// The change that is under way.
    change: Option<Change>,
}

/// A joint ring.
struct Change {
    epoch: Epoch,
    /// What clients were told of before any node had that ring.
    told: BTreeMap<Key, (Version, bool)>,
    /// The members that have reported their part of it as done.
    reported: BTreeSet<NodeId>,
}

impl Answers {
    /// A node has a new ring.
    pub fn has_ring(&mut self, node: NodeId, at_us: u64) {
        self.rings_since.insert(node, at_us);
    }

    /// What is answered at QUORUM or above is on the disks of a majority of the owners: of the old ones, and of the new
    /// ones where all of it happened on one ring.
    ///
    /// # Errors
    ///
    /// It is not.
    pub fn check(
        &mut self,
        hosts: &Hosts<Store>,
        rings: &Rings,
        is_forgotten: IsForgotten<'_>,
        (done, answer): (&Done, &Answer),
    ) -> Result<(), Violation> {
        let (version, lasts) = match answer {
            Answer::Written(version) => (*version, matches!(done.action, Action::Put(..))),
            Answer::Found(Some(Record { version, value })) => {
                let lasts = value.as_ref().is_some_and(|value| value.deadline().is_none());
                (*version, lasts)
            }
            Answer::Found(None) | Answer::Listed(_) => return Ok(()),
        };
        if !done.action.level().is_majority() {
            return Ok(());
        }
        let (coordinator, ring) = (NodeId(done.node), rings.last());
        let key = Key::trusted(done.action.key());
        let lasts = lasts && !is_forgotten(&key, version);
        let epoch = inspect(hosts, coordinator, |node| node.inspect_key(&key, |s| s.epoch()));
        if epoch != Some(ring.epoch()) {
            return Ok(());
        }
        let owners = ring.owners(ring.slot_of(key.as_str()));
        let has = |owner: &NodeId| {
            hosts.is_rotten(owner.0) || has_of(hosts, *owner, &key, ring, (version, lasts))
        };
        let since = self.rings_since.get(&coordinator).copied().unwrap_or_default();
        let is_on_one_ring = done.invoked_us > since;
        let sets = [Some(owners.old()), is_on_one_ring.then(|| owners.new_set())];
        for set in sets.into_iter().flatten() {
            let holders = owners.members(set).filter(has).count();
            if holders * 2 <= set.len() {
                let what = format!(
                    "{coordinator} answers with {}, which {holders} of {} owners have for certain",
                    shown(version),
                    set.len()
                );
                return Err(Violation::new("P10", what).about(key.as_str()));
            }
        }
        let told = self.told.entry(key).or_insert((version, lasts));
        // Of one version, one that is over was a value once.
        *told = if version == told.0 {
            (version, lasts && told.1)
        } else {
            (*told).max((version, lasts))
        };
        Ok(())
    }

    /// A node took a step. If it reports its part of the newest ring as done, all its shards are at that ring, with nothing
    /// left to pull. And of each slot that it had to pull it has all that clients were told of before, unless an
    /// old owner or a copy is lost. Whether there was any such key.
    ///
    /// # Errors
    ///
    /// It reports too soon.
    pub fn check_report(
        &mut self,
        hosts: &Hosts<Store>,
        ring: &Ring,
        is_forgotten: IsForgotten<'_>,
        id: NodeId,
    ) -> Result<bool, Violation> {
        let Some(Change { epoch, told, reported }) = &mut self.change else { return Ok(false) };
        let is_report = |message: &Message| {
            message.epoch == *epoch && matches!(message.body, Body::Topology(TopologyBody::Synced))
        };
        if !hosts.sends(id.0, |message| is_report(message)) || !reported.insert(id) {
            return Ok(false);
        }
        let too_soon = |why: &str| format!("{id} reports its part of {epoch} as done, but {why}");
        match inspect(hosts, id, |node| (node.oldest_epoch().cmp(epoch), node.moving().0)) {
            Some((Ordering::Less, _)) => {
                return Err(Violation::new(INVARIANT, too_soon("a shard has an older ring")));
            }
            Some((Ordering::Equal, 1..)) => {
                return Err(Violation::new(INVARIANT, too_soon("it still has slots to pull")));
            }
            Some((Ordering::Equal | Ordering::Greater, _)) | None => {}
        }
        let is_lost = |node: &NodeId| self.gone.contains(node) || hosts.is_rotten(node.0);
        let lost: Vec<NodeId> = hosts.nodes().map(NodeId).filter(is_lost).collect();
        let mut has_looked = false;
        for (key, (version, lasts)) in told {
            let owners = ring.owners(ring.slot_of(key.as_str()));
            let (old, new) = (owners.old(), owners.new_set());
            let is_in = |set, node| owners.members(set).any(|owner| owner == node);
            let pulls = is_in(new, id) && (!is_in(old, id) || new.len() < old.len());
            let told = (*version, *lasts && !is_forgotten(key, *version));
            let has = |node| has_of(hosts, node, key, ring, told);
            if !pulls || lost.iter().any(|node| is_in(old, *node) || has(*node)) {
                continue;
            }
            if !has(id) {
                let why = format!("it lacks {}, which clients were told of", shown(*version));
                return Err(Violation::new("P10", too_soon(&why)).about(key.as_str()));
            }
            has_looked = true;
        }
        Ok(has_looked)
    }

    /// A node has lost its disk.
    pub fn lost(&mut self, node: NodeId) {
        self.gone.insert(node);
    }

    /// There is a new ring. Where a change is over, a majority of the owners has all that clients were told of: unless as
    /// many as acknowledged it are gone.
    ///
    /// # Errors
    ///
    /// It has not.
    pub fn moved(
        &mut self,
        hosts: &Hosts<Store>,
        is_forgotten: IsForgotten<'_>,
        ring: &Ring,
    ) -> Result<(), Violation> {
        let evicted = ring.members().iter().filter(|(_, of)| of.state == MemberState::Evicted);
        self.gone.extend(evicted.map(|(node, _)| *node));
        self.change = ring.is_joint().then(|| Change {
            epoch: ring.epoch(),
            told: self.told.clone(),
            reported: BTreeSet::new(),
        });
        if ring.is_joint() {
            return Ok(());
        }
        for (key, (version, lasts)) in &self.told {
            let told = (*version, *lasts && !is_forgotten(key, *version));
            let owners = ring.owners(ring.slot_of(key.as_str())).all();
            let has = |owner: &&NodeId| {
                hosts.is_rotten(owner.0) || has_of(hosts, **owner, key, ring, told)
            };
            let holders = owners.iter().filter(has).count();
            if holders * 2 > owners.len() {
                continue;
            }
            let gone = self.gone.iter().filter(has).count();
            if gone < copies(Level::Quorum, ring.replication().min(owners.len())) {
                let what = format!(
                    "the ring {} is final, and of its {} owners {holders} have {}, which clients were told of",
                    ring.epoch(),
                    owners.len(),
                    shown(told.0)
                );
                return Err(Violation::new("P10", what).about(key.as_str()));
            }
        }
        Ok(())
    }
}

/// Whether a node has, or had, what clients were told of.
fn has_of(
    hosts: &Hosts<Store>,
    node: NodeId,
    key: &Key,
    ring: &Ring,
    (version, lasts): (Version, bool),
) -> bool {
    if lasts { had_it(hosts, node, key, version) } else { had(hosts, node, key, ring, version) }
}
