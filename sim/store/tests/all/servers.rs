//! Full-server simulation: a seed determines the log, and the trace includes the servers' own log lines.

use std::{fs, process::Command};

use kv::{
    journal::{
        contract,
        disk::{Disk as _, DiskFile as _},
    },
    server::{Directory, lose_power},
};
use madsim::runtime::Runtime;
use pipes::{Link, Network};
use sim::{
    generate::{self, Fixed},
    runner::World,
    scenario::{Scenario, Tuning},
    system::{Answer, Done, Store},
};
use sim_engine::{Violation, low_level::story::story};

use crate::determinism::same;

fn log(seed: u64) -> String {
    let scenario = World::Full.fit(generate::scenario(seed, &Fixed::default()));
    World::Full.run(&scenario, true).text.unwrap()
}

fn sim(args: &[&str]) -> String {
    let output = Command::new(env!("CARGO_BIN_EXE_sim")).args(args).output().unwrap();
    let out = String::from_utf8_lossy(&output.stdout).into_owned();
    assert!(output.status.success(), "{out}{}", String::from_utf8_lossy(&output.stderr));
    out
}

#[test]
fn oracle_forbids_conditional_timeouts_as_far_as_the_request_timeout_allows() {
    let text = include_str!("../../regressions/conditional_command_outlasts_request_timeout.ron");
    let mut scenario = Scenario::parse(text).unwrap();
    for (timeout_us, expected) in
        [(150_000, [false, false]), (280_000, [true, false]), (900_000, [true, true])]
    {
        scenario.cluster.config.request_timeout.0 = timeout_us;
        let verdict = World::Full.run(&scenario, true);
        let log = verdict.text.unwrap();
        let checked = ["an unused slot", "any slot"]
            .map(|scope| log.contains(&format!("no timeout is allowed in {scope}")));
        assert_eq!((verdict.violation, checked), (None, expected), "{timeout_us} µs");
    }
}

#[test]
fn full_server_logs_are_identical_across_processes() {
    compare_reruns(2);
}

#[test]
#[ignore = "repeats a test at a larger size; run by `cargo verify --long`"]
fn determinism_campaign_of_full_servers_passes() {
    compare_reruns(20);
}

fn compare_reruns(seeds: u64) {
    let dir = tempfile::tempdir().unwrap();
    let logs = dir.path().display().to_string();
    let sweep = ["--world", "full", "--jobs", "3", "--logs", &logs, "--seeds"];
    sim(&[&sweep[..], &[&seeds.to_string()]].concat());
    for seed in 0..seeds {
        let first = log(seed);
        assert!(first.lines().count() > 20, "the log of seed {seed} is nearly empty");
        same(&first, &log(seed), &format!("seed {seed}, rerun on the same thread"));
        let other = fs::read_to_string(dir.path().join(format!("seed-{seed}.log"))).unwrap();
        same(&first, &other, &format!("seed {seed}, in a sweep in another process"));
    }
}

#[test]
fn shrunk_scenario_is_the_one_that_replay_runs() {
    // Over such slow links, the cluster cannot start in time.
    let text = include_str!("../../regressions/capacity_advice_omits_a_member.ron");
    let mut scenario = Scenario::parse(text).unwrap();
    scenario.network.usual.latency_us = (400_000, 400_000);
    scenario.converge_within_ms = 1_000;
    scenario.cluster.nodes = 3;
    scenario.cluster.tuning = Tuning::default();
    let config = &mut scenario.cluster.config;
    config.request_timeout.0 = 10_000_000;
    config.pause_after.0 = 10_000_000;
    config.detect_every.0 = 0;
    config.evict_after.0 = 0;

    let dir = tempfile::tempdir().unwrap();
    fs::write(dir.path().join("failing.ron"), scenario.text()).unwrap();
    let log_hash = |args: &[&str]| {
        let mut command = Command::new(env!("CARGO_BIN_EXE_sim"));
        let output = command.current_dir(&dir).args(args).arg("--json").output().unwrap();
        assert_eq!(output.status.code(), Some(1), "{output:?}");
        let json: serde_json::Value = serde_json::from_slice(&output.stdout).unwrap();
        json["log_hash"].as_str().unwrap().to_owned()
    };
    let shrunk_hash = log_hash(&["shrink", "failing.ron", "--save", "shrunk.ron"]);
    assert_eq!(log_hash(&["replay", "shrunk.ron"]), shrunk_hash);

    let saved = fs::read_to_string(dir.path().join("shrunk.ron")).unwrap();
    let saved = Scenario::parse(&saved).unwrap();
    assert_eq!(World::Full.fit(saved.clone()).text(), saved.text());
}

