//! Runs of a test program.

use std::{process::Command, time::Duration};

use anyhow::{Result, bail, ensure};

use crate::{engine::Found, process};

/// Runs the tests that match any of `names`, or all if it is empty, and returns the first that fails.
pub fn run(mut program: Command, names: &[&str], timeout: Duration) -> Result<Option<Found>> {
    // With these options each name is printed before its test runs, which also identifies a test that aborts the
    // process.
    program.args(["--test-threads=1", "--format=pretty", "--nocapture"]).args(names);
    if !names.is_empty() {
        // Plain `cargo test` ignores the slow tests.
        program.arg("--include-ignored");
    }
    // The check of loom's reach would count the code of the bugs that are switched off.
    program.arg("--skip=loom_tests_reach_every_lock_site");
    let output = process::run(&mut program, timeout)?;
    let mut started = started_tests(&output.stdout);
    if output.status.success() {
        for name in names {
            // Otherwise a renamed or deleted test would go unnoticed.
            ensure!(started.iter().any(|test| test == name), "unknown test {name}");
        }
        return Ok(None);
    }
    let Some(failed) = started.pop() else { bail!("no test started: {}", output.error()) };
    let effort = sim_engine::low_level::text::count(started.len() + 1, "test");
    Ok(Some(Found { effort, seconds: output.elapsed.as_secs_f64(), ..Found::new(failed) }))
}

/// Returns the tests that started, up to the first that failed or aborted the process.
fn started_tests(stdout: &str) -> Vec<String> {
    let mut started_tests: Vec<&str> = Vec::new();
    for line in stdout.lines() {
        let name = line.strip_prefix("test ").and_then(|rest| rest.split_once(" ... "));
        started_tests.extend(name.map(|(name, _)| name));
        // A test's own output comes between its name and its result.
        if line == "FAILED" || line.ends_with(" ... FAILED") {
            break;
        }
    }
    started_tests.iter().filter_map(|name| name.rsplit("::").next()).map(str::to_string).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn test_output_is_parsed_up_to_first_failure() {
        let stdout = "running 3 tests\ntest a::one ... queue: 3\nok\ntest a::two ... FAILED\n\
                    test a::three ... FAILED\n\nfailures:\n\ntest result: FAILED. 1 passed\n";
        assert_eq!(started_tests(stdout), ["one", "two"]);
        assert_eq!(started_tests("test a::one ... \nFAILED\ntest a::two ... "), ["one"]);
        assert_eq!(started_tests("test a::one ... ok\ntest a::two ... "), ["one", "two"]);
        assert!(started_tests("").is_empty());
    }
}
