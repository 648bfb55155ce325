//! The console launcher of the JUnit Platform. With `--details=verbose`, it prints the source of each test before that runs, and its
//! status afterwards.

use std::collections::{BTreeSet, HashMap};

use super::{
    failure_text::{FailureText, start_of},
    flags::without_flags,
    interface::{Abilities, Instrumentation, Invocation, Order, Runner, Selection, Tests},
    report::{Reader, Stream, TestEvent},
};

const MAIN_CLASS: &str = "org.junit.platform.console.ConsoleLauncher";
const REMOVED_SWITCHES: [&str; 3] = ["--fail-fast", "--disable-ansi-colors", "--disable-banner"];
const REMOVED_OPTIONS: [&str; 2] = ["--details", "--details-theme"];
/// The launcher runs the union of its selectors. The value of these flags is optional.
const SCANS: [&str; 3] = ["--scan-classpath", "--scan-class-path", "--scan-modules"];
const SELECTORS: [&str; 21] = [
    "-u",
    "--select-uri",
    "-f",
    "--select-file",
    "-d",
    "--select-directory",
    "-o",
    "--select-module",
    "-p",
    "--select-package",
    "-c",
    "--select-class",
    "-m",
    "--select-method",
    "-r",
    "--select-resource",
    "-i",
    "--select-iteration",
    "--uid",
    "--select-unique-id",
    "--select",
];

const PARALLEL_KEY: &str = "junit.jupiter.execution.parallel.enabled";
const SEED_KEY: &str = "junit.jupiter.execution.order.random.seed";
/// A class that has an order of its own keeps that.
const RANDOM_ORDERERS: [(&str, &str); 2] = [
    ("junit.jupiter.testmethod.order.default", "org.junit.jupiter.api.MethodOrderer$Random"),
    ("junit.jupiter.testclass.order.default", "org.junit.jupiter.api.ClassOrderer$Random"),
];

const MAX_NAME_BYTES: usize = 1_000;
/// The number of methods whose invocations are numbered.
const MAX_METHODS: usize = 100_000;

pub(super) struct JunitConsole;

pub(super) fn matches(name: &str, arguments: &[String]) -> bool {
    name == "java" && launcher_arguments(arguments).is_some()
}

/// Splits the arguments of Java from those of the launcher.
fn launcher_arguments(arguments: &[String]) -> Option<(&[String], &[String])> {
    let is_jar = |pair: &[String]| {
        let name = pair[1].rsplit('/').next().unwrap_or_default();
        pair[0] == "-jar" && name.starts_with("junit-platform-console")
    };
    let of_class =
        arguments.iter().position(|word| word == MAIN_CLASS).map(|position| position + 1);
    let start = of_class.or_else(|| Some(arguments.windows(2).position(is_jar)? + 2))?;
    Some(arguments.split_at(start))
}

impl Runner for JunitConsole {
    fn name(&self) -> &'static str {
        "JUnit"
    }

    fn failure_in(&self, line: &str) -> Option<String> {
        // The summary has the source of each failed test, at the start of a line.
        method_in(line)
    }

    fn abilities(&self, invocation: &Invocation) -> Abilities {
        // The selectors in a file of arguments cannot be removed.
        let has_file = launcher_arguments(&invocation.arguments)
            .is_some_and(|(_, own)| own.iter().any(|word| word.starts_with('@')));
        Abilities {
            reports_begin: true,
            selects: !has_file,
            shuffles: true,
            ..Abilities::default()
        }
    }

    fn instrument(
        &self,
        invocation: &Invocation,
        selection: &Selection,
    ) -> Option<Instrumentation> {
        let (of_java, own) = launcher_arguments(&invocation.arguments)?;
        let mut own = without_flags(own, &REMOVED_SWITCHES, &REMOVED_OPTIONS);
        own.extend(
            ["--details=verbose", "--details-theme=ascii", "--disable-ansi-colors"]
                .map(String::from),
        );

        match &selection.tests {
            Tests::All | Tests::List => {}
            Tests::Only(tests) => own = with_selectors(own, tests),
            Tests::Except(tests) => {
                // The launcher can exclude only entire classes.
                let classes = tests.iter().filter(|test| !test.starts_with('['));
                let classes = classes.filter_map(|test| test.split(['#', '$']).next());
                for class in BTreeSet::from_iter(classes) {
                    own.push(format!(r"--exclude-classname=\Q{class}\E(\$.*)?"));
                }
            }
        }

        // The lines of tests that run at once would be interleaved.
        configure(&mut own, PARALLEL_KEY, "false");
        let seed = match selection.order {
            Order::Given => None,
            Order::Reversed => Some(0),
            Order::Shuffled(seed) => Some(seed),
        };
        if seed.is_some() {
            for (key, orderer) in RANDOM_ORDERERS {
                configure(&mut own, key, orderer);
            }
        }
        // The project's own random order would take its seed from the clock.
        configure(&mut own, SEED_KEY, &seed.unwrap_or(0).to_string());

        Some(Instrumentation {
            arguments: [of_java, &own].concat(),
            variables: Vec::new(),
            files: Vec::new(),
            report_path: None,
            reader: Box::new(TreeReader::default()),
        })
    }
}

/// Replaces the user's selectors by the methods of some tests. A test without a method leaves them as they are.
fn with_selectors(arguments: Vec<String>, tests: &[String]) -> Vec<String> {
    let methods = tests.iter().map(|test| test.split(" #").next().unwrap_or(test));
    if methods.clone().any(|method| method.starts_with('[')) {
        return arguments;
    }

    let mut arguments = without_flags(&arguments, &[], &[&SCANS[..], &SELECTORS].concat());
    let mut seen = BTreeSet::new();
    let methods = methods.filter(|method| seen.insert(*method));
    arguments.extend(methods.map(|method| format!("--select-method={method}")));
    arguments
}

