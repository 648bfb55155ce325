//! The test programs of Rust's own harness, libtest.
//!
//! Its events in JSON and its shuffling are unstable flags, which a program of any toolchain accepts with `RUSTC_BOOTSTRAP`. It
//! writes the begin of a test just before it starts that test's thread.

use std::{collections::BTreeSet, env, path::Path};

use serde::Deserialize;

use super::{
    interface::{
        Abilities, Instrumentation, Invocation, Order, Selection, Tests, Variable, number_of,
        words_of,
    },
    report::{Mention, Reader, Stream, TestEvent},
    rust_panic::failure_of,
    tool::{MIN_SIDE_BY_SIDE, OutputEnd, is_flag},
};
use crate::exec::outcome::Ending;

/// The flags with which a program reports its events.
pub(super) const EVENT_FLAGS: [&str; 2] = ["-Zunstable-options", "--format=json"];
/// The start of an event. Output that a test has not ended with a newline precedes it.
const EVENT_START: &str = r#"{ "type": "test", "#;
const SUITE_START: &str = r#"{ "type": "suite", "#;
const OUTPUT_START: &str = r#", "stdout": ""#;
const FLAGS_WITH_VALUES: [&str; 7] =
    ["--color", "--format", "--logfile", "--shuffle-seed", "--skip", "--test-threads", "-Z"];
/// The user's flags that would change the report or the order, or stop at a failure.
const REPLACED_FLAGS: [&str; 12] = [
    "--fail-fast",
    "--format",
    "--no-capture",
    "--nocapture",
    "--quiet",
    "--show-output",
    "--shuffle",
    "--shuffle-seed",
    "--test-threads",
    "-Z",
    "-Zunstable-options",
    "-q",
];
/// The variables that do the same, unless they are 0.
const REPLACED_VARIABLES: [&str; 2] = ["RUST_TEST_NOCAPTURE", "RUST_TEST_SHUFFLE"];
/// Its exit code after a failed test.
const TEST_FAILED: u8 = 101;
const THREADS_VARIABLE: &str = "RUST_TEST_THREADS";

/// Reads a line of the ordinary output.
pub(super) fn mention_in(line: &str) -> Option<Mention> {
    match words_of(line)[..] {
        ["test", "result:", _, passed, "passed", ..] => number_of(passed).map(Mention::Passes),
        [_, "test" | "tests", _, "benchmark" | "benchmarks"] => Some(Mention::Passes(0)),
        _ => failure_in(line),
    }
}

/// Returns the failed test, or the place of the panic, in such a line.
pub(super) fn failure_in(line: &str) -> Option<Mention> {
    let test = line.strip_prefix("test ").and_then(|rest| rest.strip_suffix(" ... FAILED"));
    if let Some(test) = test.or_else(|| line.strip_suffix(" --- FAILED")) {
        return Some(Mention::FailedTest(test.into()));
    }

    let place = line.split_once(" panicked at ")?.1.strip_suffix(':')?;
    Some(Mention::Assertion(place.into()))
}

pub(super) fn abilities(invocation: &Invocation) -> Abilities {
    // A run does not inherit the variable, but it shows that the tests cannot run side by side.
    let of_shell = || env::var(THREADS_VARIABLE).ok()?.parse().ok();
    Abilities {
        reports_begin: true,
        selects: true,
        lists_separately: true,
        shuffles: true,
        runs_side_by_side: given_threads(invocation).or_else(of_shell) != Some(1),
        ..Abilities::default()
    }
}

pub(super) fn instrument(invocation: &Invocation, selection: &Selection) -> Instrumentation {
    let threads = if selection.side_by_side {
        given_threads(invocation).unwrap_or(0).max(MIN_SIDE_BY_SIDE)
    } else {
        1
    };
    let mut arguments = vec![format!("--test-threads={threads}")];

    let is_list = selection.tests == Tests::List;
    if is_list {
        arguments.extend(["--list", "--format=terse"].map(String::from));
    } else {
        arguments.extend(EVENT_FLAGS.map(String::from));
        match selection.order {
            Order::Given => {}
            Order::Reversed => arguments.push("--shuffle-seed=0".into()),
            Order::Shuffled(seed) => arguments.push(format!("--shuffle-seed={seed}")),
        }
    }

    // The names are of the list, to which the user's filters have applied.
    let mut kept = options_of(&invocation.arguments);
    kept.retain(|option| !is_flag(&option[0], &REPLACED_FLAGS));
    if let Tests::Only(names) = &selection.tests {
        kept.retain(|option| !is_filter(&option[0]));
        arguments.push("--exact".into());
        arguments.extend(names.iter().cloned());
    }
    arguments.extend(kept.concat());

    Instrumentation {
        arguments,
        variables: event_variables(invocation),
        files: Vec::new(),
        report_path: None,
        reader: if is_list {
            Box::new(ListReader)
        } else {
            Box::new(EventReader::new(invocation, threads))
        },
    }
}

