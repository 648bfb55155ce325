//! pytest.

use std::path::Path;

use sim_image::{host::executable::locate, text::file};

use super::{
    interface::{
        Abilities, Instrumentation, Invocation, NO_TEST, Remarks, Runner, Selection, number_of,
        words_of,
    },
    python, python_bytecode,
    report::Mention,
};
use crate::exec::outcome::Ending;

const PLUG_IN: [(&str, &str); 2] = [
    ("orrery_sim_pytest.py", include_str!("orrery_sim_pytest.py")),
    ("orrery_sim_order.py", include_str!("orrery_sim_order.py")),
];
/// The files that may configure pytest, and the text with which each does.
const CONFIGURATIONS: [(&str, &str); 8] = [
    ("pytest.ini", ""),
    ("pytest.toml", ""),
    ("conftest.py", ""),
    ("tests/conftest.py", ""),
    ("test/conftest.py", ""),
    ("pyproject.toml", "[tool.pytest"),
    ("setup.cfg", "[tool:pytest]"),
    ("tox.ini", "[pytest]"),
];

pub(super) struct Pytest;

pub(super) fn matches(name: &str, arguments: &[String]) -> bool {
    matches!(name, "pytest" | "pytest-3" | "py.test")
        || python::runs_module(name, arguments, "pytest")
}

/// Returns the command of a project that configures pytest, or that has tests in Python and can run them with it.
pub(super) fn project_command(project: &Path) -> Option<Vec<String>> {
    let is_configured = CONFIGURATIONS.iter().any(|(name, marker)| {
        let path = project.join(name);
        path.is_file() && file::read(&path, 1).is_ok_and(|text| text.contains(marker))
    });
    if !is_configured && python::test_files(project).is_empty() {
        return None;
    }

    // uv and Poetry would start a pytest from outside the project, which lacks its dependencies.
    let is_locked = |name: &&str| {
        let path = project.join(name);
        path.is_file() && file::read(&path, 16).is_ok_and(|text| text.contains("name = \"pytest\""))
    };
    let own = python::project_program(project, "pytest");
    if let Some(command) = own
        && (command.len() == 1 || ["uv.lock", "poetry.lock"].iter().any(is_locked))
    {
        return Some(command);
    }

    let has_environment = python::project_program(project, "python").is_some();
    let is_installed = !has_environment && locate("pytest".as_ref()).is_ok();
    (is_configured || is_installed).then(|| vec!["pytest".into()])
}

impl Runner for Pytest {
    fn name(&self) -> &'static str {
        "pytest"
    }

    fn variables(&self) -> Vec<(&'static str, String)> {
        python::variables()
    }

    fn mention_in(&self, line: &str) -> Option<Mention> {
        let words = words_of(line);
        let has = |outcomes: &[&str]| words.iter().any(|word| outcomes.contains(word));
        if number_of(words.first()?).is_some() && has(&["in"]) {
            let has_passed = has(&["passed", "xfailed", "xpassed"]);
            let is_summary = has_passed || has(&["collected", "skipped"]);
            return is_summary.then_some(Mention::Passes(has_passed.into()));
        }

        // The summary has `FAILED test_a.py::test_b - message`. An `ERROR` without a test is one of the collection.
        if let Some(rest) = line.strip_prefix("FAILED ").or_else(|| line.strip_prefix("ERROR ")) {
            let test = rest.split(" - ").next()?;
            return test.contains("::").then(|| Mention::FailedTest(test.into()));
        }

        // A traceback ends with `test_a.py:12: AssertionError`.
        let (place, exception) = line.split_once(": ")?;
        let (path, number) = place.rsplit_once(':')?;
        let is_place = path.ends_with(".py") && number_of(number).is_some();
        let is_failure = !exception.contains(' ') && exception != "KeyboardInterrupt";
        (is_place && is_failure).then(|| Mention::Assertion(place.into()))
    }

    fn obstacle(&self, ending: &Ending) -> Option<&'static str> {
        match ending {
            Ending::Exited(2) => Some("pytest could not collect its tests, or was interrupted"),
            Ending::Exited(4) => Some("pytest has rejected its arguments or its configuration"),
            Ending::Exited(5) => Some(NO_TEST),
            _ => None,
        }
    }

    fn warm_up(&self, invocation: &Invocation, remarks: Remarks<'_>) {
        python_bytecode::compile_environment(invocation, remarks);
    }

    fn abilities(&self, invocation: &Invocation) -> Abilities {
        python::abilities(invocation)
    }

    fn instrument(
        &self,
        invocation: &Invocation,
        selection: &Selection,
    ) -> Option<Instrumentation> {
        // The flag goes first, because the user's arguments may have a `--`.
        let mut arguments = invocation.arguments.clone();
        let own =
            python::module_option(invocation).map_or(arguments.len(), |option| option.after.len());
        let start = arguments.len() - own;
        arguments.splice(start..start, ["-p".into(), "orrery_sim_pytest".into()]);
        python::instrument(invocation, selection, arguments, &PLUG_IN)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn failure_is_a_test_or_the_end_of_a_traceback() {
        for (line, failure) in [
            (
                "FAILED test_a.py::test_b[1] - assert 3 == 4",
                Some(Mention::FailedTest("test_a.py::test_b[1]".into())),
            ),
            ("ERROR test_a.py::test_b", Some(Mention::FailedTest("test_a.py::test_b".into()))),
            (
                "tests/test_a.py:12: AssertionError",
                Some(Mention::Assertion("tests/test_a.py:12".into())),
            ),
            ("ERROR test_a.py - ImportError: a::b", None),
            ("test_a.py:1: in <module>", None),
            ("test_a.py:3: DeprecationWarning: old", None),
        ] {
            assert_eq!(Pytest.mention_in(line), failure, "{line}");
        }
    }

    #[test]
    fn plug_in_precedes_the_arguments_of_pytest() {
        for (command, expected) in [
            ("pytest -m slow -- a.py", Some("-p orrery_sim_pytest -m slow -- a.py")),
            ("python -WError -mpytest -q", Some("-WError -mpytest -p orrery_sim_pytest -q")),
            ("python -BI -m pytest", None),
        ] {
            let mut words = command.split(' ').map(String::from);
            let program = words.next().unwrap();
            let invocation =
                Invocation { program, arguments: words.collect(), ..Invocation::default() };

            let changes = Pytest.instrument(&invocation, &Selection::default());
            assert_eq!(changes.map(|changes| changes.arguments.join(" ")).as_deref(), expected);
        }
    }
}
