//! Token allocation for rings with zones or weights.
//!
//! Each step places one token where it lowers a cost most: the sum of the squares of the members' relative deviations
//! from their entitlements. A token takes part of its own gap, and the entire earlier gaps whose walks reach it before
//! the replica that it displaces. So the cost within one gap is quadratic, and its minimum has a closed form.

use std::ops::AddAssign;

use super::{
    entitlement,
    placement::Seat,
    rule::{Pick, Rule},
};
use crate::core::{
    ring::{allocate::TOKENS_PER_MEMBER, layout::Layout, member::MAX_WEIGHTED_TOKENS},
    types::Slot,
};

/// A member within this fraction of its entitlement keeps its tokens, because moving one moves data.
const TOLERANCE: f64 = 0.03;
/// A joiner tries more tokens if a share ends up further off than this.
const JOIN_TOLERANCE: f64 = 0.05;
/// The maximum number of tokens that a rebalance moves in all, which bounds the time that it takes to plan.
const MAX_MOVES: usize = 1_200;
/// The maximum number of times that each member moves a token.
const MAX_PASSES: usize = 32;
/// A member needs a second token to move the first.
const MIN_TOKENS: usize = 2;
/// The importance of being first replica for a fair share, relative to that of being a replica.
const FIRSTS_IMPORTANCE: f64 = 0.02;
/// The importance of the shares that the members will have once there are R zones.
const MORE_ZONES_IMPORTANCE: f64 = 0.5;
/// The importance of even gaps, which leave later joiners something to take.
const GAPS_IMPORTANCE: f64 = 0.1;

/// The shares that the members should have under one rule.
#[derive(Clone)]
struct Goal {
    rule: Rule,
    /// In slots.
    targets: Vec<f64>,
    importance: f64,
}

/// A cost, as a function of the number of slots that a token takes from its gap.
#[derive(Clone, Copy, Default)]
struct Quadratic {
    square: f64,
    linear: f64,
    constant: f64,
}

impl AddAssign for Quadratic {
    fn add_assign(&mut self, other: Self) {
        self.square += other.square;
        self.linear += other.linear;
        self.constant += other.constant;
    }
}

/// The tokens of the members that stay, and the goals for their shares.
#[derive(Clone)]
pub struct Balancer {
    layout: Layout,
    /// The first is the goal for the ring's own rule.
    goals: Vec<Goal>,
    /// The number of tokens that each member's weight calls for.
    token_counts: Vec<usize>,
}

impl Goal {
    fn new(rule: Rule, weights: &[f64], size: u16, importance: f64) -> Self {
        let parts = entitlement::of_members(&rule, weights, &entitlement::of_zones(&rule, weights));
        let targets = parts.into_iter().map(|part| (part * f64::from(size)).max(1.0)).collect();
        Self { rule, targets, importance }
    }

    /// Calls `visit` with the replicas of each gap, and returns each member's share minus its target.
    fn excess(&self, layout: &Layout, mut visit: impl FnMut(&[Pick])) -> Vec<f64> {
        let tokens = layout.tokens();
        let mut picks = Vec::new();
        let mut excess = Vec::from_iter(self.targets.iter().map(|target| -target));
        for gap in 0..tokens.len() {
            let walk = tokens[gap..].iter().chain(&tokens[..gap]);
            self.rule.select(walk.map(|token| token.member), &mut picks);
            let width = layout.gap(gap) as f64;
            for pick in &picks {
                excess[pick.member] += width;
            }
            visit(&picks);
        }
        excess
    }

    /// Returns how far each member's share is above its target, as a fraction of that.
    fn deviations(&self, layout: &Layout) -> Vec<f64> {
        let excess = self.excess(layout, |_| {});
        excess.iter().zip(&self.targets).map(|(excess, target)| excess / target).collect()
    }

