//! `driver.bash`, which starts a process for each test of one program, in place of nextest or rustdoc.
//!
//! So no run pays for that tool's own start, no stall falls on its threads, and the tests can have any order.

use std::{
    collections::{BTreeMap, BTreeSet},
    fs, io,
    path::{Path, PathBuf},
};

use sim_image::text::shell_word;
use xxhash_rust::xxh3::{xxh3_64, xxh3_64_with_seed};

use super::{
    interface::{Abilities, Instrumentation, Invocation, Order, Origin, Selection, Tests},
    libtest,
    report::{Reader, Stream, TestEvent},
    rust_panic::failure_of,
    tool::{MIN_SIDE_BY_SIDE, OutputEnd, install},
};
use crate::exec::outcome::Ending;

const SCRIPT: &str = include_str!("driver.bash");
const FILE_NAME: &str = "orrery-sim-driver";
/// The start of the script's own lines, which sets them apart from those of a test.
const MARK: &str = "\u{1e}orrery-sim ";

/// The form of the script's output.
#[derive(Clone, Copy, PartialEq)]
pub(super) enum OutputForm {
    Nextest,
    Rustdoc,
    Marks,
    Events,
}

/// The arguments of the script.
pub(super) struct DriverCall {
    /// The file name of the test program. Doc tests have theirs in the table.
    pub(super) program: String,
    /// The result of [`Table::install`], or empty.
    pub(super) table: String,
    pub(super) is_side_by_side: bool,
    pub(super) report: OutputForm,
    pub(super) tests: Vec<String>,
}

/// The settings in which the tests of a program differ.
#[derive(Default)]
pub(super) struct Table {
    cases: String,
}

impl Table {
    /// `settings` are variables of the script, and `variables` those of the test's process.
    pub(super) fn add<'a>(
        &mut self,
        test: &str,
        settings: &[(&str, &str)],
        variables: impl Iterator<Item = (&'a String, &'a String)>,
    ) {
        let quoted = |word: &str| shell_word(word.as_ref());
        let settings: String =
            settings.iter().map(|(name, value)| format!("{name}={} ", quoted(value))).collect();
        let variables: Vec<_> =
            variables.map(|(name, value)| quoted(&format!("{name}={value}"))).collect();
        self.cases +=
            &format!("({}) {settings}variables=({}) ;;\n", quoted(test), variables.join(" "));
    }

    /// Writes it into the script's directory, and returns its name. Another search may have other tests, and so gets another.
    pub(super) fn install(&self, directory: &Path) -> io::Result<String> {
        let text = format!("look_up() {{\ncase $1 in\n{}esac\n}}\n", self.cases);
        let name = format!("orrery-sim-table-{:016x}", xxh3_64(text.as_bytes()));
        install(&directory.join(&name), text.as_bytes())?;
        Ok(name)
    }
}

/// Writes the script into a directory, and returns its path. Among the outputs of a build, a node finds it with the test programs.
pub(super) fn install_script(directory: &Path) -> io::Result<PathBuf> {
    fs::create_dir_all(directory)?;
    let path = directory.join(FILE_NAME);
    install(&path, SCRIPT.as_bytes())?;
    Ok(path)
}

impl DriverCall {
    /// Returns the call that an invocation makes, if its program is the script.
    pub(super) fn of(invocation: &Invocation) -> Option<Self> {
        let [program, table, lanes, _, tests @ ..] = &invocation.arguments[..] else { return None };
        let is_script = Path::new(&invocation.program).ends_with(FILE_NAME);
        (invocation.origin == Origin::Build && is_script).then(|| Self {
            program: program.clone(),
            table: table.clone(),
            is_side_by_side: lanes != "1",
            report: OutputForm::Marks,
            tests: tests.to_vec(),
        })
    }

    pub(super) fn arguments(&self) -> Vec<String> {
        let is_needed = self.is_side_by_side && self.tests.len() > 1;
        let lanes = if is_needed { MIN_SIDE_BY_SIDE } else { 1 };
        let report = match self.report {
            OutputForm::Nextest => "nextest",
            OutputForm::Rustdoc => "rustdoc",
            OutputForm::Marks => "marks",
            OutputForm::Events => "events",
        };
        let head = [self.program.clone(), self.table.clone(), lanes.to_string(), report.into()];
        [&head, &self.tests[..]].concat()
    }

    pub(super) fn abilities(&self) -> Abilities {
        Abilities {
            reports_begin: true,
            selects: true,
            shuffles: true,
            runs_side_by_side: self.is_side_by_side,
            ..Abilities::default()
        }
    }

    pub(super) fn instrument(
        self,
        invocation: &Invocation,
        selection: &Selection,
    ) -> Instrumentation {
        let tests = select(&self.tests, selection);
        let unlisted = self.tests;
        let call = Self { is_side_by_side: selection.side_by_side, tests, ..self };

        let has_events = call.report == OutputForm::Events;
        let lanes = if call.is_side_by_side { MIN_SIDE_BY_SIDE } else { 1 };
        Instrumentation {
            arguments: call.arguments(),
            variables: if has_events { libtest::event_variables(invocation) } else { Vec::new() },
            files: Vec::new(),
            report_path: None,
            reader: Box::new(DriverReader {
                unlisted,
                tests: call.tests,
                lanes,
                turns: (0..lanes).map(|position| (position, Turn::default())).collect(),
            }),
        }
    }
}

