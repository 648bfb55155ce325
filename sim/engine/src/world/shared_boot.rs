//! The boot of a family of runs. Until its end, links and disks take their latencies and their random choices from the family.

use super::{cluster::World, invariant::HasInvariants};
use crate::{
    input::{network::Link, scenario::Setup as _},
    util::random::Random,
};

/// The highest latency of a message and of an fsync in a shared boot, in microseconds.
const MAX_LATENCY_US: u64 = 500;
const MAX_SYNC_US: u64 = 1_000;

fn capped((min, max): (u64, u64), cap: u64) -> (u64, u64) {
    (min.min(cap), max.min(cap))
}

impl<S: HasInvariants> World<S> {
    pub fn begin_shared_boot(&mut self, boot_seed: u64, usual: Link) {
        let latency_us = capped(usual.latency_us, MAX_LATENCY_US);
        let link = Link { latency_us, loss: 0, duplicate: 0, reorder: 0 };
        self.network.reseed(Random::new(boot_seed, "boot"), link);
        self.reseed_volumes(boot_seed, capped(self.setup.sync_us(), MAX_SYNC_US));
    }

    pub fn end_shared_boot(&mut self, seed: u64, usual: Link) {
        self.network.reseed(Random::new(seed, "network"), usual);
        self.reseed_volumes(seed, self.setup.sync_us());
    }
}
