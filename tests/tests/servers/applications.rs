//! The applications of the tutorial fail under the names of their properties, and pass with their fixes. The published SDKs
//! of Antithesis report their assertions.

use std::process::Command;

use tests::{
    documents::{read, root},
    simulation::Simulation,
};

const PYTHON: &str = "application-python";

fn assert_violates(simulation: &Simulation, property: &str) {
    let failure = simulation.run(&["--seeds", "500"], 1);
    assert_eq!(failure["violation"]["property"], property, "{failure}");
}

/// Asserts that an example violates its property, and that a new copy passes with its fix.
fn assert_bug_and_fix(name: &str, programs: &[&str], property: &str) {
    let Some(simulation) = Simulation::new(name, programs) else { return };
    assert_violates(
        &simulation.with("[workload]", "[budget]\nshrink_runs = 0\n[workload]"),
        property,
    );

    let fixed = Simulation::new(name, programs).unwrap().with(r#"FIXED = """#, r#"FIXED = "1""#);
    fixed.assert_passes("50");
}

#[test]
#[ignore = "installs PostgreSQL and Flask; run by `cargo verify --long`"]
fn long_bank_counts_a_transfer_twice() {
    assert_bug_and_fix("bank", &[PYTHON, "initdb"], "each transfer counts once");
}

#[test]
#[ignore = "installs Redis and RQ; run by `cargo verify --long`"]
fn long_outbox_loses_an_order() {
    assert_bug_and_fix("outbox", &[PYTHON, "redis-server"], "every order is mailed");
}

#[test]
#[ignore = "runs Python for a minute; run by `cargo verify --long`"]
fn long_tool_loses_an_item() {
    assert_bug_and_fix("tool", &[PYTHON], "every saved item is listed");
}

/// Returns the tutorial's block of code that contains a text.
fn documented(text: &str) -> String {
    let page = read("docs/orrery-sim/servers.md");
    let block = page.split("```").skip(1).step_by(2).find(|block| block.contains(text)).unwrap();
    block.split_once('\n').unwrap().1.to_owned()
}

#[test]
#[ignore = "installs Redis and the SDK; run by `cargo verify --long`"]
fn long_sdk_for_python_fails_the_test_command_of_the_tutorial() {
    let Some(simulation) = Simulation::new("tool", &[PYTHON, "redis-server"]) else { return };
    let simulation = simulation
        .with_file("test.toml", documented("test_commands") + "[budget]\nshrink_runs = 0")
        .with_file("tests/parallel_driver_count.py", documented("antithesis.assertions"));
    assert_violates(&simulation, "the count only grows");
}

#[test]
#[ignore = "builds the SDK; run by `cargo verify --long`"]
fn long_sdk_for_rust_reports_its_catalog_and_a_failure() {
    const MANIFEST: &str = r#"
        package = { name = "probe", edition = "2021" }
        bin = [{ name = "probe", path = "main.rs" }]
        dependencies = { antithesis_sdk = "=0.4.0" }
        workspace = {}"#;
    const SOURCE: &str = r#"fn main() {
        antithesis_sdk::antithesis_init();
        let mode = std::env::args().nth(1).unwrap();
        antithesis_sdk::assert_always!(mode != "wrong", "the mode is right");
        if mode == "thorough" {
            antithesis_sdk::assert_reachable!("the rare path runs");
        }
    }"#;

    let Some(simulation) = Simulation::new("tool", &[]) else { return };
    let package = root().join("target/tmp/sdk-probe");
    std::fs::create_dir_all(&package).unwrap();
    std::fs::write(package.join("Cargo.toml"), MANIFEST).unwrap();
    std::fs::write(package.join("main.rs"), SOURCE).unwrap();
    let mut build = Command::new(env!("CARGO"));
    assert!(
        build
            .args(["build", "--quiet", "--target-dir", "."])
            .current_dir(&package)
            .status()
            .unwrap()
            .success()
    );

    let probe = package.join("debug/probe");
    let test = format!(
        "assertions = true\nrole = [{{ name = 'app' }}]\naction = [{{ command = [{probe:?}, 'thorough'] }}]"
    );
    let simulation = simulation.with_file("test.toml", test);
    simulation.run(&["--seeds", "5"], 0);

    let simulation = simulation.with("thorough", "lazy");
    assert_eq!(simulation.run(&["--seeds", "5"], 1)["violation"]["property"], "coverage");
    assert_violates(&simulation.with("lazy", "wrong"), "the mode is right");
}

#[test]
#[ignore = "installs Redis; run by `cargo verify --long`"]
fn long_action_reaches_the_server_as_a_request() {
    let Some(simulation) = Simulation::new("redis-always", &["redis-server"]) else { return };
    let simulation = simulation.with("[workload]", "[[action]]\nresp = ['FLUSHALL']\n[workload]");
    assert_violates(&simulation, "linearizability");
}
