//! Slow tests: seed sweeps and the largest cluster.

use harness::sweep::{Sweep, sweep};
use kv::core::{quorum::Level, time::Micros};
use sim::{
    coverage::gates,
    generate::{self, Fixed},
    runner::nodes::run,
};

fn assert_sweep_passes_with_coverage(level: Option<Level>) {
    let fixed = Fixed { level, ..Fixed::default() };
    let what = Sweep { from: 0, seeds: 400, jobs: 2, stop_at_first: false, logs: None };
    let swept =
        sweep(&what, |seed, _| run(&generate::scenario(seed, &fixed), false), |_| {}).unwrap();
    assert_eq!(swept.seeds, 400);
    assert!(swept.failed.is_empty(), "{:?}", swept.failed);
    assert_eq!(swept.tally.missing(&gates(level)), Vec::<String>::new());
}

#[test]
fn sweep_passes_and_meets_coverage_assertions() {
    assert_sweep_passes_with_coverage(None);
}

#[test]
fn sweep_at_each_level_meets_its_coverage_assertions() {
    for level in Level::EVERY {
        assert_sweep_passes_with_coverage(Some(level));
    }
}

#[test]
fn extreme_cluster_sizes_pass() {
    for (nodes, replication) in [(1, 1), (2, 1), (2, 2), (7, 7), (100, 3), (100, 100)] {
        let operations = Some(if nodes == 100 { 20 } else { 60 });
        let fixed = Fixed {
            nodes: Some(nodes),
            replication: Some(replication),
            operations,
            ..Fixed::default()
        };
        for seed in 0..if nodes == 100 { 1 } else { 10 } {
            let mut scenario = generate::scenario(seed, &fixed);
            if replication == 100 {
                // Every owner runs anti-entropy with every other owner, per shard.
                let config = &mut scenario.cluster.config;
                config.shards = 1;
                scenario.cluster.shards.clear();
                config.sync_every = Micros::from_millis(3_000);
                config.probe_every = Micros::from_millis(1_000);
            }
            let failed = run(&scenario, false).violation;
            assert!(failed.is_none(), "N = {nodes}, R = {replication}, seed {seed}: {failed:?}");
        }
    }
}