/// Sets a parameter. The launcher rejects a key that it gets twice.
fn configure(arguments: &mut Vec<String>, key: &str, value: &str) {
    let start = format!("{key}=");
    let sets_key = |word: &String| word.trim_start_matches("--config=").starts_with(&start);
    if let Some(position) = arguments.iter().position(sets_key) {
        let has_own_flag = arguments[position].starts_with("--config=");
        arguments.drain(position.saturating_sub(usize::from(!has_own_flag))..=position);
    }
    arguments.push(format!("--config={key}={value}"));
}

/// Turns `MethodSource [className = 'a.B', methodName = 'c', methodParameterTypes = 'int']` into the selector `a.B#c(int)`.
fn method_in(source: &str) -> Option<String> {
    let rest = source.strip_prefix("MethodSource [className = '")?;
    let (class, rest) = rest.split_once("', methodName = '")?;
    let (method, rest) = rest.split_once("', methodParameterTypes = ")?;

    let types = rest.split('\'').nth(1).filter(|types| !types.is_empty());
    let parameters = types.map(|types| format!("({types})")).unwrap_or_default();
    Some(format!("{class}#{method}{parameters}"))
}

#[derive(Default)]
struct TreeReader {
    /// The identifier of the entry whose source comes next.
    identifier: Option<String>,
    current: Option<String>,
    /// The exception of that test, or else of a class.
    exception: FailureText,
    is_in_exception: bool,
    invocations: HashMap<String, usize>,
}

impl TreeReader {
    fn begin(&mut self, name: &str, events: &mut Vec<TestEvent>) {
        let name = start_of(name, MAX_NAME_BYTES);
        if self.invocations.len() < MAX_METHODS {
            *self.invocations.entry(name.into()).or_default() += 1;
        }
        let test = match self.invocations.get(name) {
            Some(count) if *count > 1 => format!("{name} #{count}"),
            _ => name.into(),
        };

        events.push(TestEvent::Begin { test: test.clone() });
        self.current = Some(test);
    }

    fn end(&mut self, status: &str, events: &mut Vec<TestEvent>) {
        // An engine need not give its tests a source.
        if let Some(identifier) = self.identifier.take() {
            self.begin(&identifier, events);
        }
        let exception = std::mem::take(&mut self.exception);
        let Some(test) = self.current.take() else { return };

        events.push(match status.rsplit(' ').next() {
            Some("SUCCESSFUL") => TestEvent::Passed { test },
            Some("FAILED") => exception.event(test, ""),
            _ => TestEvent::Skipped { test },
        });
    }

    /// A container has no status. An exception shows that it has failed, as in `@BeforeAll`, unless that is a false assumption.
    fn end_container(&mut self, name: &str, events: &mut Vec<TestEvent>) {
        let exception = std::mem::take(&mut self.exception);
        let message = exception.message("");
        let is_assumption = message.starts_with("org.opentest4j.TestAbortedException")
            || message.starts_with("org.junit.AssumptionViolatedException");
        if !exception.is_empty() && !is_assumption {
            let name = start_of(name, MAX_NAME_BYTES / 4);
            events.push(TestEvent::Error { message: format!("{name} has failed: {message}") });
        }
    }
}

impl Reader for TreeReader {
    fn read_line(&mut self, stream: Stream, line: &str, events: &mut Vec<TestEvent>) {
        // A test may have printed the start of the line.
        let Some((_, entry)) = line.split_once("| ").filter(|_| stream == Stream::Stdout) else {
            return;
        };
        let entry = entry.trim_start_matches(['|', ' ']);
        let is_in_exception = std::mem::take(&mut self.is_in_exception);
        let is_idle = self.current.is_none();

        match entry.split_once(": ") {
            Some(("uniqueId", identifier)) if is_idle => self.identifier = Some(identifier.into()),
            Some(("source", source)) if is_idle => {
                if let Some(identifier) = self.identifier.take() {
                    self.begin(&method_in(source).unwrap_or(identifier), events);
                }
            }
            Some(("caught", text)) if !is_in_exception => {
                self.exception.push_line(text);
                self.is_in_exception = true;
            }
            Some(("duration", _)) => {}
            Some(("status", status)) if status.starts_with('[') => self.end(status, events),
            _ => match entry
                .strip_prefix("'-- ")
                .and_then(|rest| rest.split_once(" finished after "))
            {
                Some((name, _)) if is_idle => self.end_container(name, events),
                _ if is_in_exception => {
                    self.exception.push_line(entry);
                    self.is_in_exception = true;
                }
                _ => {}
            },
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn selection_replaces_selectors_and_parameters() {
        let given = format!(
            "-jar lib/junit-platform-console-standalone.jar execute --scan-classpath out -cp out \
             --details tree --config {PARALLEL_KEY}=true -c=a.B"
        );
        let arguments = given.split(' ').map(String::from).collect();
        let tests = Tests::Only(vec!["a.B#c(int)".into(), "a.B#c(int) #2".into()]);

        let invocation = Invocation { arguments, ..Invocation::default() };
        let changes =
            JunitConsole.instrument(&invocation, &Selection { tests, ..Selection::default() });
        let expected = format!(
            "execute -cp out --details=verbose --details-theme=ascii --disable-ansi-colors \
             --select-method=a.B#c(int) --config={PARALLEL_KEY}=false --config={SEED_KEY}=0"
        );
        assert_eq!(changes.unwrap().arguments[2..].join(" "), expected);
    }
}
