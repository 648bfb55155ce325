//! The fuzz targets for clusters and scenario files. Stable Rust replays their corpora.

use std::{env, panic, time::Duration};

use sim_engine::low_level::{
    panics::quiet_panics, shrink::Budget, sweep::is_nondeterministic, text,
};

use super::shrink;
use crate::{
    generate,
    scenario::{Plan, Scenario},
};

/// The body of a fuzz target.
pub type Body = fn(&[u8]);

/// All targets by name.
pub const TARGETS: [(&str, Body); 2] = [("cluster", cluster), ("scenario", scenario)];

/// The time budget for shrinking a failing input, unless the environment variable of this name has another.
const SHRINK_SECONDS: u64 = 60;

/// Decodes an input of the `cluster` target. Any bytes give a bounded plan within the fault budget.
pub fn plan(input: &[u8]) -> Plan {
    let plan = generate::fuzz::plan(input);
    let mut scenario = Scenario::clone(&plan);
    // `fit` draws server settings and a drill only for a scenario that is not on full servers yet. So reset the
    // scenario's world, and let the fitting move it back.
    let world = std::mem::take(&mut scenario.cluster.world);
    plan.with_scenario(world.fit(scenario))
}

/// Runs the [`plan`] of an input, and checks the properties.
///
/// # Panics
///
/// If a property is violated, after saving the shrunk scenario and printing its story.
pub fn cluster(input: &[u8]) {
    let plan = plan(input);
    let world = plan.cluster.world;
    let run = |keep_text| world.run_plan(&plan, keep_text);
    let Some(violation) = sim_engine::low_level::fuzz::check(input, run) else { return };

    // Shrinking needs a failure that repeats.
    let time = shrink_timeout();
    if !time.is_zero() && !is_nondeterministic(&violation) {
        // libFuzzer's hook would abort at the first candidate that panics.
        let hook = panic::take_hook();
        quiet_panics();
        let budget = Budget { time, jobs: 1 };
        let save_to = None;
        let as_json = false;
        if let Err(error) = shrink::command(world, &plan, budget, save_to, as_json) {
            text::print_stderr(&format!("error: {error:#}"));
        }
        panic::set_hook(hook);
    }

    panic!("FAILED {violation}");
}

/// Returns the time limit for shrinking. Zero turns shrinking off.
fn shrink_timeout() -> Duration {
    let seconds = env::var("SHRINK_SECONDS").ok().and_then(|text| text.parse::<u16>().ok());
    Duration::from_secs(seconds.map_or(SHRINK_SECONDS, u64::from))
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