fn select(all: &[String], selection: &Selection) -> Vec<String> {
    let mut tests = all.to_vec();
    match &selection.tests {
        Tests::All => {}
        Tests::List => tests.clear(),
        Tests::Only(names) | Tests::Except(names) => {
            let is_wanted = matches!(selection.tests, Tests::Only(_));
            let names: BTreeSet<_> = names.iter().collect();
            tests.retain(|test| names.contains(test) == is_wanted);
        }
    }

    match selection.order {
        Order::Given => {}
        Order::Reversed => tests.reverse(),
        Order::Shuffled(seed) => {
            tests.sort_by_cached_key(|test| xxh3_64_with_seed(test.as_bytes(), seed.into()));
        }
    }
    tests
}

/// Only the exit of its process decides on a test. The events of libtest give its begin, and the message of its failure.
struct DriverReader {
    /// All tests of the program, until they are listed.
    unlisted: Vec<String>,
    /// The selected tests. Each lane takes every so many.
    tests: Vec<String>,
    lanes: usize,
    /// The present test of each lane, by its position.
    turns: BTreeMap<usize, Turn>,
}

#[derive(Default)]
struct Turn {
    has_begun: bool,
    /// The failure that libtest has reported.
    failure: Option<TestEvent>,
    /// The end of the output, which the script shows after a failure.
    output: OutputEnd,
}

impl Reader for DriverReader {
    fn read_line(&mut self, stream: Stream, line: &str, events: &mut Vec<TestEvent>) {
        self.list(events);
        if stream == Stream::Stderr {
            return;
        }

        if let Some((_, entry)) = line.split_once(MARK) {
            events.extend(self.read_mark(entry));
        } else if let Some(event) = libtest::event_in(line) {
            events.extend(self.read_event(event));
        }
    }

    fn finish(&mut self, _: &Ending, _: &[Vec<u8>], events: &mut Vec<TestEvent>) {
        self.list(events);
    }
}

impl DriverReader {
    fn list(&mut self, events: &mut Vec<TestEvent>) {
        events.extend(self.unlisted.drain(..).map(|test| TestEvent::Listed { test }));
    }

    /// Reads an entry such as `FAIL 3 101`, which has the position of a test, and then an exit code or a line of output.
    fn read_mark(&mut self, entry: &str) -> Option<TestEvent> {
        let mut words = entry.splitn(3, ' ');
        let verb = words.next()?;
        let position: usize = words.next()?.parse().ok()?;
        let text = words.next().unwrap_or_default();
        let test = self.tests.get(position)?.clone();

        let output = &mut self.turns.get_mut(&position)?.output;
        match verb {
            "START" => return Some(TestEvent::Begin { test }),
            "OUTPUT" => {
                output.push(text);
                return None;
            }
            _ => {}
        }

        let turn = self.turns.remove(&position)?;
        self.turns.insert(position + self.lanes, Turn::default());
        Some(match verb {
            "PASS" => TestEvent::Passed { test },
            "SKIP" => TestEvent::Skipped { test },
            _ => turn.failure.unwrap_or_else(|| failure_of_process(test, text, &turn.output.text)),
        })
    }

    fn read_event(&mut self, event: TestEvent) -> Option<TestEvent> {
        let (TestEvent::Begin { test } | TestEvent::Failed { test, .. }) = &event else {
            return None;
        };
        let (_, turn) =
            self.turns.iter_mut().find(|(position, _)| self.tests.get(**position) == Some(test))?;

        if matches!(event, TestEvent::Failed { .. }) {
            turn.failure = Some(event);
            return None;
        }
        (!std::mem::replace(&mut turn.has_begun, true)).then_some(event)
    }
}

fn failure_of_process(test: String, code: &str, output: &str) -> TestEvent {
    let has_cause =
        output.lines().any(|line| line.contains(" panicked at ") || line.starts_with("Error: "));
    let note = format!("its process has ended with code {code}\n{output}");
    let mut failure = failure_of(test, output, Some(note.as_str()).filter(|_| !has_cause));

    // The source of merged doc tests is a temporary file, whose name differs in the next build.
    if let TestEvent::Failed { test, place: Some(place), .. } = &mut failure
        && place.contains("/doctest_bundle_")
        && let Some((file, _)) = test.split_once(" - ")
        && let Some(line) = line_of_doc_test(test)
    {
        *place = format!("{file}:{line}");
    }
    failure
}

/// Returns the number in a name such as `src/lib.rs - price (line 3)`.
pub(super) fn line_of_doc_test(name: &str) -> Option<&str> {
    name.rsplit_once("(line ")?.1.strip_suffix(')')
}
