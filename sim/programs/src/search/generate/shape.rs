//! The rounds of a run, and the number of its requests. They follow from the costs that the probe has measured.

use std::ops::{Range, RangeInclusive};

use sim_engine::{explore::swarm::pick, input::fault_table::FaultName, util::random::Random};

use super::{
    draws::log_uniform,
    settings::ProgramSettings,
    style::{Load, Style},
};

/// The least length of a round, in microseconds. Even a server that restarts at once has timers of about this length.
pub(super) const MIN_ROUND_US: u64 = 500_000;

/// The lengths of a disturbance. In the longest, leases, sessions and dirty pages expire.
pub(super) const LENGTHS_US: RangeInclusive<u64> = 250..=131_072_000;

/// The share of the rounds with outages whose length is drawn from those, and so may exceed the ordinary one.
const DRAWN_LENGTH_SHARE: f64 = 0.25;

/// The least cost of a run of size one, and the least that a disturbance may spend on waiting. Both are in system calls.
const MIN_BUDGET: u64 = 15_000;
const MIN_WAITING_BUDGET: u64 = 5_000;

/// The rounds of a run of size one. A chain of outages needs several, whatever they cost.
const MAX_ROUNDS: u64 = 4;
const MIN_CHAIN_ROUNDS: u64 = 3;

/// The maximum number of rounds that a fixed duration is divided into.
const MAX_FIXED_ROUNDS: u64 = 100;

/// The requests of a thin round, of a run at most, and the number that a heavy load has at least.
const THIN_REQUESTS: u64 = 6;
const MAX_REQUESTS: u64 = 800;
const MIN_HEAVY_REQUESTS: u64 = 60;

/// The time for each request of a load with overlaps, so that its groups do not meet.
const OVERLAP_SPACING_US: u64 = 30_000;

/// Requests that start together, because a fault waits for them.
pub(super) struct Opening {
    pub(super) at_us: u64,
    pub(super) requests: u32,
}

pub(super) struct Shape {
    /// The times of the rounds. No lasting outage begins in the first or the last.
    pub(super) rounds: Vec<Range<u64>>,
    /// The length of an ordinary round.
    pub(super) round_us: u64,
    /// The number of all requests, with those of the openings.
    pub(super) requests: u32,
    pub(super) openings: Vec<Opening>,
}

impl ProgramSettings {
    /// Returns the cost of a run of size one. It must be worth its boot.
    pub(super) fn budget(&self) -> u64 {
        MIN_BUDGET.max(self.steering.costs.boot)
    }

    /// Draws the length of an ordinary round, which is somewhat longer than a recovery.
    pub(super) fn draw_round_us(&self, style: &Style, random: &mut Random) -> u64 {
        let quiet_ms = if style.awaits_quiet { self.steering.outage_wake_us() / 1_000 } else { 0 };
        let recovery_ms = self.steering.recovery_ms.max(quiet_ms);
        let recovery_us = recovery_ms * pick(&[1_250, 1_500, 1_750], random);
        let factors = if style.is_replicated { &[1, 2, 4] } else { &[2, 4, 8] };
        let drawn_us = recovery_us.max(MIN_ROUND_US * pick(factors, random));
        self.steering.round_ms.map_or(drawn_us, |ms| 1_000 * ms)
    }

    pub(super) fn varies_duration(&self, style: &Style) -> bool {
        self.steering.varies_duration && !style.is_calm
    }

    /// Returns the length of the longest disturbance. A test that bounds its outages may rely on that for any delay.
    pub(super) fn max_length_us(&self, style: &Style, round_us: u64) -> u64 {
        let steering = &self.steering;
        let may_be_long = style.may_be_long
            && steering.varies_duration
            && steering.round_ms.is_none()
            && self.allows(FaultName::LongOutage);
        let max_us = if may_be_long { *LENGTHS_US.end() } else { round_us };
        steering.outage_ms.as_ref().map_or(max_us, |lengths| max_us.min(1_000 * lengths.end()))
    }

    /// Draws the length of a disturbance, evenly in the logarithm. Beyond what the cluster's idle time affords, each doubling
    /// gets the same CPU time, and not the same chance.
    pub(super) fn draw_length_us(
        &self,
        style: &Style,
        min_us: u64,
        round_us: u64,
        random: &mut Random,
    ) -> u64 {
        let steering = &self.steering;
        let max_us = self.max_length_us(style, round_us);

        let affordable = MIN_WAITING_BUDGET.max(steering.costs.restart);
        loop {
            let length_us = log_uniform(min_us.min(max_us)..=max_us, random);
            let cost = steering.costs.of_time(length_us.saturating_sub(round_us));
            if random.random_range(0..=cost) <= affordable {
                return length_us;
            }
        }
    }

