//! The ring: an immutable value that lists the members with their tokens and zones, and so determines each slot's
//! replicas.
//!
//! Source: DeCandia et al., "Dynamo" (2007), section 4.2, for the ring and its virtual nodes. The old and new replica
//! sets of a joint ring follow Ongaro and Ousterhout, "Raft" (2014), section 6.

pub(crate) mod admission;
pub mod allocate;
pub(crate) mod capacity;
mod change;
mod features;
mod forced;
mod layout;
mod member;
mod owners;
mod placement;
pub(crate) mod plan;
mod progress;
mod ranges;
pub(crate) mod replacement;
mod slot;
mod spread;
mod succession;
mod table;
mod value;
mod zones;

use std::{
    cmp::Ordering,
    collections::{BTreeMap, BTreeSet},
    hash::{Hash, Hasher},
    sync::Arc,
};

use serde::{Deserialize, Serialize, Serializer};
use xxhash_rust::xxh3::{Xxh3, xxh3_64};

pub use change::{Acceptor, Change, ChangeError, Joiner};
pub use member::{ClusterId, MAX_MEMBERS, Member, MemberState, RingError};
pub use owners::{NodeSet, Owners};
pub use slot::{RING_SIZE, slot_of};
pub use zones::{Placement, PlacementError, ReconfigurationError, Weight, Zone, ZoneLoss};

pub(crate) use self::zones::placement::JoinerPlacements;
use self::{
    features::Feature,
    member::MAX_CANCELLED_JOINS,
    ranges::{ReplicaTable, ranges},
    value::{RingValue, Sections},
};
use crate::core::{
    node_map::NodeMap,
    types::{Epoch, Limits, NodeId, Slot},
};

/// The membership and data placement that all members agree on. A ring is immutable: a change creates a ring of the
/// next epoch.
#[derive(Clone, Debug, Deserialize)]
#[serde(try_from = "RingValue")]
pub struct Ring {
    value: RingValue,
    /// The cached hash of `value`. The model checker hashes rings in every state.
    fingerprint: u64,
    /// The distinct replica sets; `table` maps each slot to one of them. Both are derived, and not part of equality.
    sets: Vec<Arc<Owners>>,
    table: Vec<u16>,
    /// The slots after which the replicas may change, in order. The last one is the ring's last slot.
    range_ends: Vec<u16>,
    /// The number of members that are not joining.
    old_members: usize,
    is_joint: bool,
    /// The state of each member.
    states: NodeMap<MemberState>,
    /// For each member with a zone, the lowest id in that zone.
    zones: NodeMap<NodeId>,
}

impl PartialEq for Ring {
    fn eq(&self, other: &Self) -> bool {
        self.fingerprint == other.fingerprint && self.value == other.value
    }
}

impl Eq for Ring {}

impl PartialOrd for Ring {
    fn partial_cmp(&self, other: &Self) -> Option<Ordering> {
        Some(self.cmp(other))
    }
}

impl Ord for Ring {
    fn cmp(&self, other: &Self) -> Ordering {
        self.value.cmp(&other.value)
    }
}

impl Hash for Ring {
    fn hash<H: Hasher>(&self, state: &mut H) {
        self.fingerprint.hash(state);
    }
}

impl Serialize for Ring {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        self.value.serialize(serializer)
    }
}

impl TryFrom<RingValue> for Ring {
    type Error = RingError;

    fn try_from(value: RingValue) -> Result<Self, RingError> {
        value.check()?;

        let ReplicaTable { sets, table, range_ends } = value.derive();
        let mut hasher = Xxh3::new();
        value.hash(&mut hasher);
        let states: NodeMap<_> =
            value.members.iter().map(|(id, member)| (*id, member.state)).collect();
        let old_members = states.values().filter(|state| state.is_old()).count();
        let is_joint = value.is_joint();
        let fingerprint = hasher.finish();
        let zones = NodeMap::default();
        let ring = Self {
            value,
            fingerprint,
            sets,
            table,
            range_ends,
            old_members,
            is_joint,
            states,
            zones,
        };

        // Zones are looked up through the ring, so their index is added last.
        let mut firsts = BTreeMap::new();
        let first_in_zone = |id| Some((id, *firsts.entry(ring.zone_of(id)?).or_insert(id)));
        let zones = ring.states.keys().filter_map(first_in_zone).collect();
        Ok(Self { zones, ..ring })
    }
}

