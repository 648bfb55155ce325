//! The random bytes that a program gets.

use harness::Random;

pub(crate) struct Entropy(Random);

impl Entropy {
    pub(crate) fn new(seed: u64) -> Self {
        Self(Random::new(seed, "entropy"))
    }

    pub(crate) fn bytes(&mut self, count: usize) -> Vec<u8> {
        let mut bytes = Vec::with_capacity(count + 8);
        while bytes.len() < count {
            bytes.extend(self.0.random_range(0..=u64::MAX).to_le_bytes());
        }
        bytes.truncate(count);
        bytes
    }
}
