//! Clusters that run the production journal code on simulated disks.

use sim::{
    adapter::journal::JournalSpec, generate, runner::nodes::run, scenario::Scenario,
    system::Verdict,
};
use sim_engine::low_level::{
    fault::{Fault, FaultKind},
    journal::Sometimes,
    tally::Topic,
};

/// Minimum-size segments on fault-free disks.
const SPEC: JournalSpec = JournalSpec {
    segment_pages: 3,
    sector_bytes: 512,
    sync_fails: 0,
    sync_fails_one_in: None,
    cut_starts: 0,
};

fn count(verdict: &Verdict, event: Sometimes) -> u64 {
    verdict.tally.count(Topic::Event, event.into())
}

fn with_journals(seed: u64, spec: JournalSpec) -> Scenario {
    let mut scenario = generate::standard(seed);
    scenario.cluster.journal = Some(spec);
    scenario
}

/// Compaction writes entries of its own, which must not trigger further compaction forever.
#[test]
fn journals_of_idle_cluster_quiesce() {
    let mut scenario = with_journals(1, SPEC);
    scenario.faults.clear();
    let busy = run(&scenario, false);
    scenario.heal_at_ms += 60_000;
    let idle = run(&scenario, false);
    assert_eq!((&busy.violation, &idle.violation), (&None, &None));
    let while_idle = |event| count(&idle, event) - count(&busy, event);
    let written = while_idle(Sometimes::Written);
    let compactions = while_idle(Sometimes::Cleaned);
    // Five nodes idle for a minute and write only clock high-water marks.
    assert!(written < 5 * 60 * 10, "{written} writes");
    assert!(compactions <= written, "{compactions} compactions for {written} writes");
}

#[test]
fn repeated_cluster_crashes_lose_no_acknowledged_write() {
    let mut started = 0;
    let mut cut = 0;
    let mut lost = 0;
    let mut survived = 0;
    for seed in 0..20 {
        let spec = JournalSpec { sync_fails: 3, cut_starts: 5, ..SPEC };
        let mut scenario = with_journals(seed, spec);
        let crash = |at_ms| Fault { at_ms, for_ms: 50, kind: FaultKind::CrashAll };
        scenario.faults.extend((1..10).map(|second| crash(second * 1_000)));
        let verdict = run(&scenario, false);
        assert_eq!(verdict.violation, None, "seed {seed}");
        started += count(&verdict, Sometimes::Started);
        cut += count(&verdict, Sometimes::CutStart);
        lost += count(&verdict, Sometimes::Lost);
        survived += count(&verdict, Sometimes::Survived);
    }
    assert!(started > 500, "{started} starts, {cut} of them interrupted");
    assert!(cut > 20, "{started} starts, {cut} of them interrupted");
    assert!(lost > 20, "{lost} restarts lost unsynced entries, {survived} recovered some");
    assert!(survived > 20, "{lost} restarts lost unsynced entries, {survived} recovered some");
}

#[test]
fn full_disk_stops_node_until_space_is_freed() {
    // Start while the journals still grow; later they recycle their existing segments.
    let full = |node| Fault { at_ms: 100, for_ms: 3_000, kind: FaultKind::FullDisk(node) };
    let mut exits = 0;
    for seed in 0..10 {
        let mut scenario = with_journals(seed, SPEC);
        scenario.faults = vec![full(1), full(2)];
        let verdict = run(&scenario, false);
        assert_eq!(verdict.violation, None, "seed {seed}");
        // Every process that exited was restarted, and the last one keeps running.
        assert!(count(&verdict, Sometimes::Started) >= count(&verdict, Sometimes::FullDisk));
        exits += count(&verdict, Sometimes::FullDisk);
    }
    assert!(exits > 10, "{exits} processes exited on a full disk");
}

#[test]
fn slow_disks_reduce_fsyncs_without_violations() {
    let mut scenario = with_journals(1, SPEC);
    scenario.faults.clear();
    let quick = run(&scenario, false);
    let slow = |node| Fault { at_ms: 0, for_ms: 60_000, kind: FaultKind::SlowDisk(node, 500_000) };
    scenario.faults = (1..=5).map(slow).collect();
    let slow = run(&scenario, false);
    assert_eq!((&quick.violation, &slow.violation), (&None, &None));
    let syncs = |verdict| count(verdict, Sometimes::Synced);
    // Each slow disk completes at most two fsyncs per second.
    assert!(
        syncs(&slow) < syncs(&quick),
        "{} fsyncs on slow disks, {} on fast ones",
        syncs(&slow),
        syncs(&quick)
    );
}

#[test]
fn journal_spec_is_optional_and_validated() {
    let text = generate::standard(1).text();
    assert!(!text.contains("journal"), "{text}");
    let read = Scenario::parse(&text).unwrap();
    assert_eq!(read.cluster.journal, None);
    let verdict = run(&read, false);
    assert_eq!(count(&verdict, Sometimes::Written), 0);
    let text = with_journals(1, SPEC).text();
    assert!(text.contains("segment_pages: 3"), "{text}");
    let too_small = text.replace("segment_pages: 3", "segment_pages: 2");
    let error = Scenario::parse(&too_small).unwrap_err().to_string();
    assert_eq!(error, "cluster.journal.segment_pages is 2, but must be from 3 to 1024");
    let zero_rate = with_journals(1, JournalSpec { sync_fails_one_in: Some(0), ..SPEC }).text();
    let error = Scenario::parse(&zero_rate).unwrap_err().to_string();
    assert!(error.contains("sync_fails_one_in is 0, but must be from 1 to"), "{error}");
}
