//! Each system has the same event logs in two processes that compete for the cores.

use std::thread;

use tests::simulation::Simulation;

/// The number of seeds in a test of `--long`.
const SEEDS: &str = "50";

fn assert_repeats(simulation: Option<Simulation>, seeds: &str) {
    let Some(simulation) = simulation else { return };
    let simulation = simulation.with("[workload]", "[budget]\naimed_runs = 0\n\n[workload]");
    let sweep = || simulation.run(&["--seeds", seeds], 0)["log_hash"].as_str().unwrap().to_owned();

    let hashes = thread::scope(|scope| {
        [scope.spawn(sweep), scope.spawn(sweep)].map(|it| it.join().unwrap())
    });
    assert_eq!(hashes[0], hashes[1]);
}

#[test]
#[ignore = "slow; run by `cargo verify --all`"]
fn unmodified_orrery_repeats() {
    assert_repeats(Simulation::orrery(), "3");
}

#[test]
#[ignore = "slow; run by `cargo verify --long`"]
fn long_orrery_repeats() {
    assert_repeats(Simulation::orrery(), SEEDS);
}

#[test]
#[ignore = "installs Redis; run by `cargo verify --long`"]
fn long_redis_with_a_replica_repeats() {
    assert_repeats(Simulation::new("redis-replica", &["redis-server"]), SEEDS);
}

#[test]
#[ignore = "installs Valkey; run by `cargo verify --long`"]
fn long_valkey_repeats() {
    let simulation = Simulation::new("redis-always", &["valkey-server"]);
    assert_repeats(simulation.map(|it| it.with("\"redis-server\"", "\"valkey-server\"")), SEEDS);
}

#[test]
#[ignore = "installs etcd; run by `cargo verify --long`"]
fn long_etcd_repeats() {
    assert_repeats(Simulation::new("etcd", &["etcd"]), SEEDS);
}

#[test]
#[ignore = "slow; run by `cargo verify --long`"]
fn long_python_with_tls_and_sqlite_repeats() {
    assert_repeats(Simulation::new("python", &["openssl"]), SEEDS);
}

#[test]
#[ignore = "installs Node.js; run by `cargo verify --long`"]
fn long_node_repeats() {
    assert_repeats(Simulation::new("node", &["node"]), SEEDS);
}

#[test]
#[ignore = "builds mini-redis; run by `cargo verify --long`"]
fn long_mini_redis_with_its_client_repeats() {
    let simulation = Simulation::new("mini-redis", &["mini-redis-server"]);
    assert_repeats(simulation.map(|it| it.with_directory_of_first_program("MINI_REDIS")), SEEDS);
}
