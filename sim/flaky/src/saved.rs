//! The file of a failure. It has all that repeats it: the command, the test and the plan.

use std::{
    collections::BTreeSet,
    fs, io,
    path::{Path, PathBuf},
};

use harness::low_level::ignore_pages;
use serde::{Deserialize, Serialize};
use sim_image::text::{file, file_name};

use super::{
    options::CAUSES,
    plan::{Plan, Stalls, derive},
    report::{Cause, Rate},
};
use crate::{
    exec::{
        runner::interface::Tests,
        schedule::{MAX_STALLS, parse_toml},
        target::Target,
    },
    test_id::TestId,
};

const FORMAT: u32 = 1;
const MAX_FILE_MEBIBYTES: u64 = 16;
const MAX_FILES: usize = 10_000;
/// The number of characters of a test's name that its file's name has.
const MAX_STEM_CHARACTERS: usize = 60;

#[derive(Debug, PartialEq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Saved {
    format: u32,
    /// The label of the test program, if the command builds several, and the test's name in that.
    pub(super) program: Option<String>,
    pub(super) test: TestId,
    pub(super) cause: Cause,
    pub(super) summary: String,
    /// The assertion or the crash that identifies the failure. With variables it is a digest, because a message may quote them.
    identity: String,
    pub(super) rate: Rate,
    pub(super) target: Target,
    pub(super) plan: Plan,
}

/// The part of a file that every format has.
#[derive(Deserialize)]
struct Versioned {
    format: u32,
}

/// The fields of a new [`Saved`] that describe its failure.
pub(super) struct Description<'a> {
    pub(super) program: Option<&'a str>,
    pub(super) test: &'a TestId,
    pub(super) cause: Cause,
    pub(super) summary: &'a str,
    pub(super) identity: &'a str,
    pub(super) rate: Rate,
}

fn digest(identity: &str) -> String {
    format!("{:08x}", derive(0, identity) as u32)
}

impl Saved {
    /// Returns the causes under which its failure may occur again.
    pub(super) fn causes_to_search(&self) -> BTreeSet<Cause> {
        match self.cause {
            // The least length of a stall separates a race from a wait, and an edit can change that.
            Cause::Race | Cause::Wait => [Cause::Race, Cause::Wait].into(),
            Cause::Unknown => CAUSES.into(),
            cause => [cause].into(),
        }
    }

    pub(super) fn new(description: &Description<'_>, target: &Target, plan: Plan) -> Self {
        Self {
            format: FORMAT,
            program: description.program.map(Into::into),
            test: description.test.clone(),
            cause: description.cause,
            summary: description.summary.into(),
            identity: if target.env.is_empty() {
                description.identity.into()
            } else {
                digest(description.identity)
            },
            rate: description.rate,
            target: target.without_values(),
            plan,
        }
    }

    /// Changes each text that has the name of a test.
    pub(super) fn with_texts(mut self, change: impl Fn(&str) -> String) -> Self {
        self.test = self.test.renamed(&change);
        self.summary = change(&self.summary);
        self.plan.rename_tests(change);
        self
    }

    /// Returns whether its failure has an identity.
    pub(super) fn is_of(&self, identity: &str) -> bool {
        self.identity == identity || self.identity == digest(identity)
    }

    pub fn parse(text: &str) -> Result<Self, String> {
        let Versioned { format } = parse_toml(text)?;
        if format != FORMAT {
            return Err(format!(
                "it has format {format}, and this version reads only {FORMAT}; upgrade orrery-sim"
            ));
        }
        let saved: Self = parse_toml(text)?;

        if matches!(&saved.plan.stalls, Stalls::Listed(stalls) if stalls.len() > MAX_STALLS) {
            return Err(format!("it may list at most {MAX_STALLS} stalls"));
        }
        if saved.plan.traces_lines && saved.plan.stalls == Stalls::None {
            return Err("its plan traces lines, and has no stalls".into());
        }
        if saved.plan.selection.tests == Tests::Only(Vec::new()) {
            return Err("its plan selects no test".into());
        }
        Ok(saved)
    }

    pub(super) fn read(path: &Path) -> Result<Self, String> {
        let text = file::read(path, MAX_FILE_MEBIBYTES)?;
        Self::parse(&text).map_err(|cause| format!("{}: {cause}", file_name(path)))
    }

    /// Reads the failures in a directory, which need not exist.
    pub(super) fn read_all(directory: &Path) -> Result<Vec<(PathBuf, Self)>, String> {
        let entries = match fs::read_dir(directory) {
            Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(Vec::new()),
            entries => {
                entries.map_err(|error| format!("cannot read {}: {error}", file_name(directory)))?
            }
        };

        let paths = entries.flatten().map(|entry| entry.path());
        let is_failure =
            |path: &PathBuf| path.extension().is_some_and(|extension| extension == "toml");
        let mut paths = Vec::from_iter(paths.filter(is_failure).take(MAX_FILES + 1));
        if paths.len() > MAX_FILES {
            return Err(format!("{} may hold at most {MAX_FILES} failures", file_name(directory)));
        }
        paths.sort();
        paths.into_iter().map(|path| Self::read(&path).map(|saved| (path, saved))).collect()
    }

    /// Writes its file, which replaces that of the same test and cause. `name` is the test's in the report.
    pub(super) fn write(&self, directory: &Path, name: &str) -> io::Result<PathBuf> {
        let last_part = name.rsplit("::").next().unwrap_or(name);
        let words = last_part
            .split(|character: char| !character.is_ascii_alphanumeric() && character != '_');
        let stem = Vec::from_iter(words.filter(|word| !word.is_empty())).join("-");
        let stem =
            if stem.is_empty() { "test" } else { &stem[..stem.len().min(MAX_STEM_CHARACTERS)] };

        // Names may differ only in what the stem leaves out.
        let hash =
            derive(derive(0, self.program.as_deref().unwrap_or(name)), self.test.text()) as u32;
        let path_of = |cause: Cause| directory.join(format!("{stem}-{cause}-{hash:08x}.toml"));
        let path = path_of(self.cause);

        ignore_pages(directory)?;
        fs::write(&path, toml::to_string(self).map_err(io::Error::other)?)?;

        // The same failure may have been saved before its cause was known.
        let unexplained = path_of(Cause::Unknown);
        if self.cause != Cause::Unknown
            && Self::read(&unexplained).is_ok_and(|old| old.identity == self.identity)
        {
            fs::remove_file(unexplained)?;
        }
        Ok(path)
    }
}
