//! `python -m unittest`.

use std::path::Path;

use super::{
    interface::{
        Abilities, Instrumentation, Invocation, NO_TEST, Runner, Selection, number_of, words_of,
    },
    pytest, python,
    report::Mention,
};
use crate::exec::outcome::Ending;

const PLUG_IN: (&str, &str) = ("orrery_sim_unittest.py", include_str!("orrery_sim_unittest.py"));

pub(super) struct Unittest;

pub(super) fn matches(name: &str, arguments: &[String]) -> bool {
    python::runs_module(name, arguments, "unittest")
}

/// Returns the command of a project that has tests in Python, and no pytest.
pub(super) fn project_command(project: &Path) -> Option<Vec<String>> {
    if pytest::project_command(project).is_some() {
        return None;
    }
    let files = python::test_files(project);
    let directory = files.first()?.parent()?.strip_prefix(project).ok()?;

    let mut command =
        python::project_program(project, "python").unwrap_or_else(|| vec!["python3".into()]);
    command.extend(["-m".into(), "unittest".into()]);

    // Discovery enters only packages.
    if let Some(top) = directory.iter().next()
        && !project.join(top).join("__init__.py").exists()
    {
        command.extend(["discover".into(), "-s".into(), directory.to_str()?.into()]);
    }
    Some(command)
}

impl Runner for Unittest {
    fn name(&self) -> &'static str {
        "unittest"
    }

    fn variables(&self) -> Vec<(&'static str, String)> {
        python::variables()
    }

    fn mention_in(&self, line: &str) -> Option<Mention> {
        if let ["Ran", ran, "test" | "tests", "in", _] = words_of(line)[..] {
            return number_of(ran).map(Mention::Passes);
        }

        // The parameters of a subtest follow `FAIL: test_b (test_a.Case.test_b)`.
        let rest = line.strip_prefix("FAIL: ").or_else(|| line.strip_prefix("ERROR: "))?;
        let mut words = rest.split(' ');
        let method = words.next()?;
        let class = words.next().filter(|word| word.starts_with('(') && word.ends_with(')'))?;
        Some(Mention::FailedTest(format!("{method} {class}")))
    }

    fn obstacle(&self, ending: &Ending) -> Option<&'static str> {
        (*ending == Ending::Exited(5)).then_some(NO_TEST)
    }

    fn abilities(&self, invocation: &Invocation) -> Abilities {
        python::abilities(invocation)
    }

    fn instrument(
        &self,
        invocation: &Invocation,
        selection: &Selection,
    ) -> Option<Instrumentation> {
        let option = python::module_option(invocation)?;
        let module = ["-m".into(), "orrery_sim_unittest".into()];
        let arguments = [option.before, &module, option.after].concat();
        python::instrument(invocation, selection, arguments, &[PLUG_IN])
    }
}
