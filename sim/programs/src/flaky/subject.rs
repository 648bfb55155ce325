//! The programs that a search runs, with the abilities of their runners.

use std::{
    collections::BTreeSet,
    env, fs,
    path::{Path, PathBuf},
    sync::Arc,
    time::Duration,
};

use super::record::WHOLE;
use crate::{
    exec::{
        program::Program,
        runner::{
            Remarks,
            interface::{Abilities, Instrumentation, Selection},
            plain::Plain,
            registry,
        },
        suite::{Preparation, Suite},
        target::Target,
    },
    text::{excerpt, shell_word},
};

/// The simulated time within which a test must end by default. A hang that polls costs real time in proportion.
const DEFAULT_TEST_TIMEOUT: Duration = Duration::from_secs(300);

pub(super) struct Subject {
    pub(super) program: Program,
    pub(super) abilities: Abilities,
    /// Whether its runner reports single tests. Otherwise it counts as one.
    pub(super) has_single_tests: bool,
    /// The simulated time that it may spend without the begin or the end of a test.
    pub(super) timeout: Duration,
    /// The identities of the errors that its first run has had. They are set aside.
    pub(super) known_errors: BTreeSet<String>,
    /// The text before the name of each of its tests, and the name of the one that stands for all of it.
    prefix: String,
    whole_name: String,
}

impl Subject {
    fn new(program: Program, target: &Target, is_only: bool) -> Self {
        let runner = program.runner.as_ref().expect("a search has a fallback");
        let has_single_tests =
            runner.instrument(&program.invocation, &Selection::default()).is_some();
        let abilities = if has_single_tests {
            runner.abilities(&program.invocation)
        } else {
            Abilities::default()
        };

        let label = program.label.clone().filter(|label| label != ".");
        let prefix = label
            .as_ref()
            .filter(|_| !is_only)
            .map(|label| format!("{label}::"))
            .unwrap_or_default();
        let whole_name = match label {
            _ if has_single_tests => format!("{prefix}{WHOLE}"),
            Some(label) => label,
            None => excerpt(command_text(target).as_bytes()),
        };

        let default_timeout =
            if abilities.reports_begin { DEFAULT_TEST_TIMEOUT } else { program.job.timeout };
        Self {
            abilities,
            has_single_tests,
            timeout: target.timeout().unwrap_or(default_timeout),
            known_errors: BTreeSet::new(),
            prefix,
            whole_name,
            program,
        }
    }

    pub(super) fn instrument(&self, selection: &Selection) -> Option<Instrumentation> {
        self.program.runner.as_ref()?.instrument(&self.program.invocation, selection)
    }

    /// Returns the name of one of its tests in a report.
    pub(super) fn full_name(&self, test: &str) -> String {
        if test == WHOLE { self.whole_name.clone() } else { format!("{}{test}", self.prefix) }
    }
}

fn command_text(target: &Target) -> String {
    let words = target.command.iter().map(|word| shell_word(word.as_ref()));
    Vec::from_iter(target.image.clone().into_iter().chain(words)).join(" ")
}

/// Gives a target the command that the files of the project imply, if it needs one.
pub(super) fn with_command(target: &Target, remarks: Remarks<'_>) -> Result<Target, String> {
    if !target.command.is_empty() || target.image.is_some() {
        return Ok(target.clone());
    }

    let mut commands = registry::project_commands(".".as_ref()).into_iter();
    let command = commands.next().ok_or(
        "no file here implies a test runner; name the command, as in `orrery-sim flaky -- pytest tests`",
    )?;
    let target = Target { command, ..target.clone() };
    remarks(&format!("the project's files imply `{}`", command_text(&target)));
    for other in commands {
        remarks(&format!(
            "not checked: `{}`; name that command to search its tests",
            other.join(" ")
        ));
    }
    Ok(target)
}

/// Builds the programs of a target. The suite holds their files, and must outlive them. No run sees `directory`.
pub(super) fn prepare(
    target: &Target,
    directory: Option<&Path>,
    remarks: Remarks<'_>,
) -> Result<(Suite, Vec<Subject>), String> {
    let mut direct = target.clone();
    let mut variables = Vec::new();
    if target.image.is_none()
        && target.results.is_none()
        && let Some(unwrapped) = registry::unwrap(&target.command, remarks)?
    {
        direct.command = unwrapped.command;
        variables = unwrapped.variables;
    }

    let preparation = Preparation {
        fallback: Some(Arc::new(Plain { junit_path: target.results.clone() })),
        variables,
        hidden: directory.and_then(outermost_of).into_iter().collect(),
        ..Preparation::new(&direct, remarks)
    };
    let suite = preparation.prepare()?;
    if let Some(runner) = &suite.runner {
        runner.warm_up(&suite.programs[0].invocation, remarks);
    }

    let is_only = suite.programs.len() == 1;
    let subjects =
        suite.programs.iter().map(|program| Subject::new(program.clone(), target, is_only));
    let subjects = subjects.collect();
    Ok((suite, subjects))
}

/// Returns the outermost path below the current directory that holds nothing but the search's directory. The project then looks
/// the same before and after the search has created that.
fn outermost_of(directory: &Path) -> Option<PathBuf> {
    let here = env::current_dir().ok()?;
    let mut path = PathBuf::from_iter(here.join(directory).components());
    if !path.starts_with(&here) || path == here {
        return None;
    }

    while let Some(parent) = path.parent().filter(|parent| *parent != here) {
        let mut entries = fs::read_dir(parent).into_iter().flatten().flatten();
        if entries.any(|entry| entry.path() != path) {
            break;
        }
        path = parent.into();
    }
    Some(path)
}
