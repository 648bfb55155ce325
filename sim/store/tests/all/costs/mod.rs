//! Cost regression tests: message and event counts in deterministic runs. Duplicate messages and needless waits violate
//! no property, but they show up here.
//!
//! After an intended change, `RENEW_COSTS=1 cargo verify --only simulation` records the new counts.

mod idle;

use std::{
    cell::RefCell, collections::BTreeMap, fmt::Write as _, fs, path::Path, rc::Rc, sync::Mutex,
};

use kv::core::{quorum::Level, shard::Bounds, time::Micros};
use sim::{
    generate::{self, Fixed},
    runner::nodes::run_metered,
    scenario::{Action, ChangeAsked, ChangeKind, Operation, Scenario, conditional::ConditionalOp},
    system::Verdict,
};
use sim_engine::low_level::{
    fault::{Fault, FaultKind},
    sweep::{Sweep, sweep},
    tally::Topic,
};

use self::idle::idle;

/// Number of seeds run under load and faults.
const SEEDS: u64 = 400;
/// Size of the idle cluster.
const IDLE: u32 = 10;
/// Single-event scenarios: cluster size, time of the event, number of clients, and keys per client.
const MEMBERS: u32 = 5;
const EVENT_AT_MS: u64 = 12_000;
const CLIENTS: u32 = 20;
const KEYS: u32 = 10;

type Counts = BTreeMap<String, u64>;

/// Runs a scenario and counts the messages of each kind from `from_us` on.
fn run_counting_messages(scenario: &Scenario, from_us: u64) -> (Verdict, Counts) {
    let counts = Rc::new(RefCell::new(Counts::new()));
    let shared_counts = counts.clone();
    let verdict = run_metered(scenario, move |at, message| {
        if at >= from_us {
            let metric = format!("messages of {}", message.body.name());
            *shared_counts.borrow_mut().entry(metric).or_default() += 1;
        }
    });
    (verdict, counts.take())
}

/// Compares `counts` with the committed baseline. `tolerance` maps a baseline count to the deviation allowed for random
/// effects.
fn assert_matches_baseline(name: &str, counts: &Counts, tolerance: impl Fn(f64) -> f64) {
    let path = Path::new(env!("CARGO_MANIFEST_DIR")).join(format!("tests/all/costs/{name}.txt"));
    if std::env::var_os("RENEW_COSTS").is_some() {
        let mut text = String::new();
        for (metric, count) in counts.iter() {
            writeln!(text, "{count} {metric}").unwrap();
        }
        return fs::write(&path, text).unwrap();
    }
    let text = fs::read_to_string(&path).unwrap();
    let baseline = text.lines().map(|line| line.split_once(' ').unwrap());
    let baseline: Counts =
        baseline.map(|(count, metric)| (metric.to_string(), count.parse().unwrap())).collect();
    let mut changed = String::new();
    for metric in
        baseline.keys().chain(counts.keys().filter(|metric| !baseline.contains_key(*metric)))
    {
        let count_in = |counts: &Counts| counts.get(metric).copied().unwrap_or_default() as f64;
        let expected = count_in(&baseline);
        let actual = count_in(counts);
        if (actual - expected).abs() > tolerance(expected) {
            writeln!(changed, "{metric}: {expected} before, {actual} now").unwrap();
        }
    }
    assert!(
        changed.is_empty(),
        "costs differ from the baseline; if intended, rerun with RENEW_COSTS=1\n{changed}"
    );
}

