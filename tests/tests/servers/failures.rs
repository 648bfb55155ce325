//! The defaults find what each system documents that it may lose, and pass its stronger settings.

use tests::simulation::Simulation;

/// Asserts that a sweep violates a property, with a scenario of at most five operations and three faults.
fn assert_finds(simulation: Option<Simulation>, property: &str) {
    let Some(simulation) = simulation else { return };
    // Only the number of runs limits shrinking, so the result does not depend on the machine's speed.
    let simulation = simulation.with("[workload]", "[budget]\nshrink_time = \"1h\"\n\n[workload]");
    let failure = simulation.run(&["--seeds", "500"], 1);
    assert_eq!(failure["violation"]["property"], property, "{failure}");

    // The first line of a story has these counts.
    let story = simulation.replay(failure["scenario"].as_str().unwrap());
    let words: Vec<_> = story.split_whitespace().collect();
    let count_of = |noun: &str| {
        words
            .windows(2)
            .find_map(|pair| pair[0].parse::<u32>().ok().filter(|_| pair[1].starts_with(noun)))
    };
    assert!(count_of("operation").unwrap() <= 5, "{story}");
    assert!(count_of("fault").unwrap_or(0) <= 3, "{story}");
}

fn assert_passes(simulation: Option<Simulation>, seeds: &str) {
    if let Some(simulation) = simulation {
        simulation.assert_passes(seeds);
    }
}

#[test]
#[ignore = "installs Redis; run by `cargo verify --all`"]
fn unmodified_redis_loses_a_write_with_everysec() {
    assert_finds(Simulation::new("redis-everysec", &["redis-server"]), "linearizability");
}

#[test]
#[ignore = "installs Redis; run by `cargo verify --long`"]
fn long_redis_with_always_passes() {
    assert_passes(Simulation::new("redis-always", &["redis-server"]), "100");
}

#[test]
#[ignore = "installs Redis and redis-py; run by `cargo verify --long`"]
fn long_sentinel_loses_a_write_in_a_failover() {
    let programs = ["redis-py", "redis-sentinel", "redis-server"];
    assert_finds(Simulation::new("sentinel", &programs), "lost element");
}

#[test]
#[ignore = "installs etcd; run by `cargo verify --long`"]
fn long_etcd_has_a_stale_serializable_read() {
    let simulation = Simulation::new("etcd", &["etcd"]);
    assert_finds(
        simulation.map(|it| it.with("\"serializable\": false", "\"serializable\": true")),
        "linearizability",
    );
}

#[test]
#[ignore = "installs etcd; run by `cargo verify --long`"]
fn long_etcd_with_linearizable_reads_passes() {
    assert_passes(Simulation::new("etcd", &["etcd"]), "100");
}

#[test]
#[ignore = "slow; run by `cargo verify --long`"]
fn long_orrery_has_a_stale_read_at_one() {
    assert_finds(
        Simulation::orrery().map(|it| it.with("\"LINEARIZABLE\"", "\"ONE\"")),
        "linearizability",
    );
}

#[test]
#[ignore = "slow; run by `cargo verify --long`"]
fn long_orrery_is_linearizable() {
    assert_passes(Simulation::orrery(), "100");
}
