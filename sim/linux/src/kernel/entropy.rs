//! The random bytes that a program gets.

use harness::Random;

pub(crate) struct Entropy {
    random: Random,
    draws: u64,
}

impl Entropy {
    pub(crate) fn new(seed: u64) -> Self {
        Self { random: Random::new(seed, "entropy"), draws: 0 }
    }

    /// Makes all further bytes follow another seed.
    pub(crate) fn reseed(&mut self, seed: u64) {
        self.random = Self::new(seed).random;
    }

    /// Returns the number of requests so far.
    pub(crate) fn draws(&self) -> u64 {
        self.draws
    }

    pub(crate) fn bytes(&mut self, count: usize) -> Vec<u8> {
        self.draws += 1;

        let mut bytes = Vec::with_capacity(count + 8);
        while bytes.len() < count {
            bytes.extend(self.random.random_range(0..=u64::MAX).to_le_bytes());
        }
        bytes.truncate(count);
        bytes
    }
}
