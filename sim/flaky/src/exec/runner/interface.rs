//! The trait of a test runner.

use std::{collections::BTreeMap, path::PathBuf, time::Duration};

use serde::{Deserialize, Serialize};
use sim_linux::supervision::watch::EVENTS_FILE;
use tempfile::TempDir;

use super::report::{Mention, Reader};
use crate::exec::outcome::Ending;

pub(crate) const NO_TEST: &str = "no test has run, so nothing was checked";

/// Takes the lines that inform the user while a suite is prepared.
pub(crate) type Remarks<'a> = &'a dyn Fn(&str);

/// A test program, as its tool would start it.
pub(crate) struct TestProgram {
    pub(crate) executable: PathBuf,
    pub(crate) arguments: Vec<String>,
    pub(crate) variables: BTreeMap<String, String>,
    pub(crate) directory: PathBuf,
}

pub(crate) struct BuiltProgram {
    /// Its name for `--only`, which is the same in the next build.
    pub(crate) name: String,
    /// Its name in the user's terms, such as `tests/pool.rs`, which is the same on any machine, and unique in its build.
    pub(crate) label: String,
    /// Whether it runs the doc tests of a crate.
    pub(crate) has_doc_tests: bool,
    pub(crate) program: TestProgram,
}

pub(crate) struct Build {
    pub(crate) programs: Vec<BuiltProgram>,
    /// Whether the user wants the other programs to run after one has failed.
    pub(crate) goes_on_after_failure: bool,
    /// The failures of the user's code on the host, beside which the programs can still run. The first line of each names it.
    pub(crate) failures: Vec<String>,
    /// It holds the executables, if the cache cannot.
    pub(crate) scratch: TempDir,
}

/// The command of one program of a suite.
#[derive(Clone, Debug, Default)]
pub(crate) struct Invocation {
    /// The runner as the user has named it, or the path of a built test program on the host.
    pub(crate) program: String,
    pub(crate) arguments: Vec<String>,
    /// The variables of `--env` and of the build.
    pub(crate) variables: BTreeMap<String, String>,
    pub(crate) origin: Origin,
}

#[derive(Clone, Copy, Debug, Default, PartialEq)]
pub(crate) enum Origin {
    /// It is the user's command, and a program of the host.
    #[default]
    Host,
    /// It is a test program of a [`Build`].
    Build,
    /// It is the user's command, in an image. The host has none of its files.
    Image,
}

/// The tests that one run is to have, among those that the user's command selects.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub(crate) enum Tests {
    #[default]
    All,
    /// These, of which there is at least one.
    Only(Vec<String>),
    /// All but these. Only a runner that does not list its tests gets this.
    Except(Vec<String>),
    /// None runs, and all are listed, if the runner can do that.
    List,
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub(crate) enum Order {
    #[default]
    Given,
    /// A runner that cannot reverse its tests shuffles them instead.
    Reversed,
    /// The number seeds the shuffle, and is below 2^31.
    Shuffled(u32),
}

/// The part of a run's plan that the runner carries out. A failing test never stops the others.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub(crate) struct Selection {
    pub(crate) tests: Tests,
    pub(crate) order: Order,
    /// Whether several tests run at once, as far as the runner does that by itself. Otherwise they run one at a time.
    pub(crate) side_by_side: bool,
}

impl Selection {
    /// Returns the contents of `selection.json`, from which a plug-in learns its task.
    pub(crate) fn to_json(&self) -> Vec<u8> {
        let mut fields = serde_json::to_value(self).expect("a selection is plain data");
        fields["events"] = EVENTS_FILE.into();
        fields.to_string().into_bytes()
    }
}

/// The parts of a [`Selection`] that a runner honors for one program.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct Abilities {
    /// Whether it reports the begin of each test as that happens.
    pub(crate) reports_begin: bool,
    pub(crate) selects: bool,
    /// Whether it lists its tests only in a run of its own, with [`Tests::List`].
    pub(crate) lists_separately: bool,
    pub(crate) shuffles: bool,
    /// Whether the user's own command would run tests side by side.
    pub(crate) runs_side_by_side: bool,
    /// The time for which its runtime may keep a thread waiting for its turn. A stall of that length is part of a race, and no wait.
    pub(crate) time_slice: Duration,
}

/// A variable that a run gets beside the user's.
pub(crate) struct Variable {
    pub(crate) name: &'static str,
    pub(crate) value: String,
    /// With this, the value follows one that is already set, as in `PATH`. Otherwise it replaces that.
    pub(crate) separator: Option<char>,
}

/// The changes with which a program carries out a selection, and reports each test.
pub(crate) struct Instrumentation {
    /// They replace those of the [`Invocation`].
    pub(crate) arguments: Vec<String>,
    pub(crate) variables: Vec<Variable>,
    /// The names and the contents of files in [`SUPPORT_DIRECTORY`](sim_linux::supervision::watch::SUPPORT_DIRECTORY).
    pub(crate) files: Vec<(&'static str, Vec<u8>)>,
    /// The file, or the directory of XML files, that the reader gets in the end. It may be relative to the command's directory.
    pub(crate) report_path: Option<String>,
    pub(crate) reader: Box<dyn Reader>,
}

pub(crate) trait Runner: Send + Sync {
    /// Returns its name in a report, such as `pytest`.
    fn name(&self) -> &'static str;

    /// Builds the test programs on the host, if it has any.
    fn build(
        &self,
        _invocation: &Invocation,
        _remarks: Remarks<'_>,
    ) -> Result<Option<Build>, String> {
        Ok(None)
    }

    /// Returns the variables, beside `PATH`, with which its tests find what they find in the user's shell.
    fn variables(&self) -> Vec<(&'static str, String)> {
        Vec::new()
    }

    /// Reads a line of its ordinary output, without its indentation. With that, `exec` refuses a pass without a test, and keeps a
    /// failure while it shrinks.
    fn mention_in(&self, _line: &str) -> Option<Mention> {
        None
    }

    /// Returns the cause of an ending that is no verdict on the tests.
    fn obstacle(&self, _ending: &Ending) -> Option<&'static str> {
        None
    }

    /// Returns the code with which it would report the ending of a test program.
    fn exit_code(&self, ending: &Ending) -> u8 {
        ending.exit_code()
    }

    /// Fills the caches on the host without which each run of a search would repeat some work.
    fn warm_up(&self, _invocation: &Invocation, _remarks: Remarks<'_>) {}

    fn abilities(&self, _invocation: &Invocation) -> Abilities {
        Abilities::default()
    }

    /// Returns `None` if it cannot report the single tests of this program, which then counts as one test.
    fn instrument(
        &self,
        _invocation: &Invocation,
        _selection: &Selection,
    ) -> Option<Instrumentation> {
        None
    }
}

/// A command that a wrapper such as `uv run` would start.
pub(crate) struct Unwrapped {
    pub(crate) command: Vec<String>,
    /// The variables that the wrapper would set. They may hold paths of the host.
    pub(crate) variables: Vec<(String, String)>,
    /// Its name in the user's terms, which is the same on any machine. The first command of a wrapper has none.
    pub(crate) label: Option<String>,
}

/// Splits a summary into its words and numbers.
pub(super) fn words_of(line: &str) -> Vec<&str> {
    line.split([' ', '=', ',', ';']).filter(|word| !word.is_empty()).collect()
}

pub(super) fn number_of(word: &str) -> Option<i64> {
    word.parse::<u32>().ok().map(i64::from)
}
