//! The snapshots of a playback. They change only its speed, so they may depend on a clock.

use std::{
    collections::BTreeMap,
    time::{Duration, Instant},
};

use crate::platform::{cache::Snapshot, processes::Processes};

/// The real time of playing that is worth a snapshot on the way, and just before a turn that is likely to be repeated.
const INTERVAL: Duration = Duration::from_millis(100);
const INTERVAL_BEFORE_REPETITION: Duration = Duration::from_millis(2);
/// On the way, snapshots take at most one part in this many of the time.
const COST_FACTOR: u32 = 10;
/// The limits on their number, each of which keeps a copy of each process, and on their size.
const MAX_SNAPSHOTS: usize = 48;
const MAX_BYTES: usize = 2 << 30;

pub(super) struct Snapshots {
    /// By the index of the entry that follows.
    all: BTreeMap<usize, Snapshot>,
    /// When the processes have last been at a snapshot, and how long the latest has taken.
    since: Instant,
    cost: Duration,
}

impl Snapshots {
    pub(super) fn new() -> Self {
        Self { all: BTreeMap::new(), since: Instant::now(), cost: Duration::ZERO }
    }

    /// Returns the latest entry up to this one from which a playback can begin.
    pub(super) fn base_of(&self, entry: usize) -> usize {
        self.all.range(..=entry).next_back().map_or(0, |(base, _)| *base)
    }

    /// Returns the processes before an entry that [`base_of`](Self::base_of) has returned.
    pub(super) fn restore(&mut self, base: usize) -> Option<Processes> {
        let real =
            self.all.get(&base).map_or_else(|| Some(Processes::default()), Snapshot::restore);
        self.since = Instant::now();
        real
    }

    /// Takes a snapshot before an entry, if that is worth its cost.
    pub(super) fn offer(&mut self, entry: usize, real: &Processes, is_before_repetition: bool) {
        let interval = if is_before_repetition {
            INTERVAL_BEFORE_REPETITION.max(self.cost)
        } else {
            INTERVAL.max(COST_FACTOR * self.cost)
        };
        if self.all.contains_key(&entry) {
            self.since = Instant::now();
        } else if self.since.elapsed() >= interval {
            let start = Instant::now();
            self.all.extend(Snapshot::take(real).map(|snapshot| (entry, snapshot)));
            self.thin_out(entry);
            self.cost = start.elapsed();
            self.since = Instant::now();
        }
    }

    /// Drops snapshots beyond the limits, so that their gaps grow with their distance from an entry.
    fn thin_out(&mut self, entry: usize) {
        while self.all.len() > MAX_SNAPSHOTS
            || self.all.values().map(Snapshot::bytes).sum::<usize>() > MAX_BYTES
        {
            let worth = |own: &usize| {
                let gap = own - self.base_of(own - 1);
                gap as f64 / (own.abs_diff(entry) + 1) as f64
            };
            let least =
                self.all.keys().copied().min_by(|one, other| worth(one).total_cmp(&worth(other)));
            self.all.remove(&least.expect("one is beyond the limits"));
        }
    }
}