    /// Adds, for each gap, the change in cost if `member` gets a token there. It aims at `fraction` of its target.
    fn add_costs(&self, layout: &Layout, member: usize, fraction: f64, costs: &mut [Quadratic]) {
        // For each gap, find the replica that the member would displace there.
        let mut displaced = Vec::with_capacity(costs.len());
        let mut excess = self.excess(layout, |picks| {
            let is_replica = picks.iter().any(|pick| pick.member == member);
            displaced.push(if is_replica { None } else { self.rule.displaced_by(member, picks) });
        });
        excess[member] += self.targets[member] * (1.0 - fraction);

        // Deviations count relative to the target. `change` is the change in cost if a member's share grows by `by`.
        let scale = |member: usize| self.importance / (self.targets[member] * self.targets[member]);
        let change = |member: usize, by: f64| scale(member) * by * (2.0 * excess[member] + by);

        // The earlier gaps that a token would take: the last gap from which it does, the loser, and the width.
        let reach = |gap: usize| {
            displaced[gap].map(|pick| (gap + pick.distance, pick.member, layout.gap(gap) as f64))
        };
        let wrapped = |(last, loser, width): (usize, _, _)| {
            Some((last.checked_sub(displaced.len())?, loser, width))
        };
        let mut taken = Vec::from_iter((0..costs.len()).filter_map(reach).filter_map(wrapped));

        // Sweep the gaps in ring order. `taken` starts with those that reach around the end of the ring.
        let mut lost = vec![0.0; excess.len()];
        for (gap, cost) in costs.iter_mut().enumerate() {
            taken.retain(|(last, ..)| *last >= gap);
            for (_, loser, width) in &taken {
                lost[*loser] += width;
            }

            // The earlier gaps add a constant. Only the part that the token takes of its own gap varies.
            let gained: f64 = taken.iter().map(|(.., width)| width).sum();
            let mut added = Quadratic { constant: change(member, gained), ..Quadratic::default() };
            if let Some(Pick { member: loser, .. }) = displaced[gap] {
                added.square = scale(member) + scale(loser);
                added.linear = 2.0 * scale(member) * (excess[member] + gained)
                    - 2.0 * scale(loser) * (excess[loser] - lost[loser]);
            }
            for (_, loser, _) in &taken {
                added.constant += change(*loser, -std::mem::take(&mut lost[*loser]));
            }

            *cost += added;
            taken.extend(reach(gap));
        }
    }
}