    /// Returns the number of requests that may still wait when the faults heal. A server works on those that have timed out too,
    /// and must then have time for the final reads.
    pub(super) fn max_backlog(&self) -> u64 {
        let capacity = self.steering.capacity;
        capacity.map_or(u64::MAX, |requests| (requests * 2 / 3).max(2 * THIN_REQUESTS))
    }

    /// Returns the number of a run's requests: those that it wants, unless the test has set it.
    pub(super) fn request_count(&self, style: &Style, wanted: u64) -> u32 {
        if self.steering.varies_requests && !style.is_calm {
            wanted.min(MAX_REQUESTS).min(self.max_backlog()) as u32
        } else {
            self.operations
        }
    }
}

impl Shape {
    /// Draws the shape of a run whose faults begin at planned times.
    pub(super) fn draw(settings: &ProgramSettings, style: &Style, random: &mut Random) -> Self {
        let costs = &settings.steering.costs;
        let budget = style.size * settings.budget();
        let mut round_us = settings.draw_round_us(style, random);

        let restart = if style.has_outages { costs.restart } else { 0 };
        let round_cost = restart + costs.of_time(round_us) + THIN_REQUESTS * costs.request;
        let is_chain = style.has_outages && style.is_replicated;
        let affordable = settings.budget() / round_cost.max(1);
        let count = if is_chain {
            style.size * affordable.clamp(MIN_CHAIN_ROUNDS, MAX_ROUNDS)
        } else {
            (style.size * affordable).clamp(2, MAX_ROUNDS)
        };

        // The first and the last round have requests too.
        let thin = (count + 2) * THIN_REQUESTS;
        let heavy = (budget / costs.request.max(1)).max(MIN_HEAVY_REQUESTS);
        let wanted = match style.load {
            Load::Thin => thin * pick(&[1, 1, 2], random),
            Load::Dense => heavy.min(thin * pick(&[4, 8], random)),
            Load::Bursts => heavy.min(pick(&[200, 400], random)),
            Load::Overlaps => 5 * heavy,
        };
        let requests = settings.request_count(style, wanted.max(thin));

        if !settings.varies_duration(style) {
            return Self::of_fixed_duration(settings, round_us, requests);
        }

        if style.load == Load::Overlaps && settings.steering.round_ms.is_none() {
            round_us = round_us.max(u64::from(requests) * OVERLAP_SPACING_US / (count + 1));
        }
        let mut draw_length = || {
            if style.has_outages && random.random_bool(DRAWN_LENGTH_SHARE) {
                settings.draw_length_us(style, *LENGTHS_US.start(), round_us, random).max(round_us)
            } else {
                round_us
            }
        };
        let lengths: Vec<_> = (0..count).map(|_| draw_length()).collect();
        Self::of_lengths(round_us, &lengths, round_us, requests)
    }

    /// Divides the duration that the test has set into rounds of about this length.
    pub(super) fn of_fixed_duration(
        settings: &ProgramSettings,
        round_us: u64,
        requests: u32,
    ) -> Self {
        let load_us = settings.load_ms * 1_000;
        let count = (load_us / round_us).clamp(2, MAX_FIXED_ROUNDS) - 1;
        let round_us = load_us / (count + 1);

        let last_us = load_us - count * round_us - round_us / 4;
        Self::of_lengths(round_us, &vec![round_us; count as usize], last_us, requests)
    }

    /// Puts rounds of these lengths between a short one and the last.
    pub(super) fn of_lengths(round_us: u64, inner: &[u64], last_us: u64, requests: u32) -> Self {
        let mut rounds: Vec<Range<u64>> = Vec::new();
        for length in [&[round_us / 4], inner, &[last_us]].concat() {
            let start = rounds.last().map_or(0, |last| last.end);
            rounds.push(start..start + length);
        }
        Self { rounds, round_us, requests, openings: Vec::new() }
    }

    pub(super) fn load_us(&self) -> u64 {
        self.rounds.last().map_or(0, |last| last.end)
    }

    /// Returns the rounds that have faults.
    pub(super) fn inner_rounds(&self) -> &[Range<u64>] {
        &self.rounds[1..self.rounds.len() - 1]
    }

    /// Returns how many shares of the requests a round gets. In a long one, some must come after a lease has expired.
    pub(super) fn shares(&self, round: &Range<u64>) -> usize {
        if is_long(round.end - round.start, self.round_us) { 3 } else { 1 }
    }
}

/// Returns whether the waiting in this time costs more than its requests.
pub(super) fn is_long(length_us: u64, round_us: u64) -> bool {
    length_us > 4 * round_us
}
