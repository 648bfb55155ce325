//! Token placement: the best slot for a joining member's next token.
//!
//! A new token takes over the slots between the previous token and itself (its gap), and also the earlier slots whose
//! clockwise walk reaches it after fewer than R other members. The last replica of each such slot loses it. The only
//! free choice is thus how to split one gap. The cost of that choice is quadratic in the split point, so the best slot
//! of each gap has a closed form.

use super::layout::Layout;

/// The weights of the secondary goals. The primary goal is an equal number of replicated slots per member.
#[derive(Clone, Copy, Debug)]
pub struct Weights {
    /// The weight of an equal number of slots per member as first replica, to which ring-aware clients send requests.
    pub firsts: f64,
    /// The weight of even gaps between tokens. A token mostly takes entire gaps, so many tiny gaps leave later members
    /// nothing to take.
    pub gaps: f64,
}

/// The state of the ring while one token is being placed.
pub struct TokenSearch<'a> {
    layout: &'a Layout,
    joiner: usize,
    /// The replication factor R, capped below the number of members.
    depth: usize,
    weights: Weights,
    /// Each member's replicated slots minus its fair share.
    excess: Vec<f64>,
    /// The same, for the slots of which the member is first replica.
    excess_firsts: Vec<f64>,
    /// For each gap, the member that stops replicating it if the joiner becomes a replica.
    losers: Vec<Option<usize>>,
}

/// The slots that a token takes from the gaps before its own.
struct Takeover {
    /// The number of slots that each member loses.
    lost: Vec<f64>,
    /// The members that lose any slots.
    losers: Vec<usize>,
    /// For each member, the gap whose walk last encountered it.
    last_seen_in: Vec<usize>,
}

impl<'a> TokenSearch<'a> {
    /// Prepares to place a token that brings `joiner` to `fraction` of its fair share. `depth` is R, capped below the
    /// number of members.
    pub fn new(
        layout: &'a Layout,
        joiner: usize,
        depth: usize,
        fraction: f64,
        weights: Weights,
    ) -> Self {
        let excess_at = |depth: usize| {
            let fair = (layout.size() * depth) as f64 / layout.members() as f64;
            let mut excess: Vec<f64> =
                layout.shares(depth).into_iter().map(|share| share as f64 - fair).collect();
            excess[joiner] += fair * (1.0 - fraction);
            excess
        };

        let excess = excess_at(depth);
        let excess_firsts = excess_at(1);
        let losers = layout.losers(depth, joiner);
        Self { layout, joiner, depth, weights, excess, excess_firsts, losers }
    }

    /// Returns the free slot with the lowest cost, preferring slots that give the joiner some load.
    pub fn best(&self) -> Option<usize> {
        let members = self.layout.members();
        let mut takeover = Takeover {
            lost: vec![0.0; members],
            losers: Vec::new(),
            last_seen_in: vec![usize::MAX; members],
        };

        let mut best: Option<(bool, f64, usize)> = None;
        for gap in 0..self.layout.tokens().len() {
            if self.layout.gap(gap) < 2 {
                continue;
            }

            self.walk_back(gap, &mut takeover);
            let gains = self.losers[gap].is_some() || !takeover.losers.is_empty();
            if let Some((cost, slot)) = self.in_gap(gap, &takeover)
                && best.is_none_or(|(gained, min_cost, _)| (!gains, cost) < (!gained, min_cost))
            {
                best = Some((gains, cost, slot));
            }

            // The buffers are reused for the next gap.
            for loser in takeover.losers.drain(..) {
                takeover.lost[loser] = 0.0;
            }
        }
        best.map(|(_, _, slot)| slot)
    }

    /// Computes how many slots a token in `gap` takes from each member, excluding the gap itself.
    fn walk_back(&self, gap: usize, takeover: &mut Takeover) {
        let mut others = 0;
        let mut index = gap;
        for _ in 0..self.layout.tokens().len() {
            index = self.layout.before(index);
            // The walk ends at a token of the joiner, which already replicates the slots before it, or after R other
            // members, beyond which a slot's replicas are complete.
            let member = self.layout.tokens()[index].member;
            if member == self.joiner {
                return;
            }
            if takeover.last_seen_in[member] != gap {
                takeover.last_seen_in[member] = gap;
                others += 1;
            }
            if others == self.depth {
                return;
            }

            if let Some(loser) = self.losers[index] {
                if takeover.lost[loser] == 0.0 {
                    takeover.losers.push(loser);
                }
                takeover.lost[loser] += self.layout.gap(index) as f64;
            }
        }
    }

