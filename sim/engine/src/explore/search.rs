//! The simplest entry point of the harness: finds a failing seed and prints its story.

use std::{io, ops::Range};

use super::sweep::{Sweep, caught, is_nondeterministic, sweep};
use crate::{
    interface::system::ScenarioOf,
    run::run,
    story::{narrator::HasNarrator, story},
    util::text::{print, width},
};

/// Runs `seeds` on all cores until one fails, then prints its story and the replay command, which is `replay` followed
/// by the seed. Returns whether all seeds passed, which the program should turn into its exit code.
///
/// # Errors
///
/// Fails if stdout cannot be written.
pub fn search<S: HasNarrator>(
    seeds: Range<u64>,
    scenario: impl Fn(u64) -> ScenarioOf<S> + Sync,
    replay: &str,
) -> io::Result<bool> {
    let jobs = std::thread::available_parallelism().map_or(1, usize::from);
    let from = seeds.start;
    let count = seeds.end.saturating_sub(seeds.start);
    let config = Sweep { from, seeds: count, jobs, stop_at_first: true, logs: None };
    let result = sweep(&config, |seed, keep_text| run::<S>(&scenario(seed), keep_text), |_| {})?;

    let ms = result.wall.as_millis();
    let Some(failed) = result.failed.first() else {
        print(&format!("{} seeds passed in {ms} ms", result.seeds))?;
        return Ok(true);
    };

    // The story needs another run, which must not replace the finding if it turns out differently.
    let scenario = scenario(failed.seed);
    let verdict = caught(|| run(&scenario, true));
    let is_same =
        verdict.violation.as_ref().is_some_and(|again| again.property == failed.violation.property);
    if is_same && !is_nondeterministic(&failed.violation) {
        print(&story::<S>(&scenario, &verdict, width()))?;
    } else {
        print(&format!("seed {} FAILED {}", failed.seed, failed.violation))?;
    }

    print(&format!("{} seeds run in {ms} ms; to replay:", result.seeds))?;
    print(&format!("  {replay} {}", failed.seed))?;
    Ok(false)
}
