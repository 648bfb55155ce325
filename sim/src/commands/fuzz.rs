//! What fuzzers run here: whole clusters, and files of scenarios. Stable Rust replays the corpora.

use std::time::Duration;

use harness::shrink::Budget;

use super::shrink;
use crate::{
    generate::from_bytes,
    runner::{World, nodes::run_caught},
    scenario::Scenario,
};

/// A target's body.
pub type Body = fn(&[u8]);

/// All targets by name.
pub const TARGETS: [(&str, Body); 2] = [("cluster", cluster), ("scenario", scenario)];

/// For how long an input that fails is made smaller.
const SHRINK_FOR: Duration = Duration::from_secs(60);

/// Operations of clients, faults and ring changes, of which each byte decides a little: the store keeps its promises.
///
/// # Panics
///
/// Where it does not, after it wrote the smallest scenario to a file, and told its story.
pub fn cluster(input: &[u8]) {
    let Some(scenario) = from_bytes::scenario(input) else { return };
    // A fresh thread: what one does must not depend on what ran before it.
    let run = || run_caught(&scenario, false).violation;
    let ran = std::thread::scope(|scope| scope.spawn(run).join());
    let Ok(None) = ran else {
        let budget = Budget { time: SHRINK_FOR, jobs: 1 };
        let told = shrink::command(World::Node, &scenario, budget, None, false);
        panic!("the scenario of this input fails, and {told:?}");
    };
}

/// A text is a scenario, or is refused: one that is read is written as a text that says the same.
///
/// # Panics
///
/// Where it says something else.
pub fn scenario(input: &[u8]) {
    let Ok(text) = std::str::from_utf8(input) else { return };
    let Ok(scenario) = Scenario::parse(text) else { return };
    let again =
        Scenario::parse(&scenario.text()).expect("a scenario that was read can be read again");
    assert_eq!(again, scenario);
}
