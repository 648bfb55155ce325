//! The console launcher of the JUnit Platform. It loads `junit/Plugin.java` from its class path, which selects and reports the tests.

use sim_linux::supervision::watch::SUPPORT_DIRECTORY;

use super::{
    flags::without_flags,
    interface::{Abilities, Instrumentation, Invocation, Order, Runner, Selection, Tests},
    report::{Mention, Reader, Stream, TestEvent},
    tool::OutputEnd,
};
use crate::exec::outcome::Ending;

const MAIN_CLASS: &str = "org.junit.platform.console.ConsoleLauncher";
const PLUG_IN: &[u8] = include_bytes!("junit/plugin.jar");
const REMOVED_SWITCHES: [&str; 1] = ["--fail-fast"];
const SEED_KEY: &str = "junit.jupiter.execution.order.random.seed";
/// The phase that follows all tests. The launcher's own exit codes then go up to 2.
const LAST_PHASE: &str = "launcher";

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

    fn mention_in(&self, line: &str) -> Option<Mention> {
        // The summary has the source of each failed test, at the start of a line.
        method_in(line).map(Mention::FailedTest)
    }

    fn abilities(&self, _: &Invocation) -> Abilities {
        Abilities { reports_begin: true, selects: true, shuffles: true, ..Abilities::default() }
    }

    fn instrument(
        &self,
        invocation: &Invocation,
        selection: &Selection,
    ) -> Option<Instrumentation> {
        let (of_java, own) = launcher_arguments(&invocation.arguments)?;
        let mut own = without_flags(own, &REMOVED_SWITCHES, &[]);
        own.push(format!("--class-path={SUPPORT_DIRECTORY}/plugin.jar"));

        // The project's own random order would take its seed from the clock.
        let seed = match selection.order {
            Order::Given | Order::Reversed => 0,
            Order::Shuffled(seed) => seed,
        };
        configure(&mut own, SEED_KEY, &seed.to_string());

        Some(Instrumentation {
            arguments: [of_java, &own].concat(),
            variables: Vec::new(),
            files: vec![("plugin.jar", PLUG_IN.into()), ("selection.txt", lines_of(selection))],
            report_path: Some(format!("{SUPPORT_DIRECTORY}/phase.txt")),
            reader: Box::new(PhaseReader::default()),
        })
    }
}

/// Returns the file from which the plug-in learns its task.
fn lines_of(selection: &Selection) -> Vec<u8> {
    let (mode, tests) = match &selection.tests {
        Tests::All => ("all", &[][..]),
        Tests::List => ("list", &[][..]),
        Tests::Only(tests) => ("only", &tests[..]),
        Tests::Except(tests) => ("except", &tests[..]),
    };
    let order = if selection.order == Order::Given { "given" } else { "shuffled" };

    let methods = tests.iter().map(|test| match test.rsplit_once(" #") {
        Some((method, number)) if number.parse::<u32>().is_ok() => method,
        _ => test,
    });
    [mode, order].into_iter().chain(methods).collect::<Vec<_>>().join("\n").into_bytes()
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

/// Reports a run that has ended outside its tests, as in `@BeforeAll`. The plug-in's file names the code that was running, and then
/// the tests that were waiting for it.
#[derive(Default)]
struct PhaseReader {
    output: OutputEnd,
}

impl Reader for PhaseReader {
    fn read_line(&mut self, _: Stream, line: &str, _: &mut Vec<TestEvent>) {
        self.output.push(line);
    }

    fn finish(&mut self, ending: &Ending, files: &[Vec<u8>], events: &mut Vec<TestEvent>) {
        let text = files.first().map(|file| String::from_utf8_lossy(file)).unwrap_or_default();
        let mut lines = text.lines().filter(|line| !line.is_empty());

        // A limit of ours is not a failure of that code.
        let Some(phase) = lines.next().filter(|_| !matches!(ending, Ending::Exceeded(_))) else {
            return;
        };

        if phase != LAST_PHASE {
            events.push(self.output.error_outside_tests(phase, ending));

            // Otherwise each further run would end here too, before the other classes.
            events.extend(lines.map(|test| TestEvent::Skipped { test: test.into() }));
        } else if matches!(ending, Ending::Exited(3..)) {
            events.push(self.output.error_outside_tests("JUnit's launcher", ending));
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn jar_is_built_from_the_present_source() {
        let source = include_bytes!("junit/Plugin.java");
        let is_current = PLUG_IN.windows(source.len()).any(|bytes| bytes == source);
        assert!(is_current, "run sim/flaky/src/exec/runner/junit/build.sh");
    }

    #[test]
    fn selection_names_methods_and_replaces_the_seed() {
        let given = format!("-jar junit-platform-console.jar --config {SEED_KEY}=5 -c=a.B");
        let arguments = given.split(' ').map(String::from).collect();
        let tests = Tests::Only(vec!["a.B#c(int) #2".into()]);

        let invocation = Invocation { arguments, ..Invocation::default() };
        let selection = Selection { tests, ..Selection::default() };
        let changes = JunitConsole.instrument(&invocation, &selection).unwrap();
        assert_eq!(
            changes.arguments[2..].join(" "),
            format!("-c=a.B --class-path={SUPPORT_DIRECTORY}/plugin.jar --config={SEED_KEY}=0")
        );
        assert_eq!(changes.files[1].1, b"only\ngiven\na.B#c(int)");
    }
}