/// Builds a small cluster whose clients write their keys and later apply an action to each. Message bounds are low, so
/// that the limits of a large cluster are reached here too.
fn small_cluster(later: impl Fn(String) -> Action) -> Scenario {
    let mut scenario = Scenario { seed: 1, ..idle(MEMBERS) };
    scenario.cluster.replication = 3;
    scenario.cluster.slots = 64;
    let bounds = Bounds {
        slots_offered: 4,
        versions_offered: 8,
        slots_pulled: 4,
        passes: 2,
        ranges_compared: 2,
        versions_compared: 6,
        records_sent: 3,
        hints_looked_at: 12,
        pages: 3,
        ..Bounds::default()
    };
    let config = &mut scenario.cluster.config;
    config.shards = 2;
    config.page = 3;
    config.bounds = bounds;
    config.gc_grace = Micros::from_millis(4_000);
    config.evict_after = Micros::from_millis(6_000);
    let operation = |client: u32, number: u32| {
        let key = format!("{client}/{}", number % KEYS);
        let after_us = match number {
            0 => 5_000_000,
            KEYS => EVENT_AT_MS * 1_000 - 5_000_000,
            _ => 10_000,
        };
        let first = || Action::Put(key.clone(), "first".into(), Level::All);
        let action = if number < KEYS { first() } else { later(key) };
        Operation { client, after_us, node: (client + number) % MEMBERS + 1, action }
    };
    let client_operations = |client| (0..2 * KEYS).map(move |number| operation(client, number));
    scenario.operations = (0..CLIENTS).flat_map(client_operations).collect();
    scenario
}

/// Returns named scenarios that each isolate one event, with no randomness.
fn single_event_scenarios() -> Vec<(&'static str, Scenario)> {
    let writes = || small_cluster(|key| Action::Put(key, "second".into(), Level::Quorum));
    let reads = || small_cluster(|key| Action::Get(key, Level::Quorum));
    let changes =
        |kind| Scenario { changes: vec![ChangeAsked { at_ms: EVENT_AT_MS, kind }], ..reads() };
    let with_fault = |kind| {
        let fault = Fault { at_ms: EVENT_AT_MS, for_ms: 5_000, kind };
        Scenario { faults: vec![fault], ..writes() }
    };
    vec![
        ("nothing", Scenario { operations: Vec::new(), ..idle(IDLE) }),
        ("reads", reads()),
        ("writes", writes()),
        ("deletes", small_cluster(|key| Action::Delete(key, Level::Quorum))),
        (
            "values that end",
            small_cluster(|key| Action::PutFor(key, "short".into(), 2_000, Level::Quorum)),
        ),
        ("lists", small_cluster(Action::List)),
        ("a join", changes(ChangeKind::Join)),
        ("a leave", changes(ChangeKind::Leave(2))),
        ("a death", changes(ChangeKind::Kill(2))),
        ("a crash", with_fault(FaultKind::Crash(vec![2]))),
        ("a pause", with_fault(FaultKind::Pause(2))),
        ("a partition", with_fault(FaultKind::Partition(vec![2]))),
        ("a slow node", with_fault(FaultKind::Slow(2, 40_000))),
    ]
}

/// Returns scenarios of batches and of conditional commands, in which all clients use one coordinator.
fn contended_scenarios() -> Vec<(&'static str, Scenario)> {
    let at_one_node = |later: fn(String) -> Action| {
        let mut scenario = small_cluster(later);
        for operation in scenario.operations.iter_mut() {
            operation.node = 1;
        }
        scenario.cluster.tuning.scheduling.batch_us = 2_000;
        scenario
    };
    let writes = |max_hints| {
        let mut scenario = at_one_node(|key| Action::Put(key, "second".into(), Level::Quorum));
        scenario.cluster.config.max_hints = max_hints;
        scenario.faults.push(Fault {
            at_ms: EVENT_AT_MS,
            for_ms: 5_000,
            kind: FaultKind::Crash(vec![2]),
        });
        scenario
    };
    let counters = |change: Option<ChangeKind>, fault: Option<FaultKind>| {
        let mut scenario = at_one_node(|name| {
            let key = format!("conditional:{}", &name[name.len() - 1..]);
            Action::Conditional(key, ConditionalOp::Increment)
        });
        // The first command enables conditional writes.
        scenario.operations[0].action =
            Action::Conditional("conditional:first".into(), ConditionalOp::Increment);
        scenario.cluster.config.gc_grace = Micros(0);
        let knobs = [("MAX_BATCH_COMMANDS".into(), 2), ("MAX_PAGE_REGISTERS".into(), 1)];
        scenario.cluster.tuning.knobs.extend(knobs);
        let at_ms = EVENT_AT_MS + 400;
        scenario.changes.extend(change.map(|kind| ChangeAsked { at_ms, kind }));
        scenario.faults.extend(fault.map(|kind| Fault { at_ms, for_ms: 5_000, kind }));
        scenario
    };
    vec![
        ("batched reads", at_one_node(|key| Action::Get(key, Level::Quorum))),
        ("batched writes without hints", writes(0)),
        ("batched writes with one hint", writes(1)),
        ("counters", counters(None, None)),
        ("counters and a join", counters(Some(ChangeKind::Join), None)),
        ("counters and a leave", counters(Some(ChangeKind::Leave(2)), None)),
        ("counters and a pause", counters(None, Some(FaultKind::Pause(2)))),
    ]
}