/// Returns the variables that [`EVENT_FLAGS`] need.
pub(super) fn event_variables(invocation: &Invocation) -> Vec<Variable> {
    let variable = |name, value: &str| Variable { name, value: value.into(), separator: None };
    let is_set = |name: &str| invocation.variables.contains_key(name);

    let replaced = REPLACED_VARIABLES.into_iter().filter(|name| is_set(name));
    let mut variables = Vec::from_iter(replaced.map(|name| variable(name, "0")));

    // libtest accepts any value. A compiler that a test starts takes this one for the name of a crate, and so stays stable.
    if !is_set("RUSTC_BOOTSTRAP") {
        variables.push(variable("RUSTC_BOOTSTRAP", "orrery_sim"));
    }
    variables
}

/// Returns the arguments that choose tests, and the number of threads.
pub(super) fn selecting_arguments(arguments: &[String]) -> Vec<String> {
    let flags = ["--exclude-should-panic", "--ignored", "--include-ignored", "--test-threads"];
    let mut options = options_of(arguments);
    options.retain(|option| is_filter(&option[0]) || is_flag(&option[0], &flags));
    options.concat()
}

/// Splits arguments into filters and flags, each with its value.
fn options_of(arguments: &[String]) -> Vec<&[String]> {
    let mut options = Vec::new();
    let mut rest = arguments;
    while let Some(word) = rest.first() {
        let length = if FLAGS_WITH_VALUES.contains(&word.as_str()) { 2 } else { 1 };
        let (option, later) = rest.split_at(rest.len().min(length));
        options.push(option);
        rest = later;
    }
    options
}

fn is_filter(word: &str) -> bool {
    !word.starts_with('-') || is_flag(word, &["--exact", "--skip"])
}

fn given_threads(invocation: &Invocation) -> Option<usize> {
    let of_flag = options_of(&invocation.arguments).into_iter().find_map(|option| match option {
        [flag, value] if flag == "--test-threads" => Some(value.as_str()),
        _ => option[0].strip_prefix("--test-threads="),
    });
    let of_variable = invocation.variables.get(THREADS_VARIABLE).map(String::as_str);
    of_flag.or(of_variable)?.parse().ok()
}

struct ListReader;

impl Reader for ListReader {
    fn read_line(&mut self, stream: Stream, line: &str, events: &mut Vec<TestEvent>) {
        if let (Stream::Stdout, Some((test, "test" | "bench" | "benchmark"))) =
            (stream, line.rsplit_once(": "))
        {
            events.push(TestEvent::Listed { test: test.into() });
        }
    }
}

/// A test can write past libtest's capture, and its children do. So an event counts only where libtest could have written it, and of
/// several results of a test the last is libtest's.
struct EventReader {
    /// The name of the program's target.
    target: String,
    threads: usize,
    running: BTreeSet<String>,
    /// The results since the latest begin of a test.
    results: Vec<(String, TestEvent)>,
    /// The output since the latest event.
    output: OutputEnd,
}

impl EventReader {
    fn new(invocation: &Invocation, threads: usize) -> Self {
        let file = Path::new(&invocation.program).file_name().unwrap_or_default().to_string_lossy();
        Self {
            target: file.rsplit_once('-').map_or(&*file, |(name, _hash)| name).into(),
            threads,
            running: BTreeSet::new(),
            results: Vec::new(),
            output: OutputEnd::default(),
        }
    }

    fn report_results(&mut self, events: &mut Vec<TestEvent>) {
        events.extend(self.results.drain(..).map(|(_, result)| result));
    }
}

impl Reader for EventReader {
    fn read_line(&mut self, stream: Stream, line: &str, events: &mut Vec<TestEvent>) {
        let Some(event) = event_in(line).filter(|_| stream == Stream::Stdout) else {
            if !line.starts_with(SUITE_START) {
                self.output.push(line);
            }
            return;
        };

        self.output = OutputEnd::default();
        match &event {
            TestEvent::Begin { test } => {
                let has_free_thread = self.running.len() < self.threads;
                if has_free_thread && self.running.insert(test.clone()) {
                    self.report_results(events);
                    events.push(event);
                }
            }
            TestEvent::Passed { test }
            | TestEvent::Skipped { test }
            | TestEvent::Failed { test, .. } => {
                if self.running.remove(test) {
                    events.push(TestEvent::End { test: test.clone() });
                    self.results.push((test.clone(), event));
                } else if let Some(entry) = self.results.iter_mut().find(|(name, _)| name == test) {
                    entry.1 = event;
                }
            }
            _ => {}
        }
    }

