//! The work on the host before a search: the choice of the command, its wrappers, and its build.

use std::{
    collections::BTreeSet,
    env, fs,
    path::{Path, PathBuf},
    sync::Arc,
};

use crate::{
    exec::{
        runner::{Remarks, interface::Unwrapped, plain::Plain, registry},
        suite::{Preparation, Suite},
        target::Target,
    },
    run::subject::{Subject, command_text},
};

pub(crate) struct Prepared {
    /// The name of the runner in a report.
    pub(crate) runner: String,
    pub(crate) subjects: Vec<Subject>,
    /// The failures of the user's code that have occurred on the host.
    pub(crate) failures: Vec<String>,
    /// They hold the files of the programs, and must outlive their runs.
    pub(crate) suites: Vec<Suite>,
}

/// Gives a target the command that the files of the project imply, if it needs one.
pub(crate) fn with_command(target: &Target, remarks: Remarks<'_>) -> Result<Target, String> {
    if !target.command.is_empty() || target.image.is_some() {
        return Ok(target.clone());
    }

    let mut commands = registry::project_commands(".".as_ref());
    if commands.len() > 1 {
        // The pass of one would look like that of the project.
        let texts: Vec<_> = commands.iter().map(|words| format!("`{}`", words.join(" "))).collect();
        return Err(format!(
            "the project's files imply several commands: {}; search each by itself, as in `orrery-sim flaky -- {}`",
            texts.join(", "),
            commands[0].join(" ")
        ));
    }

    let command = commands.pop().ok_or(
        "no file here implies a test runner; name the command, as in `orrery-sim flaky -- pytest tests`",
    )?;
    let target = Target { command, ..target.clone() };
    remarks(&format!("the project's files imply `{}`", command_text(&target)));
    Ok(target)
}

/// Builds the programs of a target. No run sees `directory`.
pub(crate) fn prepare(
    target: &Target,
    directory: Option<&Path>,
    remarks: Remarks<'_>,
) -> Result<Prepared, String> {
    let mut labels = BTreeSet::new();
    let mut subjects = Vec::new();
    let mut suites = Vec::new();
    for Unwrapped { command, variables, label } in commands_of(target, remarks)? {
        let direct = Target { command, ..target.clone() };
        let preparation = Preparation {
            fallback: Some(Arc::new(Plain { junit_path: target.results.clone() })),
            variables,
            hidden: directory.and_then(outermost_of).into_iter().collect(),
            ..Preparation::new(&direct, remarks)
        };
        let suite = preparation.prepare()?;

        let label = label.map(|label| unique(&label, &mut labels));

        // Doc tests do not count, so that a crate's first one renames no other test.
        let others = suite.programs.iter().filter(|program| !program.has_doc_tests).count();
        for mut program in suite.programs.iter().cloned() {
            let is_only = suite.programs.len() == 1 || others == 1 && !program.has_doc_tests;
            let is_only = is_only && label.is_none();
            program.label = program.label.or_else(|| label.clone());
            subjects.push(Subject::new(program, target, is_only));
        }
        suites.push(suite);
    }

    Ok(Prepared {
        runner: suites[0].runner.as_ref().map_or("command", |runner| runner.name()).into(),
        subjects,
        failures: suites.iter().flat_map(|suite| suite.failures.clone()).collect(),
        suites,
    })
}

/// Returns the commands behind the wrappers of a target. There is at least one.
fn commands_of(target: &Target, remarks: Remarks<'_>) -> Result<Vec<Unwrapped>, String> {
    if target.image.is_none()
        && target.results.is_none()
        && let Some(commands) = registry::unwrap(&target.command, remarks)?
    {
        return Ok(commands);
    }
    Ok(vec![Unwrapped { command: target.command.clone(), variables: Vec::new(), label: None }])
}

/// Numbers a label that is taken, as when a script runs one command with two sets of variables.
fn unique(label: &str, taken: &mut BTreeSet<String>) -> String {
    let mut numbered = label.to_owned();
    let mut number = 1;
    while !taken.insert(numbered.clone()) {
        number += 1;
        numbered = format!("{label} #{number}");
    }
    numbered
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