    /// Returns the best free slot of a gap, and the change in cost. The cost is the sum of the squares of each member's
    /// excess as a replica, its weighted excess as first replica, and the weighted gaps.
    fn in_gap(&self, gap: usize, takeover: &Takeover) -> Option<(f64, usize)> {
        let width = self.layout.gap(gap);
        let owner = self.layout.tokens()[gap].member;
        let loser = self.losers[gap];
        let gained: f64 = takeover.losers.iter().map(|loser| takeover.lost[*loser]).sum();
        let joiner = self.excess[self.joiner] + gained;

        // The cost of taking x slots of the gap is square * x² + linear * x + a constant.
        let mut square = 2.0 * self.weights.gaps;
        let mut linear = -2.0 * self.weights.gaps * width as f64;
        if let Some(loser) = loser {
            square += 2.0;
            linear += 2.0 * (joiner - self.excess[loser] + takeover.lost[loser]);
        }
        if owner != self.joiner {
            let difference = self.excess_firsts[self.joiner] - self.excess_firsts[owner];
            square += 2.0 * self.weights.firsts;
            linear += 2.0 * self.weights.firsts * difference;
        }

        // Take the free slot nearest to the minimum of the parabola.
        let optimum = if square > 0.0 { -linear / (2.0 * square) } else { width as f64 / 2.0 };
        let optimum = (optimum.clamp(1.0, (width - 1) as f64) + 0.5) as usize;
        let from = self.layout.tokens()[self.layout.before(gap)].at;
        let steps = self.layout.free_near(from, optimum, width)?;

        let x = steps as f64;
        let change = |excess: f64, by: f64| by * (2.0 * excess + by);
        let others: f64 = (takeover.losers.iter())
            .map(|loser| change(self.excess[*loser], -takeover.lost[*loser]))
            .sum();
        let cost = others + change(self.excess[self.joiner], gained) + x * (square * x + linear);
        Some((cost, self.layout.after(from, steps)))
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;
    use crate::core::types::Slot;

    /// Computes the cost from its definition: the sum of the squares of each member's excess and of the gaps.
    fn cost(layout: &Layout, joiner: usize, depth: usize, fraction: f64, weights: Weights) -> f64 {
        let squares = |depth: usize| -> f64 {
            let fair = (layout.size() * depth) as f64 / layout.members() as f64;
            let wanted = |member: usize| if member == joiner { fair * fraction } else { fair };
            let shares = layout.shares(depth).into_iter().enumerate();
            shares.map(|(member, share)| (share as f64 - wanted(member)).powi(2)).sum()
        };
        let gaps = (0..layout.tokens().len()).map(|gap| (layout.gap(gap) as f64).powi(2));
        squares(depth) + weights.firsts * squares(1) + weights.gaps * gaps.sum::<f64>()
    }

    proptest! {
        #![proptest_config(crate::core::tests::default_cases())]

        /// Compares the closed-form choice with a brute-force search over all slots.
        #[test]
        fn chosen_slot_has_minimal_cost(
            size in 12u16..60,
            tokens in prop::collection::vec((any::<prop::sample::Index>(), 0usize..5), 4..12),
            depth in 1usize..4,
            fraction in 0.1f64..1.0,
            gaps in prop::sample::select(vec![0.0, 0.5, 2.0]),
            firsts in prop::sample::select(vec![1.0, 3.0]),
        ) {
            let mut layout = Layout::new(size);
            let members: Vec<usize> = (0..5).map(|_| layout.add_member()).collect();
            for (at, member) in tokens.iter().map(|(at, member)| (at.index(size.into()), member)) {
                if layout.take(Slot(at as u16)) {
                    layout.insert(at, members[*member]);
                }
            }
            let joiner = layout.add_member();
            let weights = Weights { firsts, gaps };
            // The walk for the second token can run into the joiner's first.
            for _ in 0..2 {
                let own = layout.shares(depth)[joiner];
                let with = |slot: usize| {
                    let mut with = layout.clone();
                    with.insert(slot, joiner);
                    let gains = with.shares(depth)[joiner] > own;
                    (!gains, cost(&with, joiner, depth, fraction, weights))
                };
                let mut free = layout.clone();
                let free: Vec<usize> =
                    (0..size).filter(|slot| free.take(Slot(*slot))).map(usize::from).collect();
                let Some(best) = TokenSearch::new(&layout, joiner, depth, fraction, weights).best() else {
                    prop_assert!(free.is_empty());
                    break;
                };
                prop_assert!(free.contains(&best));
                let (chosen, others) = (with(best), free.iter().map(|slot| with(*slot)));
                let min_cost = others.min_by(|a, b| a.partial_cmp(b).unwrap()).unwrap();
                prop_assert_eq!(chosen.0, min_cost.0);
                prop_assert!(chosen.1 <= min_cost.1 + 1e-6, "{:?} is chosen, {:?} is possible", chosen, min_cost);
                layout.insert(best, joiner);
            }
        }
    }
}