#[test]
fn single_event_costs_match_baseline() {
    let mut all = Counts::new();
    for (name, scenario) in single_event_scenarios().into_iter().chain(contended_scenarios()) {
        let (verdict, counts) = run_counting_messages(&scenario, EVENT_AT_MS * 1_000);
        assert!(verdict.violation.is_none(), "{name}: {:?}", verdict.violation);
        let notes =
            verdict.tally.of(Topic::Note).map(|(note, count)| (format!("times {note}"), count));
        all.extend(
            counts
                .into_iter()
                .chain(notes)
                .map(|(metric, count)| (format!("{name}: {metric}"), count)),
        );
    }
    assert_matches_baseline("alone", &all, |_| 0.0);
}

#[test]
fn costs_under_load_and_faults_match_baseline() {
    let all = Mutex::new(Counts::new());
    let fixed = Fixed::default();
    let options = Sweep { from: 0, seeds: SEEDS, jobs: 2, stop_at_first: false, logs: None };
    let run = |seed, _| {
        let (verdict, mut counts) = run_counting_messages(&generate::scenario(seed, &fixed), 0);
        let converged = verdict.converged_us.unwrap_or_default() / 1_000;
        counts.insert("milliseconds until all had converged".into(), converged);
        let mut all = all.lock().unwrap();
        for (metric, count) in counts {
            *all.entry(metric).or_default() += count;
        }
        verdict
    };
    let swept = sweep(&options, run, |_| {}).unwrap();
    assert!(swept.failed.is_empty(), "{:?}", swept.failed);
    let mut counts = all.into_inner().unwrap();
    for (metric, count) in swept.tally.of(Topic::Note) {
        counts.insert(format!("times {metric}"), count);
    }
    // 2% plus six standard deviations.
    assert_matches_baseline("busy", &counts, |baseline| baseline / 50.0 + 6.0 * baseline.sqrt());
}

/// Keys expire at eight times the base rate of GC, which here is one record per round.
#[test]
fn tombstone_gc_keeps_up_with_a_burst_of_short_lived_keys() {
    const BURST: u32 = 2_000;
    let mut scenario = Scenario { seed: 1, ..idle(MEMBERS) };
    scenario.cluster.replication = 3;
    scenario.cluster.slots = 256;
    let config = &mut scenario.cluster.config;
    config.shards = 1;
    config.page = 1;
    config.bounds.pages = 1;
    config.gc_grace = Micros::from_millis(1_000);
    let write = |number: u32| Operation {
        client: number % CLIENTS,
        after_us: if number < CLIENTS { 5_000_000 } else { 8_000 },
        node: number % MEMBERS + 1,
        action: Action::PutFor(format!("k{number}"), "short".into(), 100, Level::All),
    };
    let action = Action::Get("k0".into(), Level::Quorum);
    let last = Operation { client: CLIENTS, after_us: 16_000_000, node: 1, action };
    scenario.operations = (0..BURST).map(write).chain([last]).collect();
    // The writes end after about 6 s. At the base pace, GC would take until after 14 s.
    let (verdict, late) = run_counting_messages(&scenario, 11_000_000);
    assert!(verdict.violation.is_none(), "{:?}", verdict.violation);
    assert!(verdict.tally.count(Topic::Note, "TombstonesCollected") > 0);
    assert_eq!(late.get("messages of collect"), None);
}