#[test]
fn trace_keeps_the_latest_log_lines_and_few_about_connections() {
    let trace = sim(&["replay", "--world", "full", "--seed", "3"]);
    let count = |label: &str| trace.lines().filter(|line| line.get(12..22) == Some(label)).count();
    assert_eq!((count("  log     "), count("  link    ")), (12, 3), "{trace}");
    assert!(trace.contains("Earlier lines omitted: "), "{trace}");
}

#[test]
fn failure_trace_shows_appends_and_fsyncs_of_the_key() {
    let mut scenario = World::Full.fit(generate::scenario(3, &Fixed::default()));
    scenario.faults = Vec::new();
    scenario.changes = Vec::new();
    let mut verdict = World::Full.run(&scenario, true);
    let is_acknowledged = |done: &Done| matches!(done.outcome.answer(), Some(Answer::Written(_)));
    let index = verdict.history.iter().position(is_acknowledged).unwrap();
    let key = verdict.history[index].action.key().to_string();
    verdict.violation = Some(Violation::new("P3", "marked by this test").shown_by(&key, &[index]));
    let trace = story::<Store>(&scenario, &verdict, 1_000);
    let append = trace.find(&format!(": {key:?} = ")).unwrap_or_else(|| panic!("{trace}"));
    assert!(trace[append..].contains(" fsyncs #"), "{trace}");
}

#[test]
fn server_disk_meets_contract_and_loses_unsynced_writes() {
    Runtime::with_seed_and_config(0, madsim::Config::default()).block_on(async {
        Network::install(Link::default());
        let [other_host, failed_host] = [(); 2].map(|()| tempfile::tempdir().unwrap());
        contract::check(&Directory::open(other_host.path()).unwrap());
        let file = Directory::open(failed_host.path()).unwrap().create("file").unwrap();
        let write = |sector: u64, byte: u8| file.write_at(sector * 512, &[byte; 512]).unwrap();
        for sector in 0..3 {
            write(sector, b'a');
        }
        file.sync().unwrap();
        for sector in 0..3 {
            write(sector, b'b');
        }
        write(1, b'c');
        // Power loss on another host must not affect this file.
        lose_power(other_host.path(), || true).unwrap();
        // The callback runs once per sector, latest write first, so the first sector comes last.
        let mut fates = [true, true, false].into_iter();
        lose_power(failed_host.path(), || fates.next().unwrap()).unwrap();
        let mut found = [0; 1_536];
        file.read_at(0, &mut found).unwrap();
        assert_eq!([0, 1, 2].map(|sector| found[sector * 512 + 7]), *b"baa");
    });
}

/// With less, writes at ALL on nine slow disks time out without any fault, as in seed 89000256 of `--zones`.
#[test]
fn request_timeout_allows_for_four_fsyncs() {
    let mut slow_disks = 0;
    for seed in 0..40 {
        let cluster = World::Full.fit(generate::scenario(seed, &Fixed::default())).cluster;
        let (_, slowest_fsync_us) = cluster.sync_us;
        assert!(cluster.config.request_timeout.0 > 4 * slowest_fsync_us, "seed {seed}");
        slow_disks += usize::from(slowest_fsync_us >= 200_000);
    }
    assert!(slow_disks > 0);
}
