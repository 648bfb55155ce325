//! Token allocation. Tokens are computed, not random: a joining member takes the tokens that best balance the number of
//! slots per replica, and no other member's tokens move.
//!
//! Allocation is a pure function of the ring.

use std::collections::BTreeMap;

use super::{
    MAX_MEMBERS, Member, MemberState, RingError,
    layout::Layout,
    placement::{TokenSearch, Weights},
};
use crate::core::types::{NodeId, Slot};

/// The number of tokens per member, if the ring has enough slots.
pub(super) const TOKENS_PER_MEMBER: usize = 16;

/// The largest initial ring in which one extra slot per token is a negligible part of a member's share.
const MAX_UNSKEWED_MEMBERS: usize = 32;

/// Pairs of a joiner's token count and the weight of even gaps, tried in order until one is good enough. The first
/// nearly always is. More tokens take load from more members at once.
const ATTEMPTS: [(usize, f64); 8] =
    [(16, 1.0), (16, 2.0), (16, 4.0), (16, 0.5), (24, 1.0), (24, 2.0), (24, 4.0), (24, 0.5)];

/// The target for the largest share, as a multiple of the mean. It is stricter than the documented bound, because the
/// next join builds on this one.
const TARGET_IMBALANCE: f64 = 1.03;

/// Returns the tokens of an initial ring's members: evenly spaced and assigned round-robin, so that every member
/// replicates the same number of slots.
pub fn initial(members: usize, size: u16) -> Vec<Vec<Slot>> {
    let per_member = TOKENS_PER_MEMBER.min(usize::from(size) / members);
    let count = per_member * members;

    // Every round has the same rounding error, so the same members always get an extra slot. With many members that is
    // a large part of a share, so each round is then offset differently.
    let skewed = members > MAX_UNSKEWED_MEMBERS;
    // A token owns the slots up to itself, so it is the last slot of its interval.
    let token = |round: usize, member: usize| {
        let skew = if skewed { members * round / per_member } else { 0 };
        let turn = round * members + member + 1;
        let end = (turn * usize::from(size) + skew * per_member) / count;
        Slot(u16::try_from(end.min(usize::from(size)) - 1).expect("below the ring's size"))
    };

    (0..members).map(|member| (0..per_member).map(|round| token(round, member)).collect()).collect()
}

/// Allocates tokens for `joining` new members, each list in ascending order. Leaving members do not count toward the
/// balance, but their tokens stay occupied.
///
/// For sequential joins from an initial ring of one or three members up to a hundred, with R of 1, 3 or 5, no member
/// has more than 1.05 times the mean, and a join moves at most 1.05 times the joiner's fair share. The balance is worse
/// after members have left. R joins improve it; a single join may not, because a joiner takes each slot from its last
/// replica.
///
/// Fails if the ring lacks a free slot for each joiner, or would have too many members.
pub fn join(
    members: &BTreeMap<NodeId, Member>,
    joining: usize,
    replication: usize,
    size: u16,
) -> Result<Vec<Vec<Slot>>, RingError> {
    check_room(members, joining, replication, size)?;
    let mut layout = layout(members, size)?;
    let mut allocated = Vec::with_capacity(joining);
    for remaining in (1..=joining).rev() {
        let max_tokens = layout.free() / remaining;
        layout = with_joiner(&layout, replication, max_tokens);
        allocated.push(layout.tokens_of(layout.members() - 1));
    }
    Ok(allocated)
}

/// Checks whether a ring with these members has capacity for `joining` more. It fails as [`join`] does, but is much
/// faster.
pub fn check_room(
    members: &BTreeMap<NodeId, Member>,
    joining: usize,
    replication: usize,
    size: u16,
) -> Result<(), RingError> {
    let given = members.len().saturating_add(joining);
    let limit = MAX_MEMBERS.min(usize::from(size));
    if given > limit {
        return Err(RingError::TooManyMembers { given, limit, size });
    }

    if replication == 0 {
        return Err(RingError::Replication { replication, members: given });
    }

    let taken: usize = members.values().map(|member| member.tokens.len()).sum();
    let free = usize::from(size).saturating_sub(taken);
    if free < joining { Err(RingError::Full { size, free, joining }) } else { Ok(()) }
}

