//! Deals the tokens of an initial ring again, so that each member has many different successors.
//!
//! A token's *successors* are the members of the next R tokens. When its member leaves, each of them gains one gap. In
//! the round-robin order of [`allocate::initial`](super::allocate::initial), all tokens of a member have the same
//! successors, so R members gain everything.
//!
//! A local search starts from that order. It swaps the members of two tokens in one *round*, which has one token of each
//! member, unless that raises the cost: the sum, over all pairs of members, of the square of how often one succeeds the
//! other. The shares stay even, because the gaps stay as they are, and no member ever succeeds itself.
//!
//! Each initial member runs the search alone, so it uses only integers and a fixed hash function.
//!
//! Source: DeCandia et al., "Dynamo" (2007), section 4.2, for the aim that a lost node's load is evenly dispersed.

use xxhash_rust::xxh3::{Xxh3, xxh3_64};

use super::{ClusterId, Ring, RingValue, layout::Layout};
use crate::core::types::Epoch;

/// The number of swaps that the search tries for each token. Twice as many hardly lower the largest gain.
const SWAPS_PER_TOKEN: usize = 16;

/// Tokens whose gaps differ by more than one part in this many are not swapped, so the swaps change no member's share
/// as first replica by more than 3%. With many members, the slot by which gaps are rounded is more than that.
const GAP_PARTS: usize = 32;

impl Ring {
    /// Deals the tokens of an initial ring again, so that many members share the slots of one that leaves. Servers form
    /// their first ring in this way. The shares stay even.
    ///
    /// Other tokens yield another cluster id, so that nodes which deal differently reject each other. A ring of at most
    /// R + 1 members is returned as it is: all the other members succeed each one already. So is a ring of a
    /// later epoch.
    #[must_use]
    pub fn with_spread_tokens(self) -> Self {
        if self.epoch() != Epoch(1) || self.members().len() <= self.replication() + 1 {
            return self;
        }

        let layout = self.spread_layout();
        let mut members = self.members().clone();
        for (index, member) in members.values_mut().enumerate() {
            member.tokens = layout.tokens_of(index);
        }
        if members == *self.members() {
            return self;
        }

        // The id covers the tokens themselves, so it also distinguishes any later way to deal them.
        let mut identity = Xxh3::new();
        identity.update(format!("{}/tokens/", self.cluster()).as_bytes());
        for token in members.values().flat_map(|member| &member.tokens) {
            identity.update(&token.0.to_le_bytes());
        }
        let cluster = ClusterId(identity.digest());
        RingValue { cluster, members, ..self.value }.try_into().expect("the ring stays valid")
    }

    /// Returns the tokens after the search, with the members numbered in the order of their ids.
    fn spread_layout(&self) -> Layout {
        let mut before = Layout::new(self.size());
        for member in self.members().values() {
            let index = before.add_member();
            for token in &member.tokens {
                before.insert(token.0.into(), index);
            }
        }

        let mut after = Layout::new(self.size());
        for _ in self.members() {
            after.add_member();
        }
        for (token, member) in before.tokens().iter().zip(search(&before, self.replication())) {
            after.insert(token.at, member);
        }
        after
    }
}

/// Returns a new member for each token of the layout, in ring order.
fn search(layout: &Layout, replication: usize) -> Vec<usize> {
    let tokens = layout.tokens().len();
    let members = layout.members();
    let mut order = Order::new(layout, replication);

    for attempt in 0..SWAPS_PER_TOKEN * tokens {
        let one = attempt % tokens;
        let round_start = one - one % members;
        let offset = xxh3_64(&(attempt as u64).to_le_bytes()) % members as u64;
        let other = (round_start + offset as usize) % tokens;

        let gap = layout.gap(one);
        let other_gap = layout.gap(other);
        if gap.abs_diff(other_gap) * GAP_PARTS <= gap.min(other_gap) {
            order.try_swap(one, other);
        }
    }
    order.member_at
}

/// The state of the search. Tokens and members are identified by their indexes.
struct Order {
    /// The member of each token, in ring order.
    member_at: Vec<usize>,
    replication: usize,
    /// `successions[leaver][heir]` is the number of gaps that `heir` gains when `leaver` leaves.
    successions: Vec<Vec<usize>>,
    /// The sum of the squares of `successions`.
    cost: usize,
}

impl Order {
    fn new(layout: &Layout, replication: usize) -> Self {
        let member_at = Vec::from_iter(layout.tokens().iter().map(|token| token.member));
        let mut successions = vec![vec![0; layout.members()]; layout.members()];
        for (token, leaver) in member_at.iter().enumerate() {
            for distance in 1..=replication {
                let heir = member_at[(token + distance) % member_at.len()];
                successions[*leaver][heir] += 1;
            }
        }

        let cost = successions.iter().flatten().map(|count| count * count).sum();
        Self { member_at, replication, successions, cost }
    }

