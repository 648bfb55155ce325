//! Generation of knobs, scheduling and server settings.
//!
//! A *knob* is a constant of the store that a simulation may override. Its *companion* is another that must
//! be overridden with it. A value that is repeated in a `pick` is more likely.

use std::collections::BTreeMap;

use kv::core::quorum::Level;
use sim_engine::{Random, low_level::swarm::pick};

use crate::scenario::{
    Scheduling, ServerSpec, Storage, Tuning,
    knobs::{self, KNOBS, Knob},
};

/// The share of the seeds whose servers fsync every write. The other settings promise less, so less can be checked.
const DURABLE_SHARE: f64 = 0.65;

/// Draws the tuning of a seed for the node simulation.
pub(super) fn of_nodes(seed: u64) -> Tuning {
    let random = &mut Random::new(seed, "tuning");
    let scheduling = Scheduling {
        // How long a batch stays open. Half of the seeds have no such delay.
        batch_us: pick(&[0, 0, 0, 1_000, 5_000, 15_000], random),
        // How long a thread is preempted between two state machines. In half of the seeds none is.
        preempt_us: pick(&[0, 0, 5_000, 100_000], random),
        fast_path: random.random_bool(0.5),
        late_answers: random.random_bool(0.3),
    };
    let knobs = draw_knobs(|knob| !knob.is_server_only, random);
    Tuning { knobs, scheduling, ..Tuning::default() }
}

/// Extends the tuning of a seed to full servers, which do their own scheduling.
pub(crate) fn of_servers(seed: u64, tuning: Tuning) -> Tuning {
    let random = &mut Random::new(seed, "server tuning");
    let Tuning { mut knobs, reconfigurations, capacity, spread_tokens, .. } = tuning;
    add_server_knobs(&mut knobs, random);
    let server = draw_server(random);

    // The capacity drill restarts members, so it needs durable storage. It also counts on the size of the data, so the
    // oracle and the sessions, which write keys of their own, stay off.
    let has_drill = capacity.is_some();
    Tuning {
        knobs,
        scheduling: Scheduling::default(),
        server: if has_drill { ServerSpec { storage: Storage::Always, ..server } } else { server },
        oracle: !has_drill,
        sessions: !has_drill,
        upgrade: None,
        moved_address: None,
        full_memory: None,
        reconfigurations,
        capacity,
        runbook: None,
        lost_messages: None,
        graceful_stops: Vec::new(),
        stray_files: false,
        shared_slot: false,
        nonces: false,
        // The memory limits of the drill are chosen for the shares that round-robin tokens lead to.
        spread_tokens: spread_tokens && !has_drill,
    }
}

/// Draws the knobs that only full servers have.
fn add_server_knobs(knobs: &mut BTreeMap<String, u64>, random: &mut Random) {
    knobs.extend(draw_knobs(|knob| knob.is_server_only, random));

    // Tiny batches are mostly padding, which compaction cannot reclaim. With a low limit on segments as well, compaction
    // would run all the time.
    if knobs.contains_key("MAX_BATCH_BYTES") {
        knobs.remove("MAX_SEGMENTS_WHILE_BUSY");
    }
}

/// Draws the servers' command-line options.
fn draw_server(random: &mut Random) -> ServerSpec {
    use Storage::{Always, Interval, Memory, Unsynced};

    let relaxed = pick(&[Interval, Interval, Unsynced, Memory], random);
    ServerSpec {
        storage: if random.random_bool(DURABLE_SHARE) { Always } else { relaxed },
        default_read: pick(&Level::EVERY, random),
        default_write: pick(&Level::EVERY, random),
        cluster_clients: random.random_bool(0.5),
        allow_flush: random.random_bool(0.3),
        accept_loss: random.random_bool(0.2),
    }
}

/// In most seeds, shrinks some of the eligible knobs, each together with its companion.
fn draw_knobs(is_eligible: fn(&Knob) -> bool, random: &mut Random) -> BTreeMap<String, u64> {
    // A seed shrinks none of the knobs, a few, or half of them.
    let share = pick(&[0.0, 0.15, 0.5], random);
    let mut drawn = BTreeMap::new();
    for knob in KNOBS.iter() {
        if is_eligible(knob) && random.random_bool(share) {
            drawn.insert(knob.name.to_string(), pick(&knob.values, random));
            if let Some(companion) = knob.with.and_then(knobs::named) {
                drawn.insert(companion.name.to_string(), pick(&companion.values, random));
            }
        }
    }
    drawn
}