impl Balancer {
    pub fn new(seats: &[Seat<'_>], replication: usize, size: u16) -> Self {
        let mut layout = Layout::new(size);
        for seat in seats {
            let member = layout.add_member();
            for token in seat.tokens {
                layout.insert(token.0.into(), member);
            }
        }

        // The goals are the shares as a replica, as first replica and, with fewer than R zones, as the only replica in
        // a zone.
        let weights = Vec::from_iter(seats.iter().map(|it| f64::from(it.placement.weight.get())));
        let goal = |rule, importance| Goal::new(rule, &weights, size, importance);
        let rule = Rule::new(seats.iter().map(|seat| seat.placement), replication);
        let one_in_each_zone = Rule::of_zones(rule.zone_of().to_vec(), rule.zones());
        let may_gain_zones = rule.zones() < replication && seats[0].placement.zone.is_some();
        let firsts = Rule::of_zones(vec![0; seats.len()], 1);
        let mut goals = vec![goal(rule, 1.0), goal(firsts, FIRSTS_IMPORTANCE)];
        goals.extend(may_gain_zones.then(|| goal(one_in_each_zone, MORE_ZONES_IMPORTANCE)));

        let tokens = (TOKENS_PER_MEMBER * seats.len()).min(size.into()) as f64;
        let total: f64 = weights.iter().sum();
        let count = |weight: &f64| {
            ((tokens * weight / total) as usize).clamp(MIN_TOKENS, MAX_WEIGHTED_TOKENS)
        };
        Self { layout, goals, token_counts: weights.iter().map(count).collect() }
    }

    /// Returns the tokens for the last member, which has none yet. No other token moves, and none lies on `occupied`.
    pub fn join(mut self, occupied: impl Iterator<Item = Slot>) -> Vec<Slot> {
        for slot in occupied {
            self.layout.take(slot);
        }
        let joiner = self.layout.members() - 1;
        self.place_first(joiner);

        // A joiner takes slots only from the members just behind its tokens, so fewer tokens would overdraw them.
        let count = self.token_counts[joiner].max(TOKENS_PER_MEMBER / 2);
        let mut best: Option<(f64, Vec<Slot>)> = None;
        for count in [count, count * 3 / 2, count * 2].map(|it| it.min(MAX_WEIGHTED_TOKENS)) {
            let mut attempt = self.clone();
            attempt.grow(joiner, count, 0.0);
            for pass in 0..count.min(MAX_PASSES) {
                attempt.move_token(joiner, pass);
            }

            let deviation = attempt.max_deviation();
            if best.as_ref().is_none_or(|(lowest, _)| deviation < *lowest) {
                best = Some((deviation, attempt.layout.tokens_of(joiner)));
            }
            if deviation <= JOIN_TOLERANCE {
                break;
            }
        }

        let (_, tokens) = best.expect("at least one attempt ran");
        tokens
    }

    /// Returns how far the shares are from their entitlements at most, as a fraction of those.
    pub fn max_deviation(&self) -> f64 {
        self.goals[0].deviations(&self.layout).into_iter().map(f64::abs).fold(0.0, f64::max)
    }

    /// Returns each member's tokens, after moving as few as bring every share within the tolerance.
    pub fn rebalance(&mut self) -> Vec<Vec<Slot>> {
        let members = 0..self.layout.members();

        // A member with over half more tokens than its weight calls for drops the surplus, evenly around the ring.
        for member in members.clone() {
            let tokens = self.layout.tokens_of(member);
            let wanted = self.token_counts[member];
            let surplus = if 2 * tokens.len() > 3 * wanted { tokens.len() - wanted } else { 0 };
            for turn in 0..surplus {
                self.layout.remove(tokens[turn * tokens.len() / surplus]);
            }
        }

        // A member that lacks over a third of its tokens gets them.
        for member in members.clone() {
            let wanted = self.token_counts[member];
            if 3 * self.layout.tokens_of(member).len() < 2 * wanted {
                self.grow(member, wanted, 1.0 + self.goals[0].deviations(&self.layout)[member]);
            }
        }

        // Then the members that are off move one token per pass, until none is off or the moves are used up.
        let mut moves = 0..MAX_MOVES;
        for pass in 0..MAX_PASSES {
            let binding = self.goals.iter().filter(|goal| goal.importance > FIRSTS_IMPORTANCE);
            let deviations = Vec::from_iter(binding.map(|goal| goal.deviations(&self.layout)));
            let is_off = |member: &usize| deviations.iter().any(|it| it[*member].abs() > TOLERANCE);
            for (member, _) in members.clone().filter(is_off).zip(&mut moves) {
                self.move_token(member, pass);
            }
        }

        members.map(|member| self.layout.tokens_of(member)).collect()
    }

    /// Places a member's first token. The costs need one: the rule already counts the member in its zone.
    fn place_first(&mut self, member: usize) {
        let size = self.layout.size();
        let steps = self.layout.free_near(0, size / 2, size).unwrap_or(0);
        self.layout.insert(steps, member);
    }

    /// Adds tokens up to `count`. The member's share rises evenly from the fraction `from` of its entitlement, so that
    /// it takes from many members.
    fn grow(&mut self, member: usize, count: usize, from: f64) {
        let missing = count.saturating_sub(self.layout.tokens_of(member).len());
        for turn in 1..=missing {
            self.place(member, from + (1.0 - from) * turn as f64 / missing as f64);
        }
    }

    /// Moves one of a member's tokens to the best slot, which may be its own. Successive passes take tokens far apart.
    fn move_token(&mut self, member: usize, pass: usize) {
        const STRIDE: usize = 257;
        let tokens = self.layout.tokens_of(member);
        if tokens.len() >= MIN_TOKENS {
            self.layout.remove(tokens[(pass * STRIDE + member) % tokens.len()]);
            self.place(member, 1.0);
        }
    }

    /// Adds a token at the free slot with the lowest cost, if there is one.
    fn place(&mut self, member: usize, fraction: f64) {
        let layout = &self.layout;
        let mut costs = vec![Quadratic::default(); layout.tokens().len()];
        for goal in &self.goals {
            goal.add_costs(layout, member, fraction, &mut costs);
        }

        // In each gap, take the free slot nearest to the minimum of the parabola.
        let mean = self.goals[0].targets.iter().sum::<f64>() / layout.members() as f64;
        let evenness = 2.0 * GAPS_IMPORTANCE / (mean * mean);
        let in_gap = |(gap, mut cost): (usize, Quadratic)| {
            let width = Some(layout.gap(gap)).filter(|width| *width > 1)?;
            cost += Quadratic { square: evenness, linear: -evenness * width as f64, constant: 0.0 };
            let optimum = (-cost.linear / (2.0 * cost.square)).clamp(1.0, (width - 1) as f64);
            let from = layout.tokens()[layout.before(gap)].at;
            let steps = layout.free_near(from, (optimum + 0.5) as usize, width)?;
            let x = steps as f64;
            Some((cost.constant + x * (cost.square * x + cost.linear), layout.after(from, steps)))
        };

        let candidates = costs.into_iter().enumerate().filter_map(in_gap);
        if let Some((_, slot)) = candidates.min_by(|(one, _), (other, _)| one.total_cmp(other)) {
            self.layout.insert(slot, member);
        }
    }
}
