//! Connections across pauses and partitions.

use std::time::Duration;

use tempfile::TempDir;

use super::probe::{Test, probe, require_support};

/// Replays a scenario of two cases of the probe, and returns the results that one of them prints.
fn replay(server: &str, client: &str, scenario: &str) -> String {
    let directory = TempDir::new().unwrap();
    let path = directory.path().join("outage.ron");
    std::fs::write(&path, scenario).unwrap();

    let test = Test::new(|sim| {
        sim.role(probe(server).role("server", 1..=1)).role(probe(client).role("client", 1..=1))
    });
    let story = test.sim.replay(path).unwrap_or_else(|failure| panic!("{failure}"));
    let (_, results) = story.split_once("results: ").unwrap_or_else(|| panic!("{story}"));
    results.split('.').next().unwrap().into()
}

/// A fault of the server that begins a second before the client's attempts.
#[derive(Clone, Copy)]
struct Outage {
    fault: &'static str,
    platform: &'static str,
    length_ms: u64,
    heal_at_ms: u64,
}

const PARTITION: Outage = Outage {
    fault: "Partition([1])",
    platform: "revision: 5",
    length_ms: 21_300,
    heal_at_ms: 40_000,
};

impl Outage {
    /// Returns the results of a write, one with a user timeout of 5 s, a handshake, and one with two retries.
    fn results(self) -> String {
        let Self { fault, platform, length_ms, heal_at_ms } = self;
        let scenario = format!(
            r#"(version: 1, seed: 0,
                cluster: (nodes: 2, roles: [(name: "server", nodes: 1, spares: 0), (name: "client", nodes: 1, spares: 0)],
                    {platform}, sync_us: (100, 1000), client_timeout_us: 1000000),
                network: (usual: (latency_us: (100, 500), loss: 0, duplicate: 0, reorder: 0), links: []),
                operations: [], faults: [(at_ms: 1000, for_ms: {length_ms}, kind: {fault})],
                heal_at_ms: {heal_at_ms}, converge_within_ms: 1000)"#
        );
        replay("echo_server", "attempts_in_an_outage", &scenario)
    }
}

#[test]
fn paused_holder_writes_after_its_lease() {
    require_support!();
    let results = replay("lease_server", "lease_holder", include_str!("revision-3.ron"));
    assert_eq!(results, "a late write");
}

#[test]
fn kernel_of_a_paused_server_accepts_and_acknowledges() {
    require_support!();
    let pause = Outage { fault: "Pause(1)", ..PARTITION };
    assert_eq!(pause.results(), "success 0, success 0, success 0, success 0");
}

#[test]
fn backoff_doubles_the_intervals_of_retries() {
    require_support!();
    assert_eq!(PARTITION.results(), "success 25, timeout 5, success 31, timeout 7");
}

#[test]
fn retries_end_when_those_of_linux_do() {
    require_support!();
    let long = Outage { length_ms: 930_000, heal_at_ms: 940_000, ..PARTITION };
    assert_eq!(long.results(), "timeout 924, timeout 5, timeout 127, timeout 7");
}

/// Without that, the retries would come 10 and 16 s after healing, when the run has ended.
#[test]
fn healing_cuts_the_backoff_short() {
    require_support!();
    let healed = Outage { heal_at_ms: 17_200, ..PARTITION };
    assert_eq!(healed.results(), "success 15, timeout 5, success 15, timeout 7");
}

#[test]
fn short_timeout_applies_where_a_scenario_asks_for_it_and_up_to_revision_2() {
    require_support!();
    for platform in ["revision: 5, short_stream_timeout: true", "revision: 2"] {
        let short = Outage { platform, ..PARTITION };
        assert_eq!(short.results(), "timeout 10, timeout 5, timeout 10, timeout 7", "{platform}");
    }
}

#[test]
fn some_seeds_draw_the_short_timeout_unless_resets_are_off() {
    require_support!();
    // Each sweep has a directory of its own, because the second would replay the regression of the first.
    let sweep = || {
        Test::new(|sim| {
            let sim = sim.role(probe("patient_handshake").role("node", 1..=1));
            sim.duration(Duration::from_secs(12)).without_crashes().aimed_runs(0).seeds(16)
        })
    };

    let failure = sweep().failure();
    assert!(failure.violation.what.contains("start > 60000"), "{failure}");

    let without_resets = sweep();
    without_resets.sim.without_fault("stream reset").check();
}
