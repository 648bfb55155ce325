//! The ways in which seeds draw their choices.

use std::ops::RangeInclusive;

use sim_engine::util::{random::Random, sort};

/// Returns the card at a position of an endless series of decks. So consecutive positions get every card before one repeats.
///
/// Each deck but the first is shuffled, for each purpose in another way. So the cards of two purposes meet in all combinations.
pub(super) fn deal<T: Clone>(cards: &[T], purpose: &str, position: u64) -> T {
    let size = cards.len() as u64;
    let mut deck = cards.to_vec();
    if position >= size {
        shuffle(&mut deck, &mut Random::new(position / size, purpose));
    }
    deck.swap_remove((position % size) as usize)
}

/// Reorders cards so that each stretch of the result has about its share of any run of neighbors. A shuffle leaves long gaps.
pub(super) fn spread<T>(cards: impl Iterator<Item = T>) -> Vec<T> {
    /// The fraction of the golden ratio, whose multiples avoid each other best.
    const GOLDEN: u64 = 0x9e37_79b9_7f4a_7c15;

    let mut numbered: Vec<_> = (0_u64..).zip(cards).collect();
    sort::by_key(&mut numbered, |(index, _)| index.wrapping_mul(GOLDEN));
    numbered.into_iter().map(|(_, card)| card).collect()
}

pub(super) fn shuffle<T>(items: &mut [T], random: &mut Random) {
    for index in (1..items.len()).rev() {
        items.swap(index, random.random_range(0..=index));
    }
}

/// Draws a number from a range that starts above zero, with the same chance for each doubling.
pub(super) fn log_uniform(range: RangeInclusive<u64>, random: &mut Random) -> u64 {
    let (min, max) = range.into_inner();
    let doublings = (max / min).max(2).ilog2();
    let least = min << random.random_range(0..doublings);
    random.random_range(least..=2 * least).min(max)
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use super::*;

    #[test]
    fn deal_gives_every_card_before_it_repeats_one() {
        let cards = [0, 1, 2, 3, 4];
        for first in [0, 5, 1_000] {
            let dealt: BTreeSet<_> = (first..first + 5).map(|at| deal(&cards, "a", at)).collect();
            assert_eq!(dealt.len(), cards.len());
        }
    }

    #[test]
    fn spread_leaves_no_long_gap_between_equal_cards() {
        for size in [70, 500, 1_230] {
            let cards = spread((0..size).map(|index| 10 * index / size));
            for stretch in cards.repeat(2).windows(22) {
                assert_eq!(BTreeSet::from_iter(stretch).len(), 10, "{stretch:?}");
            }
        }
    }

    #[test]
    fn purposes_meet_in_all_combinations() {
        let cards = [0, 1, 2, 3];
        let pairs: BTreeSet<_> =
            (0..100).map(|at| (deal(&cards, "a", at), deal(&cards, "b", at))).collect();
        assert_eq!(pairs.len(), 16);
    }

    #[test]
    fn log_uniform_gives_each_doubling_its_share() {
        let random = &mut Random::new(0, "test");
        let mut counts = [0; 10];
        for _ in 0..10_000 {
            counts[log_uniform(1_024..=(1 << 20), random).ilog2().min(19) as usize - 10] += 1;
        }
        assert!(counts.iter().all(|count| (850..1_150).contains(count)), "{counts:?}");
    }
}
