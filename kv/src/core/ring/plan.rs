//! Capacity planning: the balance of a cluster as it grows one member at a time, and the balance that random tokens
//! would give.

use std::collections::BTreeMap;

use xxhash_rust::xxh3::xxh3_64;

use super::{ClusterId, Member, MemberState, Ring, RingError, RingValue, allocate};
use crate::core::types::{NodeId, Slot};

/// The number of random rings that a measurement averages.
const DRAWS: u64 = 3;

/// The balance of one ring in a growth plan, computed from its replica table.
#[derive(Clone, Debug, PartialEq)]
pub struct PlanStep {
    /// The number of members.
    pub nodes: usize,
    /// The number of slots that each member replicates, in ascending order.
    pub shares: Vec<usize>,
    /// The number of slot replicas that the latest join moved; a slot with two new replicas counts twice. `None` for
    /// the initial ring.
    pub moved: Option<usize>,
}

impl PlanStep {
    /// Returns the mean share, which is the fair one.
    pub fn mean(&self) -> f64 {
        self.shares.iter().sum::<usize>() as f64 / self.nodes as f64
    }

    /// Returns the largest share as a multiple of the mean.
    pub fn max_over_mean(&self) -> f64 {
        self.shares.last().map_or(0.0, |max| *max as f64 / self.mean())
    }

    /// Returns the moved slots as a multiple of the joiner's fair share.
    pub fn moved_over_fair(&self) -> Option<f64> {
        self.moved.map(|moved| moved as f64 / self.mean())
    }
}

/// Returns each ring from an initial one of `from` members to one of `to`, growing by single joins. While R exceeds the
/// number of members, every member owns every slot. The initial ring has [spread tokens](Ring::with_spread_tokens),
/// as that of servers does.
pub fn grow_spread(
    replication: usize,
    from: usize,
    to: usize,
    size: u16,
) -> Result<Vec<PlanStep>, RingError> {
    grow_from(round_robin(from, replication, size)?.with_spread_tokens(), to)
}

/// Creates an initial ring of `count` members with round-robin tokens.
fn round_robin(count: usize, replication: usize, size: u16) -> Result<Ring, RingError> {
    if count == 0 {
        return Err(RingError::NoMembers);
    }

    let members = allocate::initial(count, size).into_iter().zip(1..);
    let members = members.map(|(tokens, id)| (NodeId(id), member(tokens)));
    first(members.collect(), replication, size)
}

/// Returns each ring from an initial one to one of `to` members.
fn grow_from(mut ring: Ring, to: usize) -> Result<Vec<PlanStep>, RingError> {
    let from = ring.members().len();
    let mut steps = vec![PlanStep { nodes: from, shares: shares(&ring), moved: None }];
    for id in (1..).skip(from).take(to.saturating_sub(from)) {
        let joint = joined(&ring, NodeId(id))?;
        let moved = gained(&joint).values().sum();
        ring = settled(&joint)?;
        let nodes = ring.members().len();
        steps.push(PlanStep { nodes, shares: shares(&ring), moved: Some(moved) });
    }
    Ok(steps)
}

/// Returns, for each R, the largest share as a multiple of the mean if each member draws `tokens` random positions out
/// of 2^64. The result is averaged over several draws.
pub fn random_max_over_mean(nodes: usize, tokens: usize, replications: &[usize]) -> Vec<f64> {
    let mut sums = vec![0.0; replications.len()];
    for draw in 0..DRAWS {
        let mut points: Vec<(u64, usize)> = Vec::with_capacity(nodes * tokens);
        for node in 0..nodes {
            let point = |token| xxh3_64(format!("{draw}/{node}/{token}").as_bytes());
            points.extend((0..tokens).map(|token| (point(token), node)));
        }

        points.sort_unstable();
        for (sum, replication) in sums.iter_mut().zip(replications) {
            *sum += random_share(&points, nodes, *replication);
        }
    }
    sums.into_iter().map(|sum| sum / DRAWS as f64).collect()
}

/// Returns the largest share as a multiple of the mean.
fn random_share(points: &[(u64, usize)], nodes: usize, replication: usize) -> f64 {
    let depth = replication.min(nodes);
    let mut shares = vec![0.0; nodes];
    let mut seen = vec![usize::MAX; nodes];
    let mut before = points.last().map_or(0, |point| point.0);

    for (first, (point, _)) in points.iter().enumerate() {
        // A single point owns the entire ring.
        let gap = if points.len() == 1 { u64::MAX } else { point.wrapping_sub(before) } as f64;
        before = *point;

        // The gap before a point belongs to the next `depth` distinct members.
        let mut found = 0;
        for (_, node) in points[first..].iter().chain(&points[..first]) {
            if seen[*node] != first {
                seen[*node] = first;
                shares[*node] += gap;
                found += 1;
                if found == depth {
                    break;
                }
            }
        }
    }

    let mean = shares.iter().sum::<f64>() / nodes as f64;
    shares.into_iter().fold(0.0, f64::max) / mean
}

fn member(tokens: Vec<Slot>) -> Member {
    let address = String::new();
    let client = String::new();
    Member { address, client, instance: 0, state: MemberState::Active, tokens }
}