    /// Swaps the members of two tokens, unless a member would succeed itself or the cost would rise. A swap at equal
    /// cost is kept, because it may open the way to a better one.
    fn try_swap(&mut self, one: usize, other: usize) {
        if one == other || !self.may_move(one, other) || !self.may_move(other, one) {
            return;
        }

        let cost_before = self.cost;
        self.swap(one, other);
        if self.cost > cost_before {
            self.swap(one, other);
        }
    }

    /// Returns whether the member of the token `from` has no other token within R of the token `to`.
    fn may_move(&self, from: usize, to: usize) -> bool {
        let member = self.member_at[from];
        let is_obstacle = |token: usize| token != from && self.member_at[token] == member;
        (1..=self.replication).all(|distance| {
            let (earlier, later) = self.neighbors(to, distance);
            !is_obstacle(earlier) && !is_obstacle(later)
        })
    }

    /// Returns the tokens at a distance before and after `token`, wrapping around.
    fn neighbors(&self, token: usize, distance: usize) -> (usize, usize) {
        let tokens = self.member_at.len();
        ((token + tokens - distance) % tokens, (token + distance) % tokens)
    }

    fn swap(&mut self, one: usize, other: usize) {
        let member = self.member_at[one];
        self.assign(one, self.member_at[other]);
        self.assign(other, member);
    }

    /// Gives a token to the member `new`.
    fn assign(&mut self, token: usize, new: usize) {
        let old = std::mem::replace(&mut self.member_at[token], new);
        for distance in 1..=self.replication {
            let (earlier, later) = self.neighbors(token, distance);
            let leaver = self.member_at[earlier];
            let heir = self.member_at[later];
            self.move_succession((leaver, old), (leaver, new));
            self.move_succession((old, heir), (new, heir));
        }
    }

    /// Moves one succession between two pairs of a leaver and its heir, and updates the cost.
    fn move_succession(&mut self, from: (usize, usize), to: (usize, usize)) {
        // The squares of n and n + 1 differ by 2n + 1.
        let count = &mut self.successions[from.0][from.1];
        *count -= 1;
        self.cost -= 2 * *count + 1;

        let count = &mut self.successions[to.0][to.1];
        self.cost += 2 * *count + 1;
        *count += 1;
    }
}

#[cfg(test)]
mod tests {
    use std::collections::{BTreeMap, BTreeSet};

    use proptest::prelude::*;

    use super::*;
    use crate::core::{
        ring::{
            MAX_MEMBERS, Placement, RING_SIZE, Weight, allocate::TOKENS_PER_MEMBER,
            features::Policy, plan, zones::Side,
        },
        types::{NodeId, Slot},
    };

    fn round_robin(members: usize, replication: usize, size: u16) -> Ring {
        let addresses = Vec::from_iter((1..=members).map(|n| format!("host{n}:7")));
        Ring::form(&addresses, replication, size).unwrap()
    }

    fn spread(members: usize, replication: usize) -> Ring {
        round_robin(members, replication, RING_SIZE).with_spread_tokens()
    }

    /// Returns the most that any one leave adds to any member, as a fraction of that member's share.
    fn max_gain(ring: &Ring) -> f64 {
        // With one more replica, each set ends with the member that takes the place of any other.
        let policy = Policy::new(ring.replication() + 1);
        let deeper = Ring::try_from(RingValue { policy, ..ring.value.clone() }).unwrap();

        let mut gains: BTreeMap<(NodeId, NodeId), usize> = BTreeMap::new();
        for (owners, slots) in deeper.set_sizes() {
            let (heir, replicas) = owners.all().split_last().unwrap();
            for leaver in replicas {
                *gains.entry((*leaver, *heir)).or_default() += slots;
            }
        }

        let shares = ring.shares();
        let fractions = gains.iter().map(|((_, heir), slots)| *slots as f64 / shares[heir] as f64);
        fractions.fold(0.0, f64::max)
    }

    /// Returns the largest deviation of a share from its entitlement, as a fraction of that.
    fn max_deviation(ring: &Ring) -> f64 {
        let shares = ring.shares();
        let deviation = |(id, due): (NodeId, f64)| (shares[&id] as f64 / due - 1.0).abs();
        ring.entitlements().into_iter().map(deviation).fold(0.0, f64::max)
    }

    /// Checks the shares, and that no leave adds much more to a member than an equal part of the leaver's share.
    fn check_bounds(members: usize, replication: usize) {
        let ring = spread(members, replication);
        let context = format!("N={members} R={replication}");

        let deviation = max_deviation(&ring);
        assert!(deviation <= 0.05, "{context}: a share is off by {deviation}");

        // A share has 16 R gaps, which cannot be split. The search misses an equal part by at most one gap in 16,
        // and gaps are rounded to entire slots.
        let gaps = TOKENS_PER_MEMBER * replication;
        let equal_part = gaps.div_ceil(members - 1) as f64 / gaps as f64;
        let bound = 1.05 * (equal_part + 1.0 / TOKENS_PER_MEMBER as f64);
        let gain = max_gain(&ring);
        assert!(gain <= bound, "{context}: a leave adds {gain}, above {bound}");
    }

