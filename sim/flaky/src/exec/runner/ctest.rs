//! CMake's ctest. With `--verbose`, it prints the start and the result of each test, and marks each line of a test with its number.
//!
//! It is never shuffled. Before CMake 4.1, `--schedule-random` takes no seed, so the search would blame an order on the clock or on
//! the random numbers from which ctest has drawn it.

use std::{
    collections::{HashMap, HashSet},
    path::Path,
};

use serde::Deserialize;
use serde_json::Value;

use super::{
    failure_text::{FailureText, place_in},
    flags::without_flags,
    interface::{Abilities, Instrumentation, Invocation, Runner, Selection, Tests, number_of},
    report::{Mention, Reader, Stream, TestEvent},
};
use crate::exec::outcome::Ending;

const TEST_FILE: &str = "CTestTestfile.cmake";
const BUILD_DIRECTORIES: [&str; 5] =
    ["build", "_build", "out", "cmake-build-debug", "cmake-build-release"];
/// These flags hide results, change the order, or repeat the output of a test without its number.
const REMOVED_SWITCHES: [&str; 6] = [
    "--output-on-failure",
    "--stop-on-failure",
    "--schedule-random",
    "--progress",
    "-Q",
    "--quiet",
];
const REMOVED_OPTIONS: [&str; 3] = ["--repeat", "--repeat-until-fail", "--schedule-random-seed"];
/// ctest rejects an expression that compiles to 32 KiB, and a short name takes up to four times its length.
const MAX_PATTERN_BYTES: usize = 8_000;
/// The number of tests that run at once, and whose output is kept.
const MAX_RUNNING: usize = 1_024;
/// The size of the list of tests.
const MAX_LIST_BYTES: usize = 256 << 20;

pub(super) struct Ctest;

pub(super) fn matches(name: &str, arguments: &[String]) -> bool {
    // In these modes, it builds the project or reports to a dashboard.
    let modes = ["--build-and-test", "-S", "-SP", "--script", "-D", "--dashboard"];
    name == "ctest" && !arguments.iter().any(|word| modes.contains(&word.as_str()))
}

pub(super) fn project_command(project: &Path) -> Option<Vec<String>> {
    if project.join(TEST_FILE).is_file() {
        return Some(vec!["ctest".into()]);
    }
    let build =
        BUILD_DIRECTORIES.iter().find(|name| project.join(name).join(TEST_FILE).is_file())?;
    Some(vec!["ctest".into(), "--test-dir".into(), (*build).into()])
}

impl Runner for Ctest {
    fn name(&self) -> &'static str {
        "ctest"
    }

    fn mention_in(&self, line: &str) -> Option<Mention> {
        let result = ResultLine::parse(line)?;
        (!result.has_passed() && !result.is_skipped())
            .then(|| Mention::FailedTest(result.test.into()))
    }

    fn abilities(&self, invocation: &Invocation) -> Abilities {
        let has_jobs = |word: &String| word.starts_with("-j") || word.starts_with("--parallel");
        Abilities {
            reports_begin: true,
            selects: true,
            lists_separately: true,
            runs_side_by_side: invocation.arguments.iter().any(has_jobs)
                || invocation.variables.contains_key("CTEST_PARALLEL_LEVEL"),
            ..Abilities::default()
        }
    }

    fn instrument(
        &self,
        invocation: &Invocation,
        selection: &Selection,
    ) -> Option<Instrumentation> {
        // Of two equal flags, ctest takes the last.
        let mut arguments =
            without_flags(&invocation.arguments, &REMOVED_SWITCHES, &REMOVED_OPTIONS);
        arguments.push("--verbose".into());
        match &selection.tests {
            Tests::All | Tests::Except(_) => {}
            Tests::List => arguments.push("--show-only=json-v1".into()),
            Tests::Only(tests) => {
                arguments.extend(
                    pattern_of(tests).into_iter().flat_map(|pattern| ["-R".into(), pattern]),
                );
            }
        }
        if !selection.side_by_side {
            arguments.extend(["-j".into(), "1".into()]);
        }

        Some(Instrumentation {
            arguments,
            variables: Vec::new(),
            files: Vec::new(),
            report_path: None,
            reader: match selection.tests {
                Tests::List => Box::new(ListReader::default()),
                _ => Box::new(LogReader::default()),
            },
        })
    }
}

