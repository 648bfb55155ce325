//! A program written against the released `Cluster`, `Scenario` and module paths.

#![allow(deprecated)]

use std::time::Duration;

use harness::{
    Violation,
    low_level::{
        scenario::version::FileVersion,
        shrink::{Budget, shrink},
        story::story,
        world::network::{Link, Network},
    },
};
use kv::{
    core::{quorum::Level, ring::RING_SIZE, types::Value},
    node::config::NodeConfig,
};
use sim::{
    files,
    run::{run, run_caught, run_metered, run_recorded},
    scenario::{Action, Cluster, Operation, Scenario},
    store::{Store, Verdict, found_at},
    swarm::{self, Fixed},
    world::World,
};

/// Returns a scenario in which one client writes a key through n1 and reads it through n2.
fn write_then_read() -> Scenario {
    let at = |node, action| Operation { client: 0, after_us: 500_000, node, action };
    Scenario {
        version: FileVersion,
        seed: 1,
        cluster: Cluster {
            world: World::Node,
            nodes: 3,
            replication: 3,
            slots: RING_SIZE,
            opened: 0,
            config: NodeConfig::default(),
            shards: Vec::new(),
            sync_us: (50, 500),
            clocks: Vec::new(),
            journal: None,
        },
        network: Network::of(Link { latency_us: (200, 1_000), loss: 0, duplicate: 0, reorder: 0 }),
        changes: Vec::new(),
        stale: None,
        cut_off: Vec::new(),
        operations: vec![
            at(1, Action::Put("k".into(), "v".into(), Level::Quorum)),
            at(2, Action::Get("k".into(), Level::Quorum)),
        ],
        faults: Vec::new(),
        script: Vec::new(),
        heal_at_ms: 3_000,
        converge_within_ms: 60_000,
    }
}

fn assert_reads_its_write(verdict: &Verdict) {
    assert_eq!(verdict.violation, None);
    // The final reads follow the client's two operations.
    let found = found_at(&verdict.history[1]).and_then(|(_, record)| record?.value.as_ref());
    assert_eq!(found, Some(&Value::trusted("v")));
}

#[test]
fn cluster_literal_runs_alike_through_every_entry_point() {
    let scenario = World::Node.fit(write_then_read());
    assert!(swarm::is_fair(&scenario), "{:?}", swarm::unfair(&scenario));
    let verdict = run(&scenario, true);
    assert_reads_its_write(&verdict);
    assert!(story::<Store>(&scenario, &verdict, 100).contains("3 nodes, R = 3"));
    assert!(!run_recorded(&scenario).is_empty());
    // The tuning of an earlier run on this thread must not reach later ones.
    let tuned = (0..).map(|seed| sim::generate::scenario(seed, &Fixed::default()));
    let mut batched = tuned.filter(|it| it.cluster.tuning.scheduling.batch_us > 0);
    World::Node.run_tuned(&batched.next().unwrap(), false);
    let others = [
        harness::low_level::run::run::<Store>(&scenario, false),
        run_caught(&scenario, false),
        run_metered(&scenario, |_, _| {}),
        World::Node.run(&scenario, false),
    ];
    assert_eq!(others.map(|other| other.hash), [verdict.hash; 4]);
}

#[cfg(madsim)]
#[test]
fn cluster_literal_runs_on_full_servers() {
    let scenario = sim::full::fit(write_then_read());
    sim::full::check_commands(&scenario).unwrap();
    assert_reads_its_write(&sim::full::run_caught(&scenario, false));
}

#[test]
fn generated_cluster_matches_an_exhaustive_pattern() {
    let scenario = swarm::scenario(1, &Fixed { nodes: Some(3), ..Fixed::default() });
    let Cluster {
        world,
        nodes,
        replication,
        slots,
        opened,
        config,
        shards,
        sync_us,
        clocks,
        journal,
    } = scenario.cluster.clone();
    assert_eq!(nodes, 3);
    let cluster = Cluster {
        world,
        nodes,
        replication,
        slots,
        opened,
        config,
        shards,
        sync_us,
        clocks,
        journal,
    };
    assert_eq!(run(&Scenario { cluster, ..scenario }, false).violation, None);
}

#[test]
fn scenario_file_round_trips_and_a_tuning_is_rejected() {
    let dir = tempfile::tempdir().unwrap();
    let path = dir.path().join("scenario.ron");
    for scenario in [write_then_read(), swarm::standard(1), swarm::focus::scenario(1)] {
        let text = scenario.text();
        files::write(&path, &text).unwrap();
        assert_eq!(files::read(&path).unwrap(), scenario);
        assert_eq!(sim::scenario::file::read(&path).unwrap().text(), text);
        let tuned = text.replacen("cluster: (", "cluster: (tuning: (oracle: true),", 1);
        files::write(&path, &tuned).unwrap();
        assert!(format!("{:#}", files::read(&path).unwrap_err()).contains("tuning"));
        assert!(sim::scenario::file::read(&path).unwrap().cluster.tuning.oracle);
    }
}

#[test]
fn cluster_literal_shrinks_in_the_harness() {
    let fail_on_write = |scenario: &Scenario, keep_text| {
        let writes = scenario.operations.iter().any(|operation| operation.action.is_write());
        let violation = writes.then(|| Violation::new("P0", "a client wrote"));
        Verdict { violation, ..run(scenario, keep_text) }
    };
    let scenario = write_then_read();
    let budget = Budget { time: Duration::from_secs(600), jobs: 1 };
    let shrunk = shrink::<Store>(&scenario, budget, fail_on_write, |_| {}).unwrap();
    assert_eq!(shrunk.scenario.operations.len(), 1);
    let dir = tempfile::tempdir().unwrap();
    let save = Some(dir.path().join("shrunk.ron"));
    assert!(sim::shrink::command(World::Node, &scenario, budget, save, true).unwrap());
}