impl Ring {
    /// Creates a cluster's initial ring. `addresses` become the members n1, n2, … in order, so the same list yields the
    /// same ring on every node. The tokens are dealt round-robin; servers go on to [spread](Ring::with_spread_tokens) them.
    pub fn form(addresses: &[String], replication: usize, size: u16) -> Result<Self, RingError> {
        let count = addresses.len();
        let limit = MAX_MEMBERS.min(usize::from(size));
        if count > limit {
            return Err(RingError::TooManyMembers { given: count, limit, size });
        }
        if count == 0 {
            return Err(RingError::NoMembers);
        }
        if replication == 0 || replication > MAX_MEMBERS {
            return Err(RingError::Replication { replication, members: count });
        }
        let mut seen = BTreeSet::new();
        if let Some(duplicate) = addresses.iter().find(|address| !seen.insert(*address)) {
            return Err(RingError::Address(duplicate.clone()));
        }

        let mut members = BTreeMap::new();
        for (index, (address, tokens)) in
            addresses.iter().zip(allocate::initial(count, size)).enumerate()
        {
            let id = NodeId(u32::try_from(index + 1).expect("at most MAX_MEMBERS"));
            let address = address.clone();
            let state = MemberState::Active;
            let member = Member { address, client: String::new(), instance: 0, state, tokens };
            members.insert(id, member);
        }

        // Every initial member derives the same id from the same flags, without a message.
        let identity = format!("{size}/{replication}/{}", addresses.join(","));
        let cluster = ClusterId(xxh3_64(identity.as_bytes()));
        RingValue::first(cluster, members, replication, size).try_into()
    }

    /// Sets the key and value limits of an initial ring. Different limits yield a different cluster id.
    pub fn with_limits(self, limits: Limits) -> Result<Self, RingError> {
        if limits == self.value.limits {
            return Ok(self);
        }
        let identity = format!("{}/{}/{}", self.value.cluster, limits.key, limits.value);
        let cluster = ClusterId(xxh3_64(identity.as_bytes()));
        RingValue { cluster, limits, ..self.value }.try_into()
    }

    /// Mixes a cluster name into the cluster id of an initial ring. An empty name changes nothing.
    pub fn named(self, name: &str) -> Result<Self, RingError> {
        if name.is_empty() {
            return Ok(self);
        }
        let identity = format!("{}/name/{name}", self.value.cluster);
        let cluster = ClusterId(xxh3_64(identity.as_bytes()));
        RingValue { cluster, ..self.value }.try_into()
    }

    /// Returns whether the cluster was formed by one member, and no other has ever joined it.
    pub fn has_always_had_one_member(&self) -> bool {
        self.value.next_id == NodeId(2)
    }

    /// Creates the ring of the next epoch, with these members. They keep their zones and weights.
    pub fn next(&self, members: BTreeMap<NodeId, Member>) -> Result<Self, RingError> {
        self.successor(members, self.value.sections.clone())
    }

    fn successor(
        &self,
        members: BTreeMap<NodeId, Member>,
        sections: Sections,
    ) -> Result<Self, RingError> {
        let epoch = Epoch(self.value.epoch.0 + 1);
        let after_highest =
            members.keys().max().map_or(NodeId(1), |id| NodeId(id.0.saturating_add(1)));
        let next_id = self.value.next_id.max(after_highest);
        let given_up = self.cancelled_joins_with(&members);
        RingValue { epoch, next_id, members, given_up, sections, ..self.value }
            .normalized()
            .try_into()
    }

    /// Returns whether a process's join was cancelled, by an operator or because the process stopped responding.
    pub fn is_join_cancelled(&self, instance: u64) -> bool {
        self.value.given_up.contains(&instance)
    }

    /// Returns the cancelled joins of a successor ring that has these members.
    fn cancelled_joins_with(&self, members: &BTreeMap<NodeId, Member>) -> Vec<u64> {
        let dropped = self.members().iter().filter(|(id, member)| {
            member.state == MemberState::Joining && !members.contains_key(id)
        });
        let mut all = self.value.given_up.clone();
        all.extend(dropped.map(|(_, member)| member.instance));
        all.drain(..all.len().saturating_sub(knob!(MAX_CANCELLED_JOINS)));
        all
    }

    /// Returns the cluster id.
    pub fn cluster(&self) -> ClusterId {
        self.value.cluster
    }

    /// Returns the epoch.
    pub fn epoch(&self) -> Epoch {
        self.value.epoch
    }

    /// Returns the number of slots.
    pub fn size(&self) -> u16 {
        self.value.size
    }

    /// Returns the replication factor R: the number of distinct members that store each key.
    pub fn replication(&self) -> usize {
        self.value.policy.factor()
    }

