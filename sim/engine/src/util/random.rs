//! A stable random number generator: a given seed and scenario produce the same numbers in every release.
//!
//! The raw words come from ChaCha, whose output is fixed by its specification. No specification fixes how words map to
//! ranges and booleans: `rand` changed that between 0.8 and 0.9, and another change would invalidate every saved seed
//! and scenario. This module therefore implements the mapping itself, exactly as rand 0.9 and 0.10 do, and a test
//! compares the two for as long as they agree.
//!
//! Source: Canon's method, in rand's `uniform_int.rs`; the bias is below one in 2^32 for 32-bit ranges.

use std::ops::{Range, RangeInclusive};

use rand_chacha::{
    ChaCha8Rng,
    rand_core::{Rng as _, SeedableRng as _},
};
use xxhash_rust::xxh3::xxh3_64;

/// Derives a seed from several numbers. Unlike with XOR, no difference in one of them cancels a difference in another.
pub fn derive_seed(parts: [u64; 3]) -> u64 {
    xxh3_64(parts.map(u64::to_le_bytes).as_flattened())
}

/// A stream of random numbers.
///
/// A seed and a purpose determine its numbers, on every platform and in every release.
///
/// ```
/// use harness::Random;
///
/// fn rolls(seed: u64, purpose: &str) -> Vec<u32> {
///     let mut random = Random::new(seed, purpose);
///     (0..20).map(|_| random.random_range(1..=6)).collect()
/// }
///
/// assert!(rolls(7, "dice").iter().all(|roll| (1..=6).contains(roll)));
/// assert_eq!(rolls(7, "dice"), rolls(7, "dice"));
/// assert_ne!(rolls(7, "dice"), rolls(7, "other dice"));
/// ```
#[derive(Clone, Debug)]
pub struct Random(ChaCha8Rng);

impl Random {
    /// Creates an independent stream for one `purpose`. Drawing from it does not affect the seed's other streams.
    pub fn new(seed: u64, purpose: &str) -> Self {
        let mut words = ChaCha8Rng::seed_from_u64(seed);
        words.set_stream(xxh3_64(purpose.as_bytes()));
        Self(words)
    }

    /// Returns a uniform sample from a non-empty range.
    pub fn random_range<T, R: SampleRange<T>>(&mut self, range: R) -> T {
        range.draw(self)
    }

    /// Returns true with the given probability, which must be between 0 and 1.
    pub fn random_bool(&mut self, probability: f64) -> bool {
        assert!((0.0..=1.0).contains(&probability), "{probability} is not a probability");
        if probability == 1.0 {
            return true;
        }

        // 2^64 is exactly representable as an `f64`.
        self.0.next_u64() < (probability * 18_446_744_073_709_551_616.0) as u64
    }

    /// Returns a number below `count`, where zero stands for 2^32.
    #[inline]
    fn below_u32(&mut self, count: u32) -> u32 {
        let word = self.0.next_u32();
        if count == 0 {
            return word;
        }

        // Read the word as a fraction below one. The high half of the product is that share of `count`, rounded down.
        let product = u64::from(word) * u64::from(count);
        let high = (product >> 32) as u32;
        let low = product as u32;

        // A further word would extend the fraction, and add less than `count` to the low half. It is drawn only if that
        // could carry into the high half.
        if low <= count.wrapping_neg() {
            return high;
        }
        let more = ((u64::from(self.0.next_u32()) * u64::from(count)) >> 32) as u32;
        high + u32::from(low.checked_add(more).is_none())
    }

    /// Like [`Self::below_u32`], where zero stands for 2^64.
    #[inline]
    fn below_u64(&mut self, count: u64) -> u64 {
        let word = self.0.next_u64();
        if count == 0 {
            return word;
        }

        let product = u128::from(word) * u128::from(count);
        let high = (product >> 64) as u64;
        let low = product as u64;

        if low <= count.wrapping_neg() {
            return high;
        }
        let more = ((u128::from(self.0.next_u64()) * u128::from(count)) >> 64) as u64;
        high + u64::from(low.checked_add(more).is_none())
    }
}

/// A range that can be sampled, like rand's `SampleRange`.
pub trait SampleRange<T> {
    /// Returns a uniform sample from the range.
    fn draw(self, random: &mut Random) -> T;
}

/// An integer type that can be sampled, like rand's `SampleUniform`.
pub trait Number: Copy + PartialOrd + std::fmt::Debug {
    /// Returns `self - 1`.
    fn before(self) -> Self;
    /// Returns a uniform sample from `low..=high`.
    fn between(low: Self, high: Self, random: &mut Random) -> Self;
}

impl<T: Number> SampleRange<T> for Range<T> {
    fn draw(self, random: &mut Random) -> T {
        assert!(self.start < self.end, "an empty range: {self:?}");
        T::between(self.start, self.end.before(), random)
    }
}