/// Returns the expression that matches only these names, unless it is too long.
fn pattern_of(tests: &[String]) -> Option<String> {
    let escape = |test: &String| {
        let mut escaped = String::new();
        for character in test.chars() {
            if "\\^$.[]|()*+?".contains(character) {
                escaped.push('\\');
            }
            escaped.push(character);
        }
        escaped
    };
    let pattern = format!("^({})$", Vec::from_iter(tests.iter().map(escape)).join("|"));
    (pattern.len() <= MAX_PATTERN_BYTES).then_some(pattern)
}

/// A line such as `2/8 Test #2: name .....***Failed    0.01 sec`.
struct ResultLine<'a> {
    number: i64,
    test: &'a str,
    status: &'a str,
}

impl<'a> ResultLine<'a> {
    fn parse(line: &'a str) -> Option<Self> {
        let (progress, rest) = line.trim_start().split_once(" Test ")?;
        number_of(progress.split_once('/')?.0)?;
        let (number, rest) = numbered(rest.trim_start().strip_prefix('#')?)?;

        // An expression that the output lacks continues on the next line, with the time.
        let timed = rest.strip_suffix(" sec").and_then(|rest| rest.rsplit_once(' '));
        let rest = timed.map_or(rest, |(rest, _seconds)| rest);

        // The name of some signals precedes the stars, as in `...Subprocess aborted***Exception:`.
        let (rest, after_stars) = rest.rsplit_once("***").unwrap_or((rest, ""));
        let (padded, before_stars) = rest.rsplit_once("...")?;
        let status = if before_stars.is_empty() { after_stars } else { before_stars };

        let test = padded.trim_end_matches('.').strip_suffix(' ')?;

        // A run may be stopped between the name and the status.
        let status = status.trim().split("  ").next().filter(|status| !status.is_empty())?;
        Some(Self { number, test, status })
    }

    fn has_passed(&self) -> bool {
        self.status == "Passed"
    }

    fn is_skipped(&self) -> bool {
        matches!(self.status, "Skipped" | "Not Run (Disabled)")
    }
}

/// Splits `12: text`.
fn numbered(line: &str) -> Option<(i64, &str)> {
    let (number, text) = line.split_once(": ")?;
    Some((number_of(number)?, text))
}

/// The output of a test that runs.
#[derive(Default)]
struct TestOutput {
    /// Whether ctest has finished its own lines about the test.
    has_started: bool,
    /// It starts at the first failed assertion, if there is one.
    text: FailureText,
    has_assertion: bool,
    /// The line of that, or else the last one.
    headline: String,
}

impl TestOutput {
    fn push(&mut self, line: &str) {
        if !self.has_started {
            self.has_started = line.starts_with("Test timeout ");
            return;
        }

        if !self.has_assertion && !line.trim().is_empty() {
            let lowercase = line.to_lowercase();
            self.has_assertion =
                ["assert", "fail", "error"].iter().any(|word| lowercase.contains(word))
                    && place_in(line).is_some();
            if self.has_assertion {
                self.text = FailureText::default();
            }
            line.clone_into(&mut self.headline);
        }
        self.text.push_line(line);
    }
}

#[derive(Deserialize)]
struct List {
    tests: Vec<ListedTest>,
}

#[derive(Deserialize)]
struct ListedTest {
    name: String,
    #[serde(default)]
    properties: Vec<Property>,
}

#[derive(Deserialize)]
struct Property {
    name: String,
    value: Value,
}

/// Reads the list in JSON. There, `DEPENDS` also has the order that fixtures imply.
#[derive(Default)]
struct ListReader {
    text: String,
}

impl Reader for ListReader {
    fn read_line(&mut self, stream: Stream, line: &str, _: &mut Vec<TestEvent>) {
        // Other lines may precede it.
        let has_begun = !self.text.is_empty() || line == "{";
        if stream == Stream::Stdout && has_begun && self.text.len() < MAX_LIST_BYTES {
            self.text.push_str(line);
        }
    }

