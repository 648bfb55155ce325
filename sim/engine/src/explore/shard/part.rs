//! The division of a sweep's seeds among its shards.

use std::{fmt, str::FromStr};

use serde::{Deserialize, Serialize};

use crate::explore::sweep::Sweep;

/// The largest number of shards of one sweep.
pub const MAX_SHARDS: u32 = 100_000;

/// Shard `I` of `N`, written `I/N`. `I` counts from 1, and `N` is at most [`MAX_SHARDS`].
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(into = "String", try_from = "String")]
pub struct Shard {
    index: u32,
    count: u32,
}

impl Shard {
    /// Returns `I`, which counts from 1.
    pub fn index(self) -> u32 {
        self.index
    }

    /// Returns `N`, the number of shards.
    pub fn count(self) -> u32 {
        self.count
    }

    /// Returns this shard's contiguous part of `sweep`. Parts differ in size by at most one seed, and some are empty if
    /// there are more shards than seeds.
    pub fn of(self, sweep: &Sweep) -> Sweep {
        let boundary = |index: u32| {
            let offset = u128::from(sweep.seeds) * u128::from(index) / u128::from(self.count);
            u64::try_from(offset).expect("the index is at most the count")
        };
        let start = boundary(self.index - 1);
        let end = boundary(self.index);
        Sweep { from: sweep.from.wrapping_add(start), seeds: end - start, ..sweep.clone() }
    }
}

impl FromStr for Shard {
    type Err = String;

    fn from_str(text: &str) -> Result<Self, String> {
        let number = |text: &str| text.trim().parse::<u32>().ok();
        let numbers = text.split_once('/').and_then(|(i, n)| number(i).zip(number(n)));
        let (index, count) =
            numbers.ok_or("expected I/N, such as 1/4 for the first of 4 shards")?;

        if !(1..=MAX_SHARDS).contains(&count) {
            return Err(format!("the number of shards must be from 1 to {MAX_SHARDS}"));
        }
        if !(1..=count).contains(&index) {
            return Err(format!("shards are numbered from 1/{count} to {count}/{count}"));
        }
        Ok(Self { index, count })
    }
}

impl fmt::Display for Shard {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}/{}", self.index, self.count)
    }
}

impl TryFrom<String> for Shard {
    type Error = String;

    fn try_from(text: String) -> Result<Self, String> {
        text.parse()
    }
}

impl From<Shard> for String {
    fn from(shard: Shard) -> Self {
        shard.to_string()
    }
}
