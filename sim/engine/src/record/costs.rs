//! The deterministic costs of programs, in system calls. The probe measures them, and runs get their size from them.

use super::tally::{Tally, Topic};

const NAMES: [&str; 5] = [
    "cost of the boot",
    "cost of an idle second",
    "cost of a request",
    "cost of an action",
    "cost of a restart",
];

#[derive(Clone, Copy, Debug, PartialEq)]
pub struct Costs {
    pub boot: u64,
    pub idle_second: u64,
    pub request: u64,
    /// That of the costliest.
    pub action: u64,
    /// That of one node, with its recovery.
    pub restart: u64,
}

/// Those of a cluster without a probe.
impl Default for Costs {
    fn default() -> Self {
        Self { boot: 0, idle_second: 2_000, request: 500, action: 2_000, restart: 10_000 }
    }
}

impl Costs {
    /// Returns the cost of some idle microseconds.
    pub fn of_time(&self, us: u64) -> u64 {
        self.idle_second.saturating_mul(us) / 1_000_000
    }

    pub fn record(self, tally: &mut Tally) {
        let Self { boot, idle_second, request, action, restart } = self;
        for (name, cost) in NAMES.into_iter().zip([boot, idle_second, request, action, restart]) {
            tally.add_many(Topic::Event, name, cost.max(1));
        }
    }

    /// Returns those that a run has recorded, or else the defaults.
    pub fn of(tally: &Tally) -> Self {
        match NAMES.map(|name| tally.count(Topic::Event, name)) {
            [0, ..] => Self::default(),
            [boot, idle_second, request, action, restart] => {
                Self { boot, idle_second, request, action, restart }
            }
        }
    }
}