    #[test]
    fn leave_adds_little_to_any_member() {
        for (members, bound) in [(8, 0.2), (25, 0.1), (100, 0.1)] {
            let gain = max_gain(&spread(members, 3));
            assert!(gain <= bound, "N={members}: {gain}");
        }
    }

    #[test]
    fn predicted_gain_is_that_of_the_worst_leave() {
        let ring = spread(8, 3);
        let before = ring.shares();

        let mut worst: f64 = 0.0;
        for leaver in ring.members().keys() {
            let mut members = ring.members().clone();
            members.remove(leaver);
            for (id, slots) in ring.next(members).unwrap().shares() {
                worst = worst.max((slots - before[&id]) as f64 / before[&id] as f64);
            }
        }
        assert!((worst - max_gain(&ring)).abs() < 1e-9, "{worst}");
    }

    #[test]
    #[ignore = "repeats a test at a larger size; run by `cargo verify --long`"]
    fn spread_campaign_bounds_gains_and_shares_at_every_size() {
        for replication in 1..=5 {
            for members in replication + 1..=MAX_MEMBERS {
                check_bounds(members, replication);
            }
        }
    }

    /// Founders that deal other tokens cannot form a cluster together.
    #[test]
    fn spread_tokens_are_stable_across_releases() {
        let ids = [(3, 1), (5, 3), (8, 3), (100, 3)]
            .map(|(members, replication)| spread(members, replication).cluster().0);
        assert_eq!(
            ids,
            [
                0x1872_1d02_527a_6bae,
                0xccd9_15b5_0005_41fe,
                0x443a_998d_6983_e0d5,
                0x9db3_2264_e11a_e71d
            ]
        );
    }

    #[test]
    fn small_or_later_ring_keeps_its_tokens_and_id() {
        for (members, replication) in [(1, 1), (2, 1), (1, 3), (3, 3), (4, 3), (6, 5)] {
            assert_eq!(spread(members, replication), round_robin(members, replication, RING_SIZE));
        }

        let first = round_robin(8, 3, RING_SIZE);
        let later = first.next(first.members().clone()).unwrap();
        assert_eq!(later.clone().with_spread_tokens(), later);
    }

    #[test]
    #[ignore = "slow without optimization; run by `cargo verify --all`"]
    fn joins_keep_a_spread_ring_balanced() {
        for replication in [1, 3, 5] {
            for from in [5, 8, 25] {
                for step in plan::grow_spread(replication, from, from + 8, RING_SIZE).unwrap() {
                    let context = format!("R={replication} from {from} at {}", step.nodes);
                    assert!(step.max_over_mean() <= 1.05, "{context}: {}", step.max_over_mean());
                    let moved = step.moved_over_fair().unwrap_or(0.0);
                    assert!(moved <= 1.10, "{context}: moved {moved}");
                }
            }
        }
    }

    /// Returns the ring after a rebalance that gives each member the zone of its index.
    fn with_zones(ring: &Ring, zone_of: impl Fn(usize) -> usize) -> Ring {
        let placement =
            |index| Placement::new(format!("z{}", zone_of(index)).parse().ok(), Weight::default());
        let placements = ring.members().keys().copied().zip((0..).map(placement)).collect();
        let joint = ring.rebalanced(&placements).unwrap().unwrap();
        joint.settle(joint.members().clone(), Side::New).unwrap()
    }

    #[test]
    #[ignore = "slow without optimization; run by `cargo verify --all`"]
    fn zones_balance_a_spread_ring() {
        for members in [5, 6, 9, 24] {
            let ring = spread(members, 3);
            let alternating = with_zones(&ring, |index| index % 3);
            let in_blocks = with_zones(&ring, |index| 3 * index / members);
            for deviation in [alternating, in_blocks].iter().map(max_deviation) {
                assert!(deviation <= 0.05, "N={members}: {deviation}");
            }
        }
    }

    proptest! {
        #![proptest_config(crate::core::tests::cases(8))]

        #[test]
        fn any_leave_is_shared_and_shares_stay_even(replication in 1usize..=5, others in 1usize..=95) {
            check_bounds(replication + others, replication);
        }

        #[test]
        fn cluster_id_changes_exactly_if_tokens_do(members in 1usize..12, replication in 1usize..6, size in 12u16..300) {
            let before = round_robin(members, replication, size);
            let after = before.clone().with_spread_tokens();
            prop_assert_eq!(after.cluster() == before.cluster(), after.members() == before.members());

            let slots = |ring: &Ring| -> BTreeSet<Slot> {
                ring.members().values().flat_map(|member| member.tokens.clone()).collect()
            };
            prop_assert_eq!(slots(&after), slots(&before));
        }
    }
}