impl<T: Number> SampleRange<T> for RangeInclusive<T> {
    fn draw(self, random: &mut Random) -> T {
        assert!(self.start() <= self.end(), "an empty range: {self:?}");
        T::between(*self.start(), *self.end(), random)
    }
}

/// Implements [`Number`] for integers that are sampled from words of their own width.
macro_rules! numbers {
    ($($number:ty, $unsigned:ty, $below:ident;)*) => {
        $(
            impl Number for $number {
                fn before(self) -> Self {
                    self - 1
                }

                fn between(low: Self, high: Self, random: &mut Random) -> Self {
                    let count = high.wrapping_sub(low).wrapping_add(1) as $unsigned;
                    low.wrapping_add(random.$below(count) as Self)
                }
            }
        )*
    };
}

numbers! {
    u32, u32, below_u32;
    i32, u32, below_u32;
    u64, u64, below_u64;
    i64, u64, below_u64;
}

/// Indices are sampled from 32-bit words, so that results do not depend on the platform. Only the offsets in a
/// sparse file need wider ones.
impl Number for usize {
    fn before(self) -> Self {
        self - 1
    }

    fn between(low: Self, high: Self, random: &mut Random) -> Self {
        match u32::try_from(high) {
            Ok(high) => u32::between(low as u32, high, random) as Self,
            Err(_) => u64::between(low as u64, high as u64, random) as Self,
        }
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use rand::RngExt as _;

    use super::*;

    /// Pins the numbers that seed 7 produces. If this fails, every saved seed and scenario has changed its meaning: fix
    /// the generator, not these numbers.
    #[test]
    fn first_samples_of_a_seed_are_pinned() {
        let mut random = Random::new(7, "pinned");
        let words: Vec<u32> = (0..4).map(|_| random.0.next_u32()).collect();
        let small: Vec<u32> = (0..8).map(|_| random.random_range(0..1_000)).collect();
        let large: Vec<u64> = (0..4).map(|_| random.random_range(500..=5_000_000_000)).collect();
        let signed: Vec<i64> = (0..4).map(|_| random.random_range(-200..=200)).collect();
        let coins: Vec<bool> = (0..8).map(|_| random.random_bool(0.3)).collect();
        let indices: Vec<usize> = (0..8).map(|_| random.random_range(0..5)).collect();

        let drawn = (words, small, large, signed, coins, indices);
        let pinned = (
            vec![766_417_162, 2_772_914_941, 1_176_162_272, 4_259_331_430],
            vec![126, 65, 160, 358, 811, 19, 946, 441],
            vec![880_795_554, 794_132_938, 4_698_331_520, 3_510_677_092],
            vec![-74, 34, -173, 136],
            vec![true, false, false, false, false, false, false, false],
            vec![4, 2, 3, 4, 4, 0, 2, 0],
        );
        assert_eq!(drawn, pinned);
    }

    /// Checks that sampling matches rand's. If an upgrade of rand breaks this test, keep our implementation and delete
    /// the test.
    #[test]
    fn range_and_bool_sampling_matches_rand() {
        for seed in 0..500 {
            let mut ours = Random::new(seed, "beside rand");
            let mut theirs = ours.0.clone();
            let upper = ours.random_range(1..=u32::MAX);
            assert_eq!(upper, theirs.random_range(1..=u32::MAX));

            for _ in 0..40 {
                // Large ranges sometimes need a second word.
                assert_eq!(ours.random_range(0..upper), theirs.random_range(0..upper));
                let wide = i64::MIN..=i64::from(upper);
                assert_eq!(ours.random_range(wide.clone()), theirs.random_range(wide));
                let all = 0..=u64::MAX;
                assert_eq!(ours.random_range(all.clone()), theirs.random_range(all));
                assert_eq!(ours.random_range(-9..9), theirs.random_range(-9..9));
                let index = 0..upper as usize;
                assert_eq!(ours.random_range(index.clone()), theirs.random_range(index));
                let chance = f64::from(upper) / f64::from(u32::MAX);
                assert_eq!(ours.random_bool(chance), theirs.random_bool(chance));
            }
        }
    }

    #[test]
    fn sampling_covers_exactly_the_range() {
        let mut random = Random::new(1, "all");
        let drawn: BTreeSet<i32> = (0..200).map(|_| random.random_range(-2..=2)).collect();
        assert_eq!(drawn, BTreeSet::from([-2, -1, 0, 1, 2]));

        let mut random = Random::new(1, "coins");
        assert!((0..100).all(|_| random.random_bool(1.0) && !random.random_bool(0.0)));
    }

    #[test]
    #[should_panic(expected = "an empty range: 3..3")]
    fn empty_range_panics() {
        Random::new(1, "none").random_range(3..3_u32);
    }
}
