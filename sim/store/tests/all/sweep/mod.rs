//! Slow tests: seed sweeps and the largest cluster.

mod shards;

use kv::core::{quorum::Level, time::Micros};
use sim::{
    coverage::gates,
    generate::{self, Fixed},
    runner::nodes::run,
};
use sim_engine::low_level::sweep::{Sweep, sweep};

/// The first part of the mix does the same with a mix of levels.
#[test]
fn sweep_at_each_level_meets_its_coverage_assertions() {
    for level in Level::EVERY {
        let fixed = Fixed { level: Some(level), ..Fixed::default() };
        let options = Sweep { from: 0, seeds: 400, jobs: 2, stop_at_first: false, logs: None };
        let run_seed = |seed, _| run(&generate::scenario(seed, &fixed), false);
        let report = sweep(&options, run_seed, |_| {}).unwrap();

        assert_eq!(report.seeds, 400);
        assert!(report.failed.is_empty(), "{:?}", report.failed);
        assert_eq!(report.tally.missing(&gates(Some(level))), Vec::<String>::new());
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
                scenario.cluster.shards.clear();
                let config = &mut scenario.cluster.config;
                config.shards = 1;
                config.sync_every = Micros::from_millis(3_000);
                config.probe_every = Micros::from_millis(1_000);
            }
            let violation = run(&scenario, false).violation;
            assert!(
                violation.is_none(),
                "N = {nodes}, R = {replication}, seed {seed}: {violation:?}"
            );
        }
    }
}
