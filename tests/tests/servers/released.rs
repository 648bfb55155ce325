//! A failure that a release's `orrery-sim` has saved keeps its verdict.

use std::fs;

use tests::{documents::root, simulation::Simulation};

#[test]
#[ignore = "installs Redis; run by `cargo verify --all`"]
fn unmodified_redis_loses_the_write_that_7922b694_saved() {
    assert_loses_the_saved_write("7922b694");
}

#[test]
#[ignore = "installs Redis; run by `cargo verify --all`"]
fn unmodified_redis_loses_the_write_that_e91573da_saved() {
    assert_loses_the_saved_write("e91573da");
}

#[test]
#[ignore = "installs Redis; run by `cargo verify --all`"]
fn unmodified_redis_loses_the_write_that_56c93570_saved() {
    assert_loses_the_saved_write("56c93570");
}

#[test]
#[ignore = "installs Redis; run by `cargo verify --all`"]
fn unmodified_redis_loses_the_write_that_a3a5e919_saved() {
    assert_loses_the_saved_write("a3a5e919");
}

fn assert_loses_the_saved_write(release: &str) {
    let Some(simulation) = Simulation::new("redis-everysec", &["redis-server"]) else { return };
    let stored = root().join("sim/programs/tests/released").join(release);

    // The release's file replaces the current example.
    let [current, released] = [&root().join("sim/programs/examples"), &stored]
        .map(|directory| fs::read_to_string(directory.join("redis-everysec.toml")).unwrap());
    let simulation = simulation.with(&current, &released);

    let story = simulation.replay(stored.join("lost-write.ron").to_str().unwrap());
    assert!(story.contains("FAILED linearizability"), "{story}");
}
