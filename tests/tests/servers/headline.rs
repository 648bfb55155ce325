//! The default search finds the cheapest bugs of the benchmark.
//!
//! Seeds bound each search, so a busy machine gets the same verdict. Which seed fails depends on the host's files and
//! the checkout's path, so the bounds are generous. That costs nothing, because a search stops at its first failure.

use tests::simulation::search_benchmark;

/// One cycle of the generator, which has every kind of run.
const CYCLE: u32 = 16;

fn assert_finds(case: &str, max_seeds: u32, property: &str) {
    let Some(search) = search_benchmark(case, max_seeds) else { return };
    assert_eq!(search["outcome"], "found", "{case}, within {max_seeds} seeds: {search:#}");
    assert_eq!(search["failure"]["property"], property, "{search:#}");
}

#[test]
#[ignore = "installs etcd; run by `cargo verify --all`"]
fn search_finds_early_acknowledgement_in_etcd() {
    assert_finds("etcd-14370", 4 * CYCLE, "linearizability");
}

#[test]
#[ignore = "installs PySyncObj; run by `cargo verify --all`"]
fn search_finds_unsaved_term_in_pysyncobj() {
    assert_finds("pysyncobj-201", 4 * CYCLE, "linearizability");
}

#[test]
#[ignore = "installs Java; run by `cargo verify --all`"]
fn search_finds_race_in_java() {
    assert_finds("java-race", 4 * CYCLE, "linearizability");
}

#[test]
#[ignore = "runs the benchmark; run by `cargo verify --all`"]
fn search_finds_missing_fsync_in_tool() {
    assert_finds("tool", CYCLE, "every saved item is listed");
}
