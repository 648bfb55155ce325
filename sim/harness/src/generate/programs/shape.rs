//! The length and the density of a run.

use std::ops::Range;

use crate::{
    explore::swarm::pick,
    generate::settings::Settings,
    input::fault_table::FaultType,
    node::{layout::Layout, role::Purpose},
    util::random::Random,
};

/// The least length of a round. Even a server that restarts at once has timers of about this length.
const MIN_ROUND_MS: u64 = 500;

/// The length of the round with a long outage, in which leases, sessions and dirty pages expire.
const LONG_ROUND_US: u64 = 70_000_000;

/// The maximum number of rounds that a fixed duration is divided into.
const MAX_ROUNDS: u64 = 100;

/// The length of a round in which requests overlap, and their number in the run.
const OVERLAP_ROUND_MS: u64 = 6_000;
const OVERLAP_REQUESTS: u32 = 800;

/// The emphasis of a run.
#[derive(Clone, Copy, PartialEq)]
pub(super) enum Theme {
    /// A chain of outages under a thin load.
    Outages,
    /// The same under a dense load, so that requests are in flight when a node fails and while it catches up.
    BusyOutages,
    /// Many concurrent requests, and no outage.
    Contention,
    /// Each request of one slow client spans several requests of the others.
    Overlap,
    /// One node misses many requests, and must catch up.
    Backlog,
    LongOutage,
    /// Faults at sites, and few others.
    Sites,
}

/// The first runs of consecutive seeds, with their numbers of rounds. The cheap ones come first.
const LADDER: [(Theme, u64); 16] = [
    (Theme::Outages, 2),
    (Theme::Outages, 8),
    (Theme::Contention, 2),
    (Theme::Outages, 8),
    (Theme::Outages, 8),
    (Theme::Contention, 2),
    (Theme::Outages, 12),
    (Theme::BusyOutages, 6),
    (Theme::Backlog, 3),
    (Theme::BusyOutages, 8),
    (Theme::Contention, 4),
    (Theme::Outages, 12),
    (Theme::BusyOutages, 6),
    (Theme::LongOutage, 2),
    (Theme::Contention, 2),
    (Theme::Outages, 16),
];

pub(super) struct Shape {
    pub(super) theme: Theme,
    /// The times of the rounds. No lasting outage begins in the first or the last.
    pub(super) rounds: Vec<Range<u64>>,
    /// The length of an ordinary round.
    pub(super) round_us: u64,
    pub(super) requests: u32,
}

impl Shape {
    pub(super) fn draw(
        settings: &Settings,
        seed: u64,
        is_aimed: bool,
        layout: &Layout<'_>,
        random: &mut Random,
    ) -> Self {
        let steering = &settings.steering;
        let (mut theme, mut count) = if is_aimed {
            (Theme::Sites, 3)
        } else {
            LADDER[(seed % LADDER.len() as u64) as usize]
        };

        // Without replicas there are no elections to chain, and a restart costs more than the time between two.
        let is_replicated = layout.tested_roles().iter().any(|nodes| nodes.len() > 1);
        if !is_replicated {
            // The longest runs go to client programs instead, whose requests can interleave in several round trips.
            let is_spare = count > 8 || theme == Theme::Backlog;
            if is_spare && layout.clients().len() > 1 && settings.clients > 1 {
                theme = Theme::Overlap;
            }
            count = count.min(4);
        }

        let drawn_ms = match theme {
            Theme::Contention if is_replicated => 2 * MIN_ROUND_MS,
            Theme::Contention => 8 * MIN_ROUND_MS,
            Theme::Overlap => OVERLAP_ROUND_MS,
            _ => (steering.recovery_ms * pick(&[125, 150, 175], random) / 100).max(
                MIN_ROUND_MS * pick(if is_replicated { &[1, 2, 4] } else { &[2, 4, 8] }, random),
            ),
        };
        let mut round_us = 1_000 * steering.round_ms.unwrap_or(drawn_ms);

        // A run without faults, such as a script's, has nothing to vary.
        let is_calm = settings.is_fault_free || !layout.hosts_for(Purpose::Script).is_empty();
        let varies_duration = steering.varies_duration && !is_calm;
        if !varies_duration {
            count = (settings.load_ms * 1_000 / round_us).clamp(2, MAX_ROUNDS) - 1;
            round_us = settings.load_ms * 1_000 / (count + 1);
        }

        let mut lengths = vec![round_us; count as usize];
        if theme == Theme::LongOutage
            && varies_duration
            && settings.allows(FaultType::LongOutage)
            && steering.round_ms.is_none()
        {
            lengths[0] = LONG_ROUND_US;
        }
        lengths.insert(0, round_us / 4);
        lengths.push(if varies_duration {
            round_us
        } else {
            settings.load_ms * 1_000 - lengths.iter().sum::<u64>()
        });

        let drawn = match theme {
            Theme::Overlap => OVERLAP_REQUESTS,
            Theme::BusyOutages => lengths.len() as u32 * pick(&[20, 50], random),
            Theme::Contention | Theme::Backlog => pick(&[200, 400], random),
            Theme::Outages | Theme::LongOutage | Theme::Sites => {
                lengths.len() as u32 * pick(&[6, 6, 12], random)
            }
        };
        let requests =
            if steering.varies_requests && !is_calm { drawn } else { settings.operations };

        let mut rounds: Vec<Range<u64>> = Vec::new();
        for length in lengths {
            let start = rounds.last().map_or(0, |last| last.end);
            rounds.push(start..start + length);
        }
        Self { theme, rounds, round_us, requests }
    }

    pub(super) fn load_us(&self) -> u64 {
        self.rounds.last().map_or(0, |last| last.end)
    }

    /// Returns the rounds that have faults.
    pub(super) fn inner_rounds(&self) -> &[Range<u64>] {
        &self.rounds[1..self.rounds.len() - 1]
    }
}