    fn finish(&mut self, ending: &Ending, _: &[Vec<u8>], events: &mut Vec<TestEvent>) {
        self.report_results(events);

        // A failed test would otherwise explain this code, which is that of a hook at the program's start or exit.
        let is_foreign = matches!(ending, Ending::Exited(code @ 1..) if *code != TEST_FAILED);
        if is_foreign && self.running.is_empty() {
            let subject = format!("test program {}", self.target);
            events.push(self.output.error_outside_tests(&subject, ending));
        }
    }
}

#[derive(Deserialize)]
struct JsonEvent {
    name: String,
    event: String,
    /// The captured output of a failed test, with its panics.
    #[serde(default)]
    stdout: String,
    /// The cause of a failure that is not a panic.
    message: Option<String>,
}

/// Returns the event at the end of a line.
pub(super) fn event_in(line: &str) -> Option<TestEvent> {
    let text = &line[line.rfind(EVENT_START)?..];
    let JsonEvent { name: test, event, stdout, message } =
        serde_json::from_str(text).ok().or_else(|| damaged_record(text))?;

    match event.as_str() {
        "started" => Some(TestEvent::Begin { test }),
        "ok" => Some(TestEvent::Passed { test }),
        "ignored" => Some(TestEvent::Skipped { test }),
        "failed" => Some(failure_of(test, &stdout, message.as_deref())),
        _ => None,
    }
}

/// Reads a record that has lost the middle of its output, perhaps within an escape. The panic is at the end of that.
fn damaged_record(text: &str) -> Option<JsonEvent> {
    let (head, output) = text.split_once(OUTPUT_START)?;
    let record: JsonEvent = serde_json::from_str(&format!("{head} }}")).ok()?;

    let output = output.strip_suffix("\" }").unwrap_or(output);
    let unescape = |piece: &str| piece.replace("\\n", "\n").replace("\\\"", "\"");
    let stdout = Vec::from_iter(output.split("\\\\").map(unescape)).join("\\");
    Some(JsonEvent { stdout, ..record })
}

#[cfg(test)]
mod tests {
    use super::*;

    fn invocation(arguments: &str) -> Invocation {
        let arguments = arguments.split_whitespace().map(String::from).collect();
        Invocation { arguments, ..Invocation::default() }
    }

    #[test]
    fn names_replace_the_filters_and_flags_of_the_user() {
        let user =
            invocation("pool --skip slow --exact --ignored -q --test-threads 8 --color never");
        let selection = Selection {
            tests: Tests::Only(vec!["pool::a".into()]),
            order: Order::Shuffled(7),
            side_by_side: true,
        };
        assert_eq!(
            instrument(&user, &selection).arguments.join(" "),
            "--test-threads=8 -Zunstable-options --format=json --shuffle-seed=7 --exact pool::a --ignored --color never"
        );
    }

    #[test]
    fn one_thread_rules_out_side_by_side() {
        assert!(abilities(&invocation("--test-threads=2")).runs_side_by_side);
        assert!(!abilities(&invocation("--test-threads=1")).runs_side_by_side);
        assert!(!abilities(&invocation("--test-threads 1")).runs_side_by_side);

        let mut by_variable = invocation("");
        by_variable.variables.insert(THREADS_VARIABLE.into(), "1".into());
        assert!(!abilities(&by_variable).runs_side_by_side);
    }

    #[test]
    fn event_that_is_cut_within_an_escape_keeps_its_panic() {
        let line = r#"raw{ "type": "test", "name": "a", "event": "failed", "stdout": "\u00...\nthread 'a' panicked at src/a.rs:3:5:\nlost \"x\"\n" }"#;
        let Some(TestEvent::Failed { message, place, .. }) = event_in(line) else {
            panic!("the failure is lost");
        };
        assert_eq!(message, "lost \"x\"");
        assert_eq!(place.as_deref(), Some("src/a.rs:3"));
    }

    #[test]
    fn ordinary_output_names_the_failure() {
        for (line, failure) in [
            ("test pool::a ... FAILED", Some(Mention::FailedTest("pool::a".into()))),
            ("pool::a --- FAILED", Some(Mention::FailedTest("pool::a".into()))),
            (
                "thread 'a' (1002) panicked at src/a.rs:3:5:",
                Some(Mention::Assertion("src/a.rs:3:5".into())),
            ),
            ("test result: FAILED. 1 passed; 1 failed", None),
        ] {
            assert_eq!(failure_in(line), failure, "{line}");
        }
    }
}
