//! The fuzz targets for clusters and scenario files. Stable Rust replays their corpora.

use std::time::Duration;

use harness::shrink::Budget;

use super::shrink;
use crate::{
    generate::from_bytes,
    runner::{World, nodes::run_caught},
    scenario::Plan,
};

/// The body of a fuzz target.
pub type Body = fn(&[u8]);

/// All targets by name.
pub const TARGETS: [(&str, Body); 2] = [("cluster", cluster), ("scenario", scenario)];

/// The time budget for shrinking a failing input.
const SHRINK_FOR: Duration = Duration::from_secs(60);

/// Decodes client operations, faults and ring changes from the input, runs them, and checks the properties.
///
/// # Panics
///
/// If a property is violated, after saving the shrunk scenario and printing its story.
pub fn cluster(input: &[u8]) {
    let Some(scenario) = from_bytes::scenario(input) else { return };
    // Use a fresh thread, so that the run does not depend on earlier ones.
    let run = || run_caught(&scenario, false).violation;
    let ran = std::thread::scope(|scope| scope.spawn(run).join());
    let Ok(None) = ran else {
        let budget = Budget { time: SHRINK_FOR, jobs: 1 };
        let result = shrink::command(World::Node, &scenario, budget, None, false);
        panic!("this input violates a property; shrinking returned {result:?}");
    };
}

/// Checks that any text that parses as a scenario survives a round trip.
///
/// # Panics
///
/// If the round trip changes the scenario.
pub fn scenario(input: &[u8]) {
    let Ok(text) = std::str::from_utf8(input) else { return };
    let Ok(scenario) = Plan::parse(text) else { return };
    let reparsed = Plan::parse(&scenario.text()).expect("a serialized scenario parses");
    assert_eq!(reparsed, scenario);
}