/// Returns the layout of the members that stay.
fn layout(members: &BTreeMap<NodeId, Member>, size: u16) -> Result<Layout, RingError> {
    let mut layout = Layout::new(size);
    for (id, member) in members {
        if !member.tokens.iter().all(|token| layout.take(*token)) {
            return Err(RingError::Tokens(*id));
        }

        match member.state {
            MemberState::Leaving | MemberState::Evicted => {}
            MemberState::Active | MemberState::Joining => {
                let number = layout.add_member();
                for token in &member.tokens {
                    layout.insert(usize::from(token.0), number);
                }
            }
        }
    }
    Ok(layout)
}

/// Returns the layout with one more member, which gets between one and `max_tokens` tokens.
fn with_joiner(layout: &Layout, replication: usize, max_tokens: usize) -> Layout {
    let mut best: Option<(f64, Layout)> = None;

    // Without capacity for more tokens, the later attempts would repeat the earlier ones.
    for (tokens, evenness) in ATTEMPTS
        .into_iter()
        .filter(|(tokens, _)| *tokens == TOKENS_PER_MEMBER || max_tokens > TOKENS_PER_MEMBER)
    {
        let candidate = try_joiner(layout, replication, tokens.min(max_tokens), evenness);
        let shares = candidate.shares(replication.min(candidate.members()));
        let mean = shares.iter().sum::<usize>() as f64 / shares.len() as f64;
        let imbalance = shares.into_iter().max().unwrap_or_default() as f64 / mean;

        if best.as_ref().is_none_or(|(best_imbalance, _)| imbalance <= *best_imbalance) {
            best = Some((imbalance, candidate));
        }
        if best.as_ref().is_some_and(|(best_imbalance, _)| *best_imbalance <= TARGET_IMBALANCE) {
            break;
        }
    }

    let (_, layout) = best.expect("at least one attempt ran");
    layout
}

/// Places a joiner's tokens greedily, each where it improves the balance most.
fn try_joiner(layout: &Layout, replication: usize, tokens: usize, evenness: f64) -> Layout {
    let mut layout = layout.clone();
    let joiner = layout.add_member();
    let members = layout.members();

    // If every member owns every slot, any tokens are balanced; all that matters is to leave good gaps for later
    // joiners.
    let owned_by_all = replication >= members;
    let depth = replication.min(members - 1).max(1);
    let gaps = evenness * (depth - 1) as f64 + if owned_by_all { 4.0 } else { 0.0 };
    let weights = Weights { firsts: 1.0, gaps };

    // The search splits the gap between two tokens, so an empty ring needs a first one.
    if layout.tokens().is_empty() {
        let last = layout.size() - 1;
        let steps = layout.free_near(0, last, layout.size()).unwrap_or(0);
        layout.insert(steps, joiner);
    }

    for placed in layout.tokens_of(joiner).len()..tokens {
        // The target grows with each token up to the full share, so that no early token takes so much that later ones
        // have nothing to balance.
        let fraction = (placed + 1) as f64 / tokens as f64;
        let found = TokenSearch::new(&layout, joiner, depth, fraction, weights).best();
        let Some(slot) = found else { break };
        layout.insert(slot, joiner);
    }
    layout
}

#[cfg(test)]
mod tests {
    use xxhash_rust::xxh3::xxh3_64;

    use super::*;

    fn members(tokens: Vec<Vec<Slot>>, state: MemberState) -> BTreeMap<NodeId, Member> {
        let member = |tokens| Member {
            address: String::new(),
            client: String::new(),
            instance: 0,
            state,
            tokens,
        };
        (1..).map(NodeId).zip(tokens.into_iter().map(member)).collect()
    }