    fn finish(&mut self, _: &Ending, _: &[Vec<u8>], events: &mut Vec<TestEvent>) {
        let list = match List::deserialize(&mut serde_json::Deserializer::from_str(&self.text)) {
            Ok(list) => list,
            Err(error) => {
                let message = format!("cannot read ctest's list of tests: {error}");
                return events.push(TestEvent::Error { message });
            }
        };

        let names: HashSet<_> = list.tests.iter().map(|test| test.name.as_str()).collect();
        for test in &list.tests {
            events.push(TestEvent::Listed { test: test.name.clone() });

            // ctest ignores a dependency that the user has not selected.
            let property = test.properties.iter().find(|property| property.name == "DEPENDS");
            let values = property.and_then(|property| property.value.as_array()).into_iter();
            let predecessors = values.flatten().filter_map(Value::as_str);
            events.extend(predecessors.filter(|name| names.contains(name)).map(|name| {
                TestEvent::Follows { test: test.name.clone(), predecessor: name.into() }
            }));
        }
    }
}

#[derive(Default)]
struct LogReader {
    running: HashMap<i64, TestOutput>,
    /// The latest line `test 3`, with which ctest announces a start.
    announced: Option<i64>,
}

impl LogReader {
    fn event_of(&mut self, result: &ResultLine<'_>) -> TestEvent {
        let output = self.running.remove(&result.number).unwrap_or_default();
        let test = result.test.into();
        if result.has_passed() {
            return TestEvent::Passed { test };
        }
        if result.is_skipped() {
            return TestEvent::Skipped { test };
        }

        // After a crash or a timeout, the last line is only the point that the test has reached.
        let has_message = result.status == "Failed" && !output.headline.is_empty();
        let headline =
            if output.has_assertion || has_message { &output.headline } else { result.status };
        if output.has_assertion {
            output.text.event(test, headline)
        } else {
            TestEvent::Failed { test, message: output.text.message(headline), place: None }
        }
    }
}

impl Reader for LogReader {
    fn read_line(&mut self, stream: Stream, line: &str, events: &mut Vec<TestEvent>) {
        if stream != Stream::Stdout {
            return;
        }
        let after = |start: &str| line.trim_start().strip_prefix(start).map(str::trim_start);

        // A preset or a variable can make ctest repeat the output of a failed test as it is, so its own lines must fit their place.
        let number = line.strip_prefix("test ").and_then(number_of);
        let announced = std::mem::replace(&mut self.announced, number);

        if let Some((number, text)) = numbered(line) {
            if let Some(output) = self.running.get_mut(&number) {
                output.push(text);
            }
        } else if let Some((number, test)) = after("Start ").and_then(numbered)
            && announced == Some(number)
        {
            if self.running.len() < MAX_RUNNING {
                self.running.insert(number, TestOutput::default());
            }
            events.push(TestEvent::Begin { test: test.into() });
        } else if let Some(result) = ResultLine::parse(line)
            && (self.running.contains_key(&result.number) || self.running.len() == MAX_RUNNING)
        {
            events.push(self.event_of(&result));
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn result_line_has_a_name_and_a_status() {
        for (line, test, status) in [
            (" 1/12 Test  #1: a.b... ..........   Passed    0.00 sec", "a.b...", "Passed"),
            (
                "2/8 Test #2: a <b> ...***Exception: SegFault 10.00 sec",
                "a <b>",
                "Exception: SegFault",
            ),
            (
                "3/8 Test #3: c ...Subprocess aborted***Exception:   0.01 sec",
                "c",
                "Subprocess aborted",
            ),
            (
                "4/8 Test #4: d ...***Failed  Required regular expression not found. Regex=[a",
                "d",
                "Failed",
            ),
            ("5/8 Test #5: off ...***Not Run (Disabled)   0.00 sec", "off", "Not Run (Disabled)"),
        ] {
            let result = ResultLine::parse(line).expect(line);
            assert_eq!((result.test, result.status), (test, status));
        }
        assert!(ResultLine::parse("5/7 Test #5: hangs ........").is_none());
        assert!(ResultLine::parse("3: 1/1 Test #1: nested ...   Passed    0.00 sec").is_none());
    }
}