    /// Returns whether conditional writes are enabled.
    pub fn has_conditional_writes(&self) -> bool {
        self.value.policy.has(Feature::ConditionalWrites)
    }

    /// Enables conditional writes in a ring that no node has adopted yet. The cluster id stays.
    #[must_use]
    pub fn with_conditional_writes(self) -> Self {
        let policy = self.value.policy.with(Feature::ConditionalWrites);
        RingValue { policy, ..self.value }.try_into().expect("the ring stays valid")
    }

    /// Returns the next ring with conditional writes enabled, unless they are already or the ring is joint.
    pub(crate) fn upgraded(&self) -> Option<Ring> {
        let next = (!self.has_conditional_writes() && !self.is_joint())
            .then(|| self.next(self.members().clone()))?;
        Some(next.ok()?.with_conditional_writes())
    }

    /// Returns the key and value limits.
    pub fn limits(&self) -> Limits {
        self.value.limits
    }

    /// Returns the members by id.
    pub fn members(&self) -> &BTreeMap<NodeId, Member> {
        &self.value.members
    }

    /// Returns the number of old members: all except those that are joining.
    pub fn old_members(&self) -> usize {
        self.old_members
    }

    /// Returns whether a membership change is in progress.
    pub fn is_joint(&self) -> bool {
        self.is_joint
    }

    /// Returns the state of each member, in a map that is faster to query than [`Ring::members`].
    pub fn states(&self) -> &NodeMap<MemberState> {
        &self.states
    }

    /// Returns whether a node is a member.
    #[inline]
    pub fn has(&self, node: NodeId) -> bool {
        self.states.get(node).is_some()
    }

    /// Returns the slot of a key.
    pub fn slot_of(&self, key: &(impl AsRef<[u8]> + ?Sized)) -> Slot {
        slot_of(key, self.value.size)
    }

    /// Returns the other members that share a slot with `node`, in ascending order.
    pub fn peers_of(&self, node: NodeId) -> Vec<NodeId> {
        let shared = self.sets.iter().filter(|owners| owners.position(node).is_some());
        let peers: NodeMap<()> =
            shared.flat_map(|owners| owners.all()).map(|peer| (*peer, ())).collect();
        peers.keys().filter(|peer| *peer != node).collect()
    }

    /// Returns the ring's distinct replica sets.
    pub fn owner_sets(&self) -> impl Iterator<Item = &Owners> {
        self.sets.iter().map(Arc::as_ref)
    }

    /// Returns the distinct replica sets, each with its number of slots.
    pub(crate) fn set_sizes(&self) -> Vec<(&Owners, usize)> {
        let mut sizes = Vec::from_iter(self.owner_sets().map(|owners| (owners, 0)));
        for (end, length) in ranges(&self.range_ends) {
            let set = self.table[usize::from(end.0)];
            let (_, slots) = &mut sizes[usize::from(set)];
            *slots += length;
        }
        sizes
    }