    /// Each initial member computes all tokens by itself, and members may run different releases.
    #[test]
    fn token_allocation_is_stable_across_releases() {
        let hash = |tokens: &[Vec<Slot>]| {
            let slots = tokens.iter().flatten().flat_map(|slot| slot.0.to_le_bytes());
            xxh3_64(&slots.collect::<Vec<u8>>())
        };
        let first = [(3, 1_000), (33, 1_000), (100, 16_384)];
        let first = first.map(|(members, size)| hash(&initial(members, size)));
        let joined = [(1, 1), (1, 3), (3, 3), (5, 2)].map(|(first, replication)| {
            let first = members(initial(first, 16_384), MemberState::Active);
            hash(&join(&first, 12, replication, 16_384).unwrap())
        });
        let leaving = members(vec![vec![Slot(3)]], MemberState::Leaving);
        let replaced = hash(&join(&leaving, 1, 1, 64).unwrap());

        assert_eq!(first, [0x8697_5753_5f77_f14d, 0x7489_34d8_d938_933d, 0x10d2_bf06_a717_7e23]);
        assert_eq!(
            joined,
            [
                0x1c7f_65d5_1042_6440,
                0x5551_299f_1e34_375e,
                0x3a4c_7344_6628_d74d,
                0xc965_055b_1961_1cb3
            ]
        );
        assert_eq!(replaced, 0x7e55_971e_66ff_ec02);
    }

    #[test]
    fn invalid_allocation_fails_with_specific_error() {
        let active = |tokens| members(tokens, MemberState::Active);
        let three = active(initial(3, 8));
        let full = RingError::Full { size: 8, free: 2, joining: 3 };
        assert_eq!(join(&three, 3, 3, 8), Err(full));
        assert!(matches!(join(&three, 6, 3, 8), Err(RingError::TooManyMembers { .. })));
        assert!(matches!(join(&three, 1, 0, 8), Err(RingError::Replication { .. })));

        let twice = active(vec![vec![Slot(1)], vec![Slot(1)]]);
        assert_eq!(join(&twice, 1, 1, 8), Err(RingError::Tokens(NodeId(2))));
        let outside = active(vec![vec![Slot(8)]]);
        assert_eq!(join(&outside, 1, 1, 8), Err(RingError::Tokens(NodeId(1))));
    }

    #[test]
    fn joiners_share_the_free_slots() {
        let three = members(initial(3, 8), MemberState::Active);
        let tokens = join(&three, 2, 3, 8).unwrap();
        assert_eq!(tokens.iter().map(Vec::len).collect::<Vec<_>>(), [1, 1]);
    }

    #[test]
    fn joiners_can_replace_all_leaving_members() {
        for size in [8, 16_384] {
            let leaving = members(initial(3, size), MemberState::Leaving);
            let tokens = join(&leaving, 2, 2, size).unwrap();
            let ours = members(tokens, MemberState::Active);
            let layout = layout(&ours, size).unwrap();
            assert_eq!(layout.shares(2), vec![usize::from(size); 2]);
        }
    }

    #[test]
    fn occupied_token_slot_falls_back_to_nearest_free() {
        let mut layout = Layout::new(32);
        assert!((10..=14).all(|slot| layout.take(Slot(slot))));
        let found = [10, 11, 13, 14].map(|target| layout.free_near(0, target, 32));
        assert_eq!(found, [9, 9, 15, 15].map(Some));
    }

    #[test]
    fn joiner_displaces_no_replica_below_r_members() {
        let mut layout = layout(&members(initial(2, 8), MemberState::Active), 8).unwrap();
        let joiner = layout.add_member();
        assert!(layout.losers(2, joiner).iter().all(Option::is_some));
        assert!(layout.losers(3, joiner).iter().all(Option::is_none));
    }
}
