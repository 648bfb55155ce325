//! Bug files: their headers and their patches.
//!
//! A `.patch` file starts with header lines of the form `# name: …`:
//!
//! - `title`, `source`: what the bug does, and where it was seen.
//! - `engine`: the engines that must each find it: `simulation`, `mix`, `servers`, `model`, `loom`, `trace` or `unit`.
//! - `may fail`: the properties, model invariants and tests that it may break, as the engines name them. Any other
//!   failure may be unrelated, and does not count as finding the bug. The `unit` engine runs only the tests named here.
//! - `models`: the models to explore, if not all. The smallest model that finds the bug may have a counterexample that
//!   the simulation cannot replay, while a larger one has one that it can.
//! - `no replay`: why the simulation cannot replay the model's counterexample, if it cannot.
//!
//! A patch of a blind set needs no header: its engine is then `mix`, and any failure counts.
//!
//! An `.absent` file has `title`, `source`, and `why` the design rules the bug out.

use std::{collections::BTreeMap, fs, path::Path};

use anyhow::{Context as _, Result, bail, ensure};

use super::engine::Engine;

const HEADERS: [&str; 7] = ["title", "source", "engine", "may fail", "models", "no replay", "why"];
const MAX_FILE_BYTES: u64 = 1 << 20;

/// A bug to plant.
#[derive(Clone)]
pub struct Bug {
    /// The file stem: a number and a few words.
    pub id: String,
    /// What the bug does.
    pub title: String,
    /// Where the bug was seen.
    pub source: String,
    /// The patch and its engines, or the reason why there is no patch.
    pub kind: Kind,
    /// The properties, model invariants and tests that the bug may break.
    pub may_fail: Vec<String>,
    /// The models to explore. Empty means all.
    pub models: Vec<String>,
    /// Why the model's counterexample cannot be replayed, if the patch declares that.
    pub no_replay: Option<String>,
}

/// Whether a bug can be planted.
#[derive(Clone, Debug)]
pub enum Kind {
    /// A patch, and the engines that must each find it.
    Patch(String, Vec<Engine>),
    /// The design rules the bug out, for this reason.
    Impossible(String),
}

impl Bug {
    /// Returns the engines that must find the bug.
    pub fn engines(&self) -> &[Engine] {
        match &self.kind {
            Kind::Patch(_, engines) => engines,
            Kind::Impossible(_) => &[],
        }
    }

    /// Returns the entries of `may_fail` that are tests. Unlike property names, test names contain underscores.
    pub fn tests(&self) -> Vec<&str> {
        self.may_fail.iter().map(String::as_str).filter(|name| name.contains('_')).collect()
    }
}

/// Reads the `ID.patch` and `ID.absent` files of a directory, sorted by id.
pub fn read(dir: &Path) -> Result<Vec<Bug>> {
    let mut bugs = Vec::new();
    for entry in fs::read_dir(dir).with_context(|| format!("cannot read {}", dir.display()))? {
        let path = entry?.path();
        let is_hidden = path.file_name().is_some_and(|name| name.as_encoded_bytes()[0] == b'.');
        let is_page = path.extension().is_some_and(|extension| extension == "md");
        if !path.is_dir() && !is_hidden && !is_page {
            bugs.push(read_file(&path).with_context(|| path.display().to_string())?);
        }
    }
    ensure!(!bugs.is_empty(), "{} has no .patch file", dir.display());
    bugs.sort_by(|a, b| a.id.cmp(&b.id));
    Ok(bugs)
}

fn read_file(path: &Path) -> Result<Bug> {
    let metadata = path.metadata()?;
    ensure!(
        metadata.is_file() && metadata.len() <= MAX_FILE_BYTES,
        "not a regular file of at most {MAX_FILE_BYTES} bytes"
    );
    let id = path.file_stem().unwrap_or_default().to_string_lossy().into_owned();
    let text = fs::read_to_string(path)?;
    let text = text.trim_start_matches('\u{feff}');
    let mut headers = headers(text)?;
    let extension = path.extension().unwrap_or_default().to_ascii_lowercase();
    let kind = match extension.to_str() {
        Some("patch") => {
            let listed = headers.get("engine").map_or(Engine::Mix.name(), String::as_str);
            Kind::Patch(text.into(), engines(listed)?)
        }
        Some("absent") => {
            Kind::Impossible(headers.remove("why").context("the header `# why: …` is missing")?)
        }
        _ => bail!("neither .patch nor .absent"),
    };
    let list = |line: String| line.split(',').map(|item| item.trim().to_string()).collect();
    Ok(Bug {
        id,
        kind,
        title: headers.remove("title").unwrap_or_default(),
        source: headers.remove("source").unwrap_or_default(),
        may_fail: headers.remove("may fail").map(list).unwrap_or_default(),
        models: headers.remove("models").map(list).unwrap_or_default(),
        no_replay: headers.remove("no replay"),
    })
}