/// Creates an initial ring from members whose tokens are already allocated.
fn first(
    members: BTreeMap<NodeId, Member>,
    replication: usize,
    size: u16,
) -> Result<Ring, RingError> {
    RingValue::first(ClusterId(0), members, replication, size).try_into()
}

/// Returns the joint ring that adds one member.
fn joined(ring: &Ring, id: NodeId) -> Result<Ring, RingError> {
    let mut members = ring.members().clone();
    for tokens in allocate::join(&members, 1, ring.replication(), ring.size())? {
        members.insert(id, Member { state: MemberState::Joining, ..member(tokens) });
    }
    ring.next(members)
}

/// Returns the final ring that follows a joint one.
fn settled(joint: &Ring) -> Result<Ring, RingError> {
    let mut members = joint.members().clone();
    members.retain(|_, member| member.state.is_new());
    for member in members.values_mut() {
        member.state = MemberState::Active;
    }
    joint.next(members)
}

/// Returns the number of slots that each member has in the new replica sets, in ascending order.
fn shares(ring: &Ring) -> Vec<usize> {
    let mut shares: Vec<usize> = ring.shares().into_values().collect();
    shares.sort_unstable();
    shares
}

/// Returns the number of slots that each member gains in a joint ring.
fn gained(joint: &Ring) -> BTreeMap<NodeId, usize> {
    let mut gained = BTreeMap::new();
    for slot in 0..joint.size() {
        let owners = joint.owners(Slot(slot));
        for (at, owner) in owners.all().iter().enumerate() {
            if !owners.old().contains(at) {
                *gained.entry(*owner).or_default() += 1;
            }
        }
    }
    gained
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;
    use crate::core::ring::RING_SIZE;

    #[test]
    fn adjacent_tokens_of_one_member_count_once() {
        let points = [(1, 0), (2, 0), (1 << 40, 1)];
        assert!((random_share(&points, 2, 2) - 1.0).abs() < 1e-9, "both members own every slot");
        assert!(
            (random_max_over_mean(1, 1, &[1])[0] - 1.0).abs() < 1e-9,
            "the only member owns every slot"
        );
        // The largest of n random gaps is about ln n times the mean.
        assert!(random_max_over_mean(100, 1, &[1])[0] > 4.0);
    }

    /// Returns an initial ring of `first_members` members.
    fn ring(first_members: usize, replication: usize, size: u16) -> Ring {
        let tokens = allocate::initial(first_members, size);
        let members = (1..).map(NodeId).zip(tokens.into_iter().map(member));
        first(members.collect(), replication, size).unwrap()
    }

    fn max_over_mean(ring: &Ring) -> f64 {
        let shares = shares(ring);
        PlanStep { nodes: shares.len(), shares, moved: None }.max_over_mean()
    }

    fn without(ring: &Ring, leaver: NodeId) -> Ring {
        let mut members = ring.members().clone();
        members.get_mut(&leaver).unwrap().state = MemberState::Leaving;
        settled(&ring.next(members).unwrap()).unwrap()
    }

    #[test]
    #[ignore = "slow without optimization; run by `cargo verify --all`"]
    fn joins_keep_balance_and_move_about_a_fair_share() {
        check_joins(3, 1, 100);
        for replication in [1, 3, 5] {
            for from in [1, 3] {
                check_joins(replication, from, 25);
            }
        }
    }

    #[test]
    #[ignore = "repeats a test at a larger size; run by `cargo verify --long`"]
    fn join_campaign_grows_to_a_hundred_members_at_each_replication_factor() {
        for replication in [1, 3, 5] {
            for from in [1, 3] {
                check_joins(replication, from, 100);
            }
        }
    }

    fn check_joins(replication: usize, from: usize, to: usize) {
        let steps = grow_from(round_robin(from, replication, RING_SIZE).unwrap(), to).unwrap();
        assert_eq!(steps.len(), to + 1 - from);
        for step in steps {
            let context = format!("R={replication} from {from} at {}", step.nodes);
            assert!(step.max_over_mean() <= 1.05, "{context}: {}", step.max_over_mean());
            let moved = step.moved_over_fair().unwrap_or(0.0);
            assert!(moved <= 1.10, "{context}: moved {moved}");
            let mean =
                f64::from(RING_SIZE) * replication.min(step.nodes) as f64 / step.nodes as f64;
            assert!((step.mean() - mean).abs() < 1e-6, "{context}");
        }
    }

    #[test]
    fn initial_rings_are_balanced() {
        for replication in [1, 3, 5] {
            for nodes in 1..=100 {
                let max = max_over_mean(&ring(nodes, replication, RING_SIZE));
                assert!(max <= 1.05, "R={replication} N={nodes}: {max}");
            }
        }
    }

    #[test]
    #[ignore = "slow without optimization; run by `cargo verify --all`"]
    fn every_member_owns_every_slot_up_to_r_members() {
        let all = usize::from(RING_SIZE);
        for (replication, from, to) in [(1, 1, 1), (2, 1, 2), (100, 1, 12), (100, 99, 100)] {
            for step in grow_from(round_robin(from, replication, RING_SIZE).unwrap(), to).unwrap() {
                assert_eq!(step.shares, vec![all; step.nodes]);
                assert!(step.moved.is_none_or(|moved| moved == all));
            }
        }
    }

    #[test]
    fn tiny_ring_admits_joiners_until_slots_run_out() {
        for size in [4, 8] {
            for replication in [1, 3, 9] {
                let mut ring = ring(1, replication, size);
                let mut refused = false;
                for id in 2..=u32::from(size) {
                    match joined(&ring, NodeId(id)) {
                        Ok(joint) => ring = settled(&joint).unwrap(),
                        Err(error) => {
                            assert!(matches!(error, RingError::Full { free: 0, .. }), "{error}");
                            refused = true;
                        }
                    }
                }
                assert!(allocate::join(ring.members(), 0, replication, size).unwrap().is_empty());
                let tokens: usize = ring.members().values().map(|m| m.tokens.len()).sum();
                assert!(refused, "{tokens} tokens of {size}");
                assert_eq!(tokens, usize::from(size), "{tokens} tokens of {size}");
            }
        }
    }

    #[test]
    fn fewer_random_tokens_balance_worse() {
        let [few, many] = [16, 256].map(|tokens| random_max_over_mean(50, tokens, &[1])[0]);
        assert!(few > many, "{few} {many}");
        assert!(many > 1.05, "{few} {many}");
    }

    proptest! {
        #![proptest_config(crate::core::tests::cases(24))]

        #[test]
        fn only_joiners_gain_and_only_last_replicas_lose(
            first_members in 1usize..12,
            replication in 1usize..8,
            joining in 1usize..4,
            leaver in prop::option::of(1u32..4),
        ) {
            let base = ring(first_members, replication, RING_SIZE);
            let mut members = base.members().clone();
            // A member that leaves in the same change keeps its tokens, but does not count toward the balance.
            if let Some(leaving) = leaver.and_then(|id| members.get_mut(&NodeId(id))) {
                leaving.state = MemberState::Leaving;
            }
            let allocate = || allocate::join(&members, joining, replication, RING_SIZE).unwrap();
            let allocated = allocate();
            prop_assert_eq!(&allocated, &allocate());
            let mut stays = members.clone();
            stays.retain(|_, member| member.state.is_new());
            for (id, tokens) in (first_members as u32 + 1..).zip(allocated) {
                let joiner = Member { state: MemberState::Joining, ..member(tokens) };
                members.insert(NodeId(id), joiner.clone());
                stays.insert(NodeId(id), joiner);
            }
            prop_assert!(base.next(members).is_ok());
            prop_assume!(stays.len() > joining);
            let joint = base.next(stays).unwrap();
            for owners in joint.owner_sets() {
                let old: Vec<NodeId> = owners.members(owners.old()).collect();
                let is_new = |id: &NodeId| owners.members(owners.new_set()).any(|new| new == *id);
                let kept = old.iter().take_while(|id| is_new(id)).count();
                prop_assert!(!old[kept..].iter().any(is_new), "only the last replicas may lose a slot");
                let gained = owners.all().len() - old.len();
                let expected = replication.min(joint.members().len()) - kept;
                prop_assert_eq!(gained, expected);
            }
            for id in gained(&joint).keys() {
                prop_assert_eq!(joint.members()[id].state, MemberState::Joining);
            }
        }

        #[test]
        #[ignore = "slow without optimization; run by `cargo verify --all`"]
        fn concurrent_joins_are_balanced(
            replication in prop::sample::select(vec![1usize, 3, 5]), joining in 2usize..20,
        ) {
            let mut members = ring(3, replication, RING_SIZE).members().clone();
            let allocated = allocate::join(&members, joining, replication, RING_SIZE).unwrap();
            members.extend((4..).map(NodeId).zip(allocated.into_iter().map(member)));
            let max = max_over_mean(&first(members, replication, RING_SIZE).unwrap());
            prop_assert!(max <= 1.05, "{}", max);
        }

        #[test]
        #[ignore = "slow without optimization; run by `cargo verify --all`"]
        fn joins_restore_balance_after_leaves(
            first_members in 6usize..40,
            replication in prop::sample::select(vec![1usize, 2, 3, 5]),
            leaves in prop::collection::vec(any::<prop::sample::Index>(), 1..20),
        ) {
            let mut ring = ring(first_members, replication, RING_SIZE);
            for leaver in leaves {
                let ids: Vec<NodeId> = ring.members().keys().copied().collect();
                if ids.len() > replication + 1 {
                    ring = without(&ring, ids[leaver.index(ids.len())]);
                }
            }
            let before = max_over_mean(&ring);
            // A joiner takes slots only from their last replicas, so a first replica loses a slot only after R joins.
            for id in (first_members as u32 + 1..).take(replication) {
                ring = settled(&joined(&ring, NodeId(id)).unwrap()).unwrap();
            }
            let after = max_over_mean(&ring);
            prop_assert!(after <= 1.05 || after < before, "{} after {}", after, before);
        }
    }
}
