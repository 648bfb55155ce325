//! CI runs the command that the README gives for each engine.

use std::{fs, path::Path};

use crate::tiers::verify;

/// Each engine's command in the README, and the one that CI runs. Only its bound may differ.
const COMMANDS: [(&str, &str); 4] = [
    ("cargo sim", "cargo sim"),
    ("cargo model", "cargo model put-get session"),
    ("cargo loom", "cargo loom"),
    (
        "cargo fuzz run --dev --no-default-features --sanitizer none ring -- -max_total_time=60",
        "cargo fuzz run --dev --no-default-features --sanitizer none ring target/fuzz/corpus/ring fuzz/corpus/ring \
         -- -max_total_time=5 -timeout=30 -create_missing_dirs=1",
    ),
];

fn read(path: &str) -> String {
    fs::read_to_string(Path::new(env!("CARGO_MANIFEST_DIR")).join("../..").join(path)).unwrap()
}

/// Returns the commands of the steps that `.ci/run` selects.
fn commands_of_ci() -> Vec<String> {
    let script = read(".ci/run");
    let flags = script.lines().find_map(|line| line.strip_prefix("cargo verify ")).unwrap();
    let args = Vec::from_iter(flags.split(' ').chain(["--list"]));
    let (code, list, stderr) = verify("exit 1", &args, &[]);
    assert_eq!(code, Some(0), "{stderr}");

    // A line starts with the name of its step, and a command with its variables.
    let commands = list.lines().flat_map(|line| line.split(" && "));
    commands.filter_map(|text| Some(format!("cargo {}", text.split_once("cargo ")?.1))).collect()
}

#[test]
fn manual_readme_gives_the_command_that_ci_runs_for_each_engine() {
    let readme = read("README.md");
    let table = readme.split("\n\n").find(|block| block.starts_with("| Engine |")).unwrap();
    let spans = table.split('`').skip(1).step_by(2);
    let shown = Vec::from_iter(spans.filter(|span| span.starts_with("cargo ")));
    assert_eq!(shown, COMMANDS.map(|(documented, _)| documented));

    let run_by_ci = commands_of_ci();
    for (documented, bounded) in COMMANDS {
        let without_bound = documented.split(" -- ").next().unwrap();
        assert!(bounded.starts_with(without_bound), "`{bounded}` is another command");
        assert!(run_by_ci.iter().any(|command| command == bounded), "CI does not run `{bounded}`");
    }
}

#[test]
fn manual_readme_starts_with_commands_that_ci_runs() {
    let readme = read("README.md");
    let script = read(".ci/run");
    let (_, rest) = readme.split_once("```sh\n").unwrap();
    let (block, _) = rest.split_once("```").unwrap();

    for line in block.lines() {
        let command = line.split('#').next().unwrap().trim();
        let is_run = |line: &str| {
            let rest = line.strip_prefix("time ").and_then(|line| line.strip_prefix(command));
            rest.is_some_and(|rest| rest.is_empty() || rest.starts_with(" 2>&1"))
        };
        assert!(script.lines().any(is_run), ".ci/run does not run `{command}`");
    }
}
