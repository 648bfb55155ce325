//! Draws of the options of `orrery serve`, from the ranges in `scenario/settings.txt`.

use kv::{
    core::{time::Micros, types::Limits},
    node::config::NodeConfig,
};
use sim_engine::{Random, low_level::swarm::pick};

use crate::scenario::runbook::ROUND_TRIPS_PER_TIMEOUT;

/// The value of a duration that turns its mechanism off.
const OFF: Micros = Micros(0);
/// The share of the durations that come from their option's entire range. The others have a typical value.
const ENTIRE_RANGE_SHARE: f64 = 0.6;
/// A clock probe must fit in a quarter of the drift bound. This leaves it the time of two round trips.
const ROUND_TRIPS_PER_DRIFT: u64 = 8;
/// The lifetime of a write under the default request timeout and drift bound.
const DEFAULT_WRITE_LIFETIME: Micros = Micros::from_millis(3_000);
/// The shortest grace period of tombstones that allows conditional commands.
const SHORT_GC_GRACE: Micros = Micros::from_millis(60_000);
/// Eviction delays that pass within a run, and zero for no evictions.
const TYPICAL_EVICT_AFTER_MS: [u64; 4] = [1_000, 2_000, 4_000, 0];

/// Draws a number. Each end of the range is likely, and so is each order of magnitude between them.
pub(super) fn between(min: u64, max: u64, random: &mut Random) -> u64 {
    // Draw a power of two, and then a number between it and the next.
    let magnitude = 1 << random.random_range(min.ilog2()..=max.ilog2());
    let inner = random.random_range::<u64, _>(magnitude..2 * magnitude).clamp(min, max);
    pick(&[min, max, inner, inner], random)
}

/// Draws the value of an option: a count, or a duration in microseconds.
pub(super) fn draw(option: &str, random: &mut Random) -> u64 {
    // The option's line has the form `OPTION range MIN MAX`.
    let prefix = format!("{option} range ");
    let mut lines = include_str!("../../scenario/settings.txt").lines();
    let range = lines.find_map(|line| line.strip_prefix(prefix.as_str())?.split_once(' '));
    let (min, max) = range.expect("the option has a range");

    between(parse_bound(min), parse_bound(max), random)
}

/// Parses a count, or a duration into microseconds.
fn parse_bound(text: &str) -> u64 {
    if let Ok(count) = text.parse() {
        return count;
    }
    humantime::parse_duration(text).expect("the bound is valid").as_micros() as u64
}

/// Draws a configuration that the command line accepts, for a network with this longest round trip.
pub(super) fn config(seed: u64, round_trip: Micros, random: &mut Random) -> NodeConfig {
    let defaults = NodeConfig::default();
    let timeout = duration("request-timeout", &[defaults.request_timeout], random);
    let drift = duration("max-clock-drift", &[defaults.max_clock_drift], random);
    let grace = duration("gc-grace", &[defaults.gc_grace, SHORT_GC_GRACE, OFF], random);
    let evict_after =
        duration("evict-after", &TYPICAL_EVICT_AFTER_MS.map(Micros::from_millis), random);
    let limits = limits(defaults.limits, random);

    // A conditional command must fit in the timeout, and a clock probe in the drift bound.
    let request_timeout = timeout.max(Micros(ROUND_TRIPS_PER_TIMEOUT * round_trip.0));
    let max_clock_drift = drift.max(Micros(ROUND_TRIPS_PER_DRIFT * round_trip.0));
    let gc_grace = acceptable_grace(grace, request_timeout, max_clock_drift);

    NodeConfig {
        seed,
        shards: pick(&[1, 1, 1, 2], random),
        request_timeout,
        max_clock_drift,
        gc_grace,
        evict_after,
        limits,
        // A hint must not outlive the grace period of tombstones, if there is one.
        hint_for: if gc_grace == OFF { defaults.hint_for } else { defaults.hint_for.min(gc_grace) },
        // The remaining fields are not options. Fast failure detection shortens a run.
        detect_every: Micros::from_millis(400),
        // Without hints, and with slow anti-entropy, a member lags as it would with much data.
        max_hints: pick(&[0, 0, defaults.max_hints], random),
        sync_every: Micros::from_millis(pick(&[1_000, 1_000, 2_000], random)),
        ..defaults
    }
}

/// Draws a duration from an option's entire range, or else from a few typical values.
fn duration(option: &str, typical: &[Micros], random: &mut Random) -> Micros {
    let any = Micros(draw(option, random));
    if random.random_bool(ENTIRE_RANGE_SHARE) { any } else { pick(typical, random) }
}

/// Draws the limits on lengths from the defaults up, because the clients' records must fit.
fn limits(defaults: Limits, random: &mut Random) -> Limits {
    Limits {
        key: between(defaults.key as u64, Limits::MAX.key as u64, random) as usize,
        value: between(defaults.value as u64, Limits::MAX.value as u64, random) as usize,
    }
}

/// Returns `grace`, or an ample grace period if the command line would reject it. If writes live longer than by default,
/// the command line demands one that is longer still, or off.
fn acceptable_grace(grace: Micros, request_timeout: Micros, max_clock_drift: Micros) -> Micros {
    // A request may take up to twice its timeout, and its version may be ahead by the drift.
    let write_lifetime = Micros(2 * request_timeout.0 + max_clock_drift.0);
    let ample_grace = Micros(4 * write_lifetime.0);

    let is_raised = write_lifetime > DEFAULT_WRITE_LIFETIME;
    let is_too_short = grace != OFF && grace <= write_lifetime;
    if is_raised && is_too_short { ample_grace } else { grace }
}