    /// Returns the replicas of a slot.
    #[inline]
    pub fn owners(&self, slot: Slot) -> &Arc<Owners> {
        let set = self.table[usize::from(slot.0)];
        &self.sets[usize::from(set)]
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn addresses(count: usize) -> Vec<String> {
        (1..=count).map(|n| format!("host{n}:7")).collect()
    }

    fn ring(count: usize, replication: usize) -> Ring {
        Ring::form(&addresses(count), replication, RING_SIZE).unwrap()
    }

    #[test]
    fn each_slot_has_r_distinct_replicas() {
        for (count, replication) in
            [(1, 1), (1, 3), (2, 1), (2, 2), (3, 3), (3, 5), (5, 3), (100, 5), (100, 100)]
        {
            let ring = ring(count, replication);
            for slot in 0..RING_SIZE {
                let owners = ring.owners(Slot(slot));
                let distinct: BTreeSet<_> = owners.all().iter().collect();
                assert_eq!(distinct.len(), replication.min(count), "all members where R ≥ N");
                assert_eq!(owners.old(), owners.new_set());
            }
        }
    }

    #[test]
    fn cluster_name_changes_cluster_id() {
        let named = |name| ring(3, 3).named(name).unwrap().cluster();
        assert_eq!(named(""), ring(3, 3).cluster());
        assert_ne!(named("a"), named(""));
        assert_ne!(named("a"), named("b"));
    }

    #[test]
    fn membership_changes_require_a_joint_ring() {
        let ring = ring(3, 3);
        let mut fewer = ring.members().clone();
        fewer.remove(&NodeId(3));
        assert!(!ring.may_be_followed_by(&ring.next(fewer).unwrap()));

        let mut elsewhere = ring.members().clone();
        elsewhere.get_mut(&NodeId(3)).unwrap().client = "host3:8".into();
        let next = ring.next(elsewhere).unwrap();
        assert!(ring.may_be_followed_by(&next));
        assert_ne!(ring, next);
    }

    #[test]
    fn replicas_are_clockwise_successors_and_wrap_around() {
        let ring = ring(3, 2);
        let mut tokens: Vec<(Slot, NodeId)> = Vec::new();
        for (id, member) in ring.members() {
            tokens.extend(member.tokens.iter().map(|token| (*token, *id)));
        }
        tokens.sort();

        for slot in (0..RING_SIZE).step_by(97).chain([RING_SIZE - 1]) {
            let after = tokens.iter().filter(|(token, _)| token.0 >= slot);
            let mut expected: Vec<NodeId> = Vec::new();
            for (_, id) in after.chain(tokens.iter()) {
                if expected.len() < 2 && !expected.contains(id) {
                    expected.push(*id);
                }
            }
            assert_eq!(ring.owners(Slot(slot)).all(), expected, "slot {slot}");
        }
    }

    #[test]
    fn initial_ring_balances_slots() {
        for count in [1, 3, 7, 100] {
            let ring = ring(count, 1);
            let mut shares: BTreeMap<NodeId, usize> = BTreeMap::new();
            for slot in 0..RING_SIZE {
                *shares.entry(ring.owners(Slot(slot)).all()[0]).or_default() += 1;
            }
            let mean = f64::from(RING_SIZE) / count as f64;
            let max_share = *shares.values().max().unwrap() as f64;
            assert!(max_share / mean < 1.1, "{count} members: {max_share} against {mean}");
        }
    }

    #[test]
    fn joint_replica_sets_exclude_joining_or_leaving_members() {
        let base = ring(4, 3);
        let mut members = base.members().clone();
        members.get_mut(&NodeId(3)).unwrap().state = MemberState::Leaving;
        members.get_mut(&NodeId(4)).unwrap().state = MemberState::Joining;
        let joint = base.next(members).unwrap();

        assert!(joint.is_joint());
        assert_eq!(joint.epoch(), Epoch(2));
        for slot in 0..RING_SIZE {
            let owners = joint.owners(Slot(slot));
            let old: BTreeSet<_> = owners.members(owners.old()).collect();
            let new: BTreeSet<_> = owners.members(owners.new_set()).collect();
            assert_eq!(old, BTreeSet::from([NodeId(1), NodeId(2), NodeId(3)]));
            assert_eq!(new, BTreeSet::from([NodeId(1), NodeId(2), NodeId(4)]));
            assert_eq!(owners.all().len(), 4);
        }
    }

    #[test]
    fn invalid_bootstrap_parameters_are_rejected() {
        let form = |count, replication| Ring::form(&addresses(count), replication, RING_SIZE);
        assert!(matches!(form(0, 1), Err(RingError::NoMembers)));
        assert!(matches!(form(3, 0), Err(RingError::Replication { .. })));
        assert!(matches!(form(3, MAX_MEMBERS + 1), Err(RingError::Replication { .. })));
        assert!(matches!(form(201, 3), Err(RingError::TooManyMembers { .. })));
        let duplicate = ["a:1".to_string(), "a:1".to_string()];
        assert!(matches!(Ring::form(&duplicate, 1, RING_SIZE), Err(RingError::Address(_))));
    }

    #[test]
    fn member_id_must_leave_room_for_the_step_of_a_version() {
        let first = ring(1, 1);
        for (id, is_valid) in [(0, false), ((1 << 20) - 1, true), (1 << 20, false)] {
            let next = first.next([(NodeId(id), first.members()[&NodeId(1)].clone())].into());
            assert_eq!(next.err(), (!is_valid).then_some(RingError::Id(NodeId(id))));
        }
    }

    #[test]
    fn successor_ring_with_altered_invariant_field_is_rejected() {
        let first = ring(3, 3);
        let join = Change::Join(Joiner::new("host4:7", 4));
        let next = first.after(&BTreeSet::from([join]), false).unwrap();
        assert!(first.may_be_followed_by(&next));

        let mutations: [fn(&mut RingValue); 6] = [
            |value| value.cluster.0 ^= 1,
            |value| value.policy = features::Policy::new(2),
            |value| value.limits.key += 1,
            |value| value.epoch.0 += 1,
            |value| value.epoch.0 -= 1,
            |value| value.given_up.push(7),
        ];

        for mutate in mutations {
            let mut value = next.value.clone();
            mutate(&mut value);
            let other = Ring::try_from(value).unwrap();
            assert!(!first.may_be_followed_by(&other), "{:?}", other.value);
        }
    }

    #[test]
    fn forced_ring_is_final_drops_lost_members_and_skips_epochs() {
        let base = ring(3, 3);
        let forced = |gone: &[u32]| {
            let gone = gone.iter().copied().map(NodeId).collect();
            base.forced(NodeId(3), &gone)
        };

        let ring = forced(&[1, 2]).unwrap();
        assert_eq!((ring.epoch(), ring.is_joint()), (Epoch(1_001), false));
        assert_eq!(ring.members().keys().collect::<Vec<_>>(), [&NodeId(3)]);

        assert_eq!(forced(&[1]), Err(ChangeError::NoNeed));
        assert_eq!(forced(&[1, 9]), Err(ChangeError::NoMember(NodeId(9))));
        assert_eq!(forced(&[1, 2, 3]), Err(ChangeError::Ring(RingError::NoMembers)));
    }

    /// The surviving member must not be left out of its own forced ring, which would then be empty.
    #[test]
    fn forced_ring_keeps_survivor_that_was_evicted() {
        let me = NodeId(1);
        let gone = [2, 3, 4].map(NodeId).into();
        let evicted = ring(4, 3).after(&[Change::Evict(me)].into(), false).unwrap();
        let alone = evicted.forced(me, &gone).unwrap();
        assert_eq!(alone.members().keys().collect::<Vec<_>>(), [&me]);
    }

    /// If one of four members left while another was evicted, each key would have two replicas instead of three.
    #[test]
    fn eviction_reverts_leave_that_would_break_replication() {
        let changes = [Change::Leave(NodeId(1)), Change::Evict(NodeId(2))];
        let both = ring(4, 3).after(&changes.clone().into(), false).unwrap();
        let [leave, evict] = changes.map(|change| BTreeSet::from([change]));
        let one_by_one = ring(4, 3).after(&leave, false).unwrap().after(&evict, false).unwrap();

        for ring in [both, one_by_one] {
            let states: Vec<MemberState> =
                ring.members().values().map(|member| member.state).collect();
            let active = MemberState::Active;
            assert_eq!(states, [active, MemberState::Evicted, active, active]);
        }
    }

    /// Two members may leave because two join. If a joiner then dies, fewer than R members would remain.
    #[test]
    fn dead_joiner_reverts_leaves_to_keep_r_members() {
        let join = |name: &str, instance| Change::Join(Joiner::new(name, instance));
        let leave = |node| Change::Leave(NodeId(node));
        for (replication, joins, leaves) in [(3, 2, 2), (1, 1, 3)] {
            let mut changes: BTreeSet<Change> = (1..=leaves).map(leave).collect();
            changes.extend((0..joins).map(|at| join(&format!("new{at}:1"), 7 + at)));
            let joint = ring(3, replication).after(&changes, false).unwrap();

            let states = |ring: &Ring, state: MemberState| {
                ring.members().values().filter(|member| member.state == state).count()
            };
            assert_eq!(states(&joint, MemberState::Leaving), leaves as usize);

            let died = [Change::Evict(NodeId(4))].into();
            assert!(joint.is_due(&died, false));
            let next = joint.after(&died, false).unwrap();
            assert!(joint.may_be_followed_by(&next));
            let stay = next.members().values().filter(|member| member.state.is_new()).count();
            assert_eq!(stay, replication);
        }
    }

    #[test]
    fn leave_below_r_members_proceeds_unless_none_would_remain() {
        let after = |ring: &Ring, change| ring.after(&[change].into(), false).unwrap();
        let leaver = |ring: &Ring| ring.members()[&NodeId(1)].state;
        let leaving = after(&ring(3, 5), Change::Leave(NodeId(1)));
        let one_stays = after(&leaving, Change::Evict(NodeId(2)));
        assert_eq!(leaver(&one_stays), MemberState::Leaving);
        assert_eq!(leaver(&after(&one_stays, Change::Evict(NodeId(3)))), MemberState::Active);
    }

    #[test]
    fn ring_round_trips_and_invalid_ring_fails_to_decode() {
        let ring = ring(3, 2);
        let bytes = postcard::to_stdvec(&ring).unwrap();
        assert_eq!(postcard::from_bytes::<Ring>(&bytes).unwrap(), ring);

        let mut value = ring.value;
        value.members.get_mut(&NodeId(1)).unwrap().tokens.push(Slot(RING_SIZE));
        let bytes = postcard::to_stdvec(&value).unwrap();
        assert!(postcard::from_bytes::<Ring>(&bytes).is_err());
    }
}
