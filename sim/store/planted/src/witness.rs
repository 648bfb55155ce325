//! Witnesses. A witness shows without a search that an engine finds a bug: it fails with the bug, and passes without.
//! It is a seed, a scenario, a model's counterexample, or the tests that the patch names.

use std::{
    path::{Path, PathBuf},
    time::Duration,
};

use anyhow::{Context as _, Result, bail, ensure};
use serde_json::Value;

use crate::{
    engine::{Engine, Found},
    libtest,
    patch::Bug,
    process,
    programs::{Program, Programs},
};

/// The time limit for one run of a witness.
pub const WITNESS_TIMEOUT: Duration = Duration::from_secs(600);

/// The witness of one bug for one engine.
pub enum Witness<'a> {
    /// The flags of `cargo sim replay` that select a seed.
    Seed(&'a str),
    /// A file for `cargo sim replay`, and the world in which it must fail. Without one, the file decides.
    Scenario(PathBuf, Option<&'static str>),
    /// A file for `cargo model replay`.
    Counterexample(PathBuf),
    /// These tests of a program, or all of them if none is named.
    Tests(Program, Vec<&'a str>),
}

impl<'a> Witness<'a> {
    /// Returns a bug's witness, whose file, if it has one, is in `dir`.
    pub fn of(bug: &'a Bug, engine: Engine, dir: &Path) -> Self {
        let file = |extension| dir.join(format!("{}.{}.{extension}", bug.id, engine.name()));
        match engine {
            Engine::Simulation => Self::Scenario(file("ron"), Some("node")),
            Engine::Servers => Self::Scenario(file("ron"), Some("full")),
            Engine::Mix => Self::Scenario(file("ron"), None),
            Engine::Model => Self::Counterexample(file("txt")),
            Engine::Loom | Engine::Trace | Engine::Unit => {
                Self::Tests(Program::of(engine), bug.tests())
            }
        }
    }

    /// Returns the witness's file.
    pub fn file(&self) -> Option<&Path> {
        match self {
            Self::Scenario(file, _) | Self::Counterexample(file) => Some(file),
            Self::Seed(_) | Self::Tests(..) => None,
        }
    }

    /// Runs the witness with the bug and without, and returns its failure. The error says why it is stale.
    pub fn confirm(&self, programs: &Programs, bug: &Bug) -> Result<Found> {
        if let Some(file) = self.file() {
            ensure!(file.exists(), "{} is missing", file.display());
        }
        compare(self.run(programs, Some(bug))?, self.run(programs, None)?, &bug.may_fail)
    }

    /// Runs the witness once, and returns its failure.
    pub fn run(&self, programs: &Programs, bug: Option<&Bug>) -> Result<Option<Found>> {
        let replay = |program, file, world: Option<&str>| {
            let mut command = programs.command(program, bug);
            command.arg("replay").arg(file).args(world.map(|world| format!("--world={world}")));
            process::json(&mut command, WITNESS_TIMEOUT)
        };
        match self {
            Self::Seed(flags) => {
                let mut command = programs.command(Program::Sim, bug);
                command.arg("replay").args(flags.split_whitespace());
                Ok(violation(&process::json(&mut command, WITNESS_TIMEOUT)?["violation"]))
            }
            Self::Scenario(file, world) => {
                Ok(violation(&replay(Program::Sim, file, *world)?["violation"]))
            }
            Self::Counterexample(file) => Ok(model_violation(&replay(Program::Model, file, None)?)),
            Self::Tests(program, names) => {
                libtest::run(programs.command(*program, bug), names, WITNESS_TIMEOUT)
            }
        }
    }
}

/// Returns the failure with the bug, if it is an expected one and the control run has none.
fn compare(with_bug: Option<Found>, control: Option<Found>, may_fail: &[String]) -> Result<Found> {
    if let Some(control) = control {
        bail!("it fails without the bug: {}", control.describe());
    }
    let found = with_bug.context("it passes with the bug")?;
    ensure!(
        found.is_among(may_fail),
        "it fails {}, which is not among {}",
        found.describe(),
        may_fail.join(", ")
    );
    Ok(found)
}

/// Parses a violation that `cargo sim` reports. It may name several properties.
pub fn violation(json: &Value) -> Option<Found> {
    let also = json["also"].as_array().into_iter().flatten().filter_map(Value::as_str);
    let all: Vec<&str> = [json["property"].as_str()?].into_iter().chain(also).collect();
    Some(Found::new(all.join(", ")))
}

/// Parses the violations of one model that `cargo model` reports.
pub fn model_violation(json: &Value) -> Option<Found> {
    // An invariant's name starts with its property ids, as in "P3, P4: quorum reads see …".
    let names = json["violated"].as_array()?.iter().filter_map(Value::as_str);
    let ids: Vec<&str> = names.filter_map(|name| name.split(':').next()).collect();
    let model = json["model"].as_str().map(String::from);
    (!ids.is_empty()).then(|| Found { model, ..Found::new(ids.join(", ")) })
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn witness_counts_only_if_the_bug_causes_an_expected_failure() {
        let check = |with_bug: Option<&str>, control: Option<&str>| {
            let [with_bug, control] =
                [with_bug, control].map(|property| violation(&json!({ "property": property })));
            let result = compare(with_bug, control, &["P3".into()]);
            result.map(|found| found.failed).map_err(|error| error.to_string())
        };
        assert_eq!(check(Some("P3"), None).unwrap(), "P3");
        assert_eq!(check(None, None).unwrap_err(), "it passes with the bug");
        assert_eq!(check(Some("P3"), Some("P1")).unwrap_err(), "it fails without the bug: P1");
        assert_eq!(check(Some("P4"), None).unwrap_err(), "it fails P4, which is not among P3");
    }

    #[test]
    fn model_violation_has_the_ids_of_every_invariant() {
        let json = json!({ "model": "quorum", "violated": ["P3, P4: reads", "P6: order"] });
        assert_eq!(model_violation(&json).unwrap().describe(), "P3, P4, P6 in quorum");
        assert!(model_violation(&json!({ "model": "quorum", "violated": [] })).is_none());
    }
}