/// Parses the headers. An unknown one is an error, because a misspelled header would otherwise take its default.
fn headers(text: &str) -> Result<BTreeMap<String, String>> {
    let lines = text.lines().take_while(|line| !line.starts_with("--- "));
    let parse = |(name, value): (&str, &str)| {
        let name = name.trim().to_lowercase();
        ensure!(
            HEADERS.contains(&&*name),
            "unknown header {name:?}; known headers: {}",
            HEADERS.join(", ")
        );
        ensure!(!value.trim().is_empty(), "the header {name:?} is empty");
        Ok((name, value.trim().to_string()))
    };
    lines.filter_map(|line| line.strip_prefix('#')?.split_once(':')).map(parse).collect()
}

fn engines(listed: &str) -> Result<Vec<Engine>> {
    let parsed = |name: &str| {
        let name = name.trim();
        Engine::from_name(name)
            .with_context(|| format!("unknown engine {name:?}; known engines: {}", Engine::names()))
    };
    listed.split(',').map(parsed).collect()
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::diff::patched;

    const DIFF: &str = "--- a/kv/a.rs\n+++ b/kv/a.rs\n@@ -1 +1 @@\n-one\n+two\n";

    fn parse(text: &str) -> Result<Bug> {
        let dir = tempfile::tempdir()?;
        fs::write(dir.path().join("a.patch"), text)?;
        fs::write(dir.path().join("README.md"), "")?;
        Ok(read(dir.path())?.remove(0))
    }

    fn apply(text: &str) -> Result<Vec<(String, String)>> {
        let root = tempfile::tempdir()?;
        fs::create_dir(root.path().join("kv"))?;
        for name in ["kv/a.rs", "kv/b.rs"] {
            fs::write(root.path().join(name), "one\n")?;
        }
        let Kind::Patch(patch, _) = parse(text)?.kind else { bail!("not a patch") };
        patched(root.path(), &patch)
    }

    #[test]
    fn patch_with_bom_crlf_and_blank_lines_reads_like_a_clean_one() {
        let text = format!("\u{feff}# Engine: Loom\n\n# may fail: P1,a_test\n{DIFF}\n\n");
        let text = text.replace('\n', "\r\n");
        let bug = parse(&text).unwrap();
        assert_eq!((bug.engines(), bug.tests()), (&[Engine::Loom][..], vec!["a_test"]));
        assert_eq!(apply(&text).unwrap(), [("kv/a.rs".into(), "two\n".into())]);
    }

    #[test]
    fn patch_from_git_diff_needs_no_header() {
        let first = format!("diff --git a/kv/a.rs b/kv/a.rs\nindex 1..2 100644\n{DIFF}");
        let text = first.replace("a.rs", "b.rs") + &first;
        assert_eq!(parse(&text).unwrap().engines(), [Engine::Mix]);
        assert_eq!(apply(&text).unwrap().len(), 2);
    }

    #[test]
    fn patch_errors_name_their_cause() {
        for (text, cause) in [
            (format!("# engines: loom\n{DIFF}"), "unknown header \"engines\""),
            (format!("# engine: lom\n{DIFF}"), "unknown engine \"lom\""),
            (DIFF.replace("kv/a.rs", "kv/../kv/a.rs"), "is not a source file"),
            (DIFF.replace("-one", "-three"), "kv/a.rs has changed"),
            (format!("# may fail:\n{DIFF}"), "\"may fail\" is empty"),
            (String::new(), "the patch is empty"),
        ] {
            let error = format!("{:#}", apply(&text).unwrap_err());
            assert!(error.contains(cause), "{error}");
        }
    }
}
