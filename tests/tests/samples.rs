//! A sample of each engine, for plain `cargo test`. None is long enough to repay optimization.

use serde_json::Value;
use tests::{
    documents::read,
    engines::{QUICK_BUILD, run_cargo},
};

const MODELS: [&str; 2] = ["session", "tombstones"];

#[test]
fn engine_simulation_passes_a_quick_run_and_draws_a_page() {
    let summary = run_cargo(&["sim-quick"]);
    assert!(summary.contains("verdict: no seed of the sample failed"), "{summary}");
    assert!(summary.ends_with("to run the entire mix: cargo sim\n"), "{summary}");

    // Only full servers, which run on madsim, have pipelines.
    for property in ["quorum-visibility", "pipeline-order"] {
        let mut words = summary.split_whitespace().skip_while(|word| *word != property);
        let checks = words.nth(1).and_then(|count| count.replace(',', "").parse::<u64>().ok());
        assert!(checks > Some(0), "{property} is not checked:\n{summary}");
    }

    let (_, page) = summary.lines().find_map(|line| line.split_once(", open ")).unwrap();
    assert!(read(page).contains("</html>"), "{page} is not a page");
}

#[test]
fn engine_model_checker_explores_the_smallest_models() {
    let command = [&["run", "-p", "model"][..], &QUICK_BUILD, &["--", "--json"], &MODELS].concat();
    let result: Value = serde_json::from_str(&run_cargo(&command)).unwrap();

    assert_eq!(result["holds"], true);
    for (index, model) in MODELS.iter().enumerate() {
        assert_eq!(result["models"][index]["complete"], true, "{model}");
    }
}

/// Without optimization, the tests of entire nodes would overflow the small stacks of loom.
#[test]
fn engine_loom_explores_the_queues_and_the_limits_of_clients() {
    let report = run_cargo(&[
        "test",
        "--profile=loom",
        "--config=profile.loom.package.kv.opt-level=0",
        "--config=target.'cfg(all())'.rustflags=['--cfg','loom']",
        // A failing test can hang while it prints a backtrace on those stacks, or unwinds them.
        "--config=env.LOOM_FAIL_FAST='1'",
        "--config=env.RUST_BACKTRACE.value='0'",
        "--config=env.RUST_BACKTRACE.force=true",
        "--target-dir=target/loom",
        "--package=kv",
        "--no-default-features",
        "--test=interleavings",
        "--",
        "--nocapture",
        "--test-threads=1",
        "clients::",
        "queues::loom_a_",
    ]);
    assert!(report.contains(" interleavings in "), "loom explored nothing:\n{report}");
}
