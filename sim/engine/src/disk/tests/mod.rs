//! Tests of the simulated disk's guarantees and faults.

mod base;
mod contract;
mod faults;
mod power;
mod reference;
mod sharing;
mod sparse;

use super::{Disk, File};
use crate::util::random::Random;

fn random(seed: u64) -> Random {
    Random::new(seed, "disk")
}

/// Creates a fully durable file with these bytes.
fn durable_file(disk: &Disk, name: &str, bytes: &[u8]) -> File {
    let file = disk.create(name).unwrap();
    file.write_at(0, bytes).unwrap();
    file.sync().unwrap();
    disk.sync_names().unwrap();
    file
}

/// Returns `count` sectors of 512 bytes, filled with ones, twos, and so on.
fn sectors(count: u8) -> Vec<u8> {
    (1..=count).flat_map(|number| [number; 512]).collect()
}
