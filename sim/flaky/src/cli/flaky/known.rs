//! The file of known tests and errors: one name on each line, and comments that start with `#`.

use std::{
    collections::BTreeSet,
    path::{Path, PathBuf},
};

use harness::low_level::text::one_line;
use sim_image::text::file;

use super::files;

/// Its name in the directory of saved failures.
const DEFAULT_NAME: &str = "known.txt";

/// Enough for 10,000 long names.
const MAX_MEBIBYTES: u64 = 4;

/// The number of a line's `#` that may start its comment. Each costs a comparison of the line.
const MAX_COMMENT_STARTS: usize = 8;

const HEADER: &str = "# The tests and the errors that `orrery-sim flaky` does not fail for. Remove a line once its test is fixed.\n";

#[derive(Default)]
pub(super) struct KnownTests {
    pub(super) path: PathBuf,
    text: String,
}

/// The lines of the file, compared with the tests of a suite.
#[derive(Default)]
pub(super) struct Matches {
    pub(super) names: BTreeSet<String>,
    /// The names that no test has.
    pub(super) missing: Vec<String>,
}

impl KnownTests {
    /// Reads the chosen file, or that in `directory`. A chosen file must exist unless `may_create`, because its path may be misspelled.
    pub(super) fn read(
        chosen: Option<&Path>,
        directory: &Path,
        may_create: bool,
    ) -> Result<Self, String> {
        let path = chosen.map_or_else(|| directory.join(DEFAULT_NAME), Path::to_path_buf);
        let is_optional = chosen.is_none() || may_create;
        if is_optional && !path.exists() {
            return Ok(Self { path, text: String::new() });
        }

        let text = file::read(&path, MAX_MEBIBYTES)?;
        Ok(Self { path, text })
    }

    pub(super) fn compare(&self, tests: &BTreeSet<&str>) -> Matches {
        let mut matches = Matches::default();
        for line in self.text.lines().map(str::trim) {
            if line.is_empty() || line.starts_with('#') {
                continue;
            }

            let mut readings = readings(line);
            match readings.iter().position(|name| tests.contains(name.as_str())) {
                Some(index) => _ = matches.names.insert(readings.swap_remove(index)),
                None => matches.missing.extend(readings.pop()),
            }
        }
        matches
    }

    /// Appends names to the file, which keeps its other lines.
    pub(super) fn add(&mut self, names: &[&str]) -> Result<(), String> {
        if self.text.is_empty() {
            self.text += HEADER;
        } else if !self.text.ends_with('\n') {
            self.text.push('\n');
        }

        for name in names {
            self.text += &line_of(name);
            self.text.push('\n');
        }
        files::write(&self.path, &self.text)
    }
}

/// Returns the names that a line may mean, the longest first. A name may have a `#` too, so only the suite can decide.
fn readings(line: &str) -> Vec<String> {
    let before_signs = line.match_indices('#').map(|(index, _)| &line[..index]);
    let before_comments = before_signs.filter(|start| start.ends_with(char::is_whitespace));
    let mut spellings = Vec::from_iter(before_comments.take(MAX_COMMENT_STARTS).map(str::trim_end));
    spellings.push(line);

    let mut readings = Vec::new();
    for spelling in spellings.into_iter().rev() {
        readings.push(spelling.to_string());
        readings.extend(serde_json::from_str::<String>(spelling).ok());
    }
    readings
}

/// A name that a plain line would change becomes a string of JSON.
fn line_of(name: &str) -> String {
    let is_plain = !name.is_empty()
        && name == name.trim()
        && !name.starts_with(['#', '"'])
        && name == one_line(name);
    if is_plain { name.into() } else { serde_json::Value::from(name).to_string() }
}
