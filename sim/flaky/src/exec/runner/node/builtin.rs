//! `node --test`.
//!
//! Its main process only finds files, and starts a process for each. `builtin_files.cjs` takes that part, and a run whose tests
//! are all in one file needs neither.

use serde_json::json;
use sim_linux::supervision::watch::SUPPORT_DIRECTORY;

use super::common::{self, plug_in};
use crate::exec::runner::{
    interface::{Abilities, Instrumentation, Invocation, Runner, Selection, Tests},
    report::Mention,
};

const PLUG_INS: [(&str, &str); 3] = [
    ("builtin.cjs", include_str!("builtin.cjs")),
    ("builtin_files.cjs", include_str!("builtin_files.cjs")),
    ("builtin_hooks.cjs", include_str!("builtin_hooks.cjs")),
];

/// The number of files that run side by side, as on the small machine of a CI service.
const DEFAULT_PROCESSES: u32 = 3;

/// The options of Node whose value may be the next word, beside those that start with `--test-`.
const WITH_VALUE: [&str; 17] = [
    "--conditions",
    "--disable-warning",
    "--env-file",
    "--env-file-if-exists",
    "--experimental-config-file",
    "--experimental-default-type",
    "--experimental-loader",
    "--experimental-test-isolation",
    "--icu-data-dir",
    "--import",
    "--loader",
    "--redirect-warnings",
    "--require",
    "--unhandled-rejections",
    "--watch-path",
    "-C",
    "-r",
];
/// The options that start with `--test-`, and take no value.
const TEST_SWITCHES: [&str; 4] =
    ["--test-force-exit", "--test-only", "--test-randomize", "--test-update-snapshots"];
/// The starts of the options that belong to the main process, or would hide or fake a result.
const UNWANTED: [&str; 10] = [
    "--experimental-test-coverage",
    "--experimental-test-isolation",
    "--test-concurrency",
    "--test-coverage",
    "--test-isolation",
    "--test-random",
    "--test-reporter",
    "--test-rerun",
    "--test-shard",
    "--watch",
];

pub(in crate::exec::runner) struct Builtin;

/// The user's command, in the parts that the plug-in needs.
#[derive(Debug, PartialEq)]
struct CommandLine {
    /// The options of the process of each file.
    flags: Vec<String>,
    paths: Vec<String>,
    processes: u32,
    /// Whether Node itself would start a process for each file.
    isolates: bool,
}

impl CommandLine {
    fn parse(arguments: &[String]) -> Self {
        let mut line = Self {
            flags: Vec::new(),
            paths: Vec::new(),
            processes: DEFAULT_PROCESSES,
            isolates: true,
        };
        let mut words = arguments.iter();
        while let Some(word) = words.next() {
            if !word.starts_with('-') {
                line.paths.push(word.clone());
                continue;
            }

            let is_of_tests =
                word.starts_with("--test-") && !TEST_SWITCHES.contains(&word.as_str());
            let takes_value =
                WITH_VALUE.contains(&word.as_str()) || (is_of_tests && !word.contains('='));
            let next = if takes_value { words.next() } else { None };

            if let Some(rest) = word.strip_prefix("--test-concurrency") {
                let value = next.map_or(rest.trim_start_matches('='), String::as_str);
                line.processes =
                    value.parse().unwrap_or(DEFAULT_PROCESSES).clamp(1, DEFAULT_PROCESSES);
            }
            if let Some((_, rest)) = word.split_once("-test-isolation") {
                line.isolates = next.map_or(rest.trim_start_matches('='), String::as_str) != "none";
            }
            if word != "--test"
                && word != "--"
                && !UNWANTED.iter().any(|start| word.starts_with(start))
            {
                line.flags.push(word.clone());
                line.flags.extend(next.cloned());
            }
        }
        line
    }
}

pub(in crate::exec::runner) fn matches(name: &str, arguments: &[String]) -> bool {
    name == "node" && arguments.iter().any(|word| word == "--test")
}

/// Reads a line of the reporter `spec`, such as `✖ name (1.2ms)`, or of TAP.
pub(super) fn failure_in(line: &str) -> Option<String> {
    let Some(rest) = line.strip_prefix("✖ ") else { return common::tap_failure_in(line) };
    let (name, _) = rest.strip_suffix("ms)")?.rsplit_once(" (")?;
    Some(name.into())
}

/// Returns the file of the selected tests, if they have only one.
fn single_file(tests: &Tests) -> Option<&str> {
    let Tests::Only(names) = tests else { return None };
    let mut files = names.iter().filter_map(|name| name.split(" > ").next());
    let first = files.next()?;
    files.all(|file| file == first).then_some(first)
}

impl Runner for Builtin {
    fn name(&self) -> &'static str {
        "node --test"
    }

    fn variables(&self) -> Vec<(&'static str, String)> {
        common::variables()
    }

    fn mention_in(&self, line: &str) -> Option<Mention> {
        common::mention_in(line, &[failure_in])
    }

    fn abilities(&self, invocation: &Invocation) -> Abilities {
        common::abilities(CommandLine::parse(&invocation.arguments).processes > 1)
    }

    fn instrument(
        &self,
        invocation: &Invocation,
        selection: &Selection,
    ) -> Option<Instrumentation> {
        let CommandLine { flags, paths, processes, isolates } =
            CommandLine::parse(&invocation.arguments);

        // The plug-in comes first, so that it precedes any module of the user's that declares hooks or mocks.
        let ours =
            vec![plug_in("--require", "builtin.cjs"), plug_in("--test-reporter", "builtin.cjs")];
        let flags = [ours, flags].concat();
        let command =
            json!({"flags": flags, "paths": paths, "processes": processes, "isolates": isolates});

        let arguments = match single_file(&selection.tests) {
            Some(file) => [flags, vec!["--".into(), file.into()]].concat(),
            None => vec![format!("{SUPPORT_DIRECTORY}/builtin_files.cjs")],
        };
        let mut instrumentation =
            common::instrumentation(arguments, &PLUG_INS, selection.to_json());
        instrumentation.files.push(("command.json", command.to_string().into_bytes()));
        Some(instrumentation)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn command_line_separates_flags_from_paths() {
        let words = |text: &str| Vec::from_iter(text.split(' ').map(String::from));
        let given = "--import tsx --test --test-reporter spec --test-concurrency 1 --test-only --test-name-pattern a b c";

        let flags = words("--import tsx --test-only --test-name-pattern a");
        assert_eq!(
            CommandLine::parse(&words(given)),
            CommandLine { flags, paths: words("b c"), processes: 1, isolates: true }
        );
    }
}
