//! Bug files: parsing their headers and applying their patches.
//!
//! A `.patch` file starts with header lines of the form `# name: …`:
//!
//! - `title`, `source`: what the bug does, and where it was seen.
//! - `engine`: the engines that must each find it.
//! - `may fail`: the properties, model invariants and tests that it may break, as the engines name them. Any other
//!   failure may be unrelated, and does not count as finding the bug. The `unit` engine runs only the tests named here.
//! - `models`: the models to explore, if not all. The smallest model that finds the bug may have a counterexample that
//!   the simulation cannot replay, while a larger one has one that it can.
//! - `no replay`: why the simulation cannot replay the model's counterexample, if it cannot.
//!
//! An `.absent` file has `title`, `source`, and `why` the design rules the bug out.

use std::{fs, path::Path};

use anyhow::{Context as _, Result, bail, ensure};

use super::{engine::Engine, tree};

/// A bug to plant.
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
#[derive(Debug)]
pub enum Kind {
    /// A patch, and the engines that must each find it.
    Patch(String, Vec<Engine>),
    /// The design rules the bug out, for this reason.
    Impossible(String),
}

/// Reads the `ID.patch` and `ID.absent` files of a directory, sorted by id.
pub fn read(dir: &Path) -> Result<Vec<Bug>> {
    let mut bugs = Vec::new();
    for entry in fs::read_dir(dir).with_context(|| dir.display().to_string())? {
        let path = entry?.path();
        let text = fs::read_to_string(&path).with_context(|| path.display().to_string())?;
        let id = path.file_stem().and_then(|stem| stem.to_str()).unwrap_or_default().to_string();
        let line = |name: &str| {
            let line = text.lines().find_map(|line| line.strip_prefix(&format!("# {name}: ")));
            line.map(str::to_string)
        };
        let header =
            |name: &str| line(name).with_context(|| format!("{id} lacks the header `# {name}: …`"));
        let no_replay = line("no replay");
        let listed = |line: String| line.split(", ").map(str::to_string).collect();
        let models = line("models").map(listed).unwrap_or_default();
        let (title, source) = (header("title")?, header("source")?);
        let mut may_fail = Vec::new();
        let kind = match path.extension().and_then(|extension| extension.to_str()) {
            Some("patch") => {
                may_fail = listed(header("may fail")?);
                Kind::Patch(body(&text), engines(&header("engine")?, &id)?)
            }
            Some("absent") => Kind::Impossible(header("why")?),
            _ => bail!("{}: neither .patch nor .absent", path.display()),
        };
        bugs.push(Bug { id, title, source, kind, may_fail, models, no_replay });
    }
    bugs.sort_by(|a, b| a.id.cmp(&b.id));
    Ok(bugs)
}

fn body(text: &str) -> String {
    let lines = text.lines().skip_while(|line| line.starts_with('#'));
    lines.fold(String::new(), |patch, line| patch + line + "\n")
}

fn engines(listed: &str, id: &str) -> Result<Vec<Engine>> {
    let parsed = |name: &str| {
        let name = name.trim();
        Engine::from_name(name).with_context(|| {
            format!("{id}: unknown engine {name:?}; known engines: {}", Engine::names())
        })
    };
    listed.split(',').map(parsed).collect()
}

/// Applies a patch in memory, and returns the path and new contents of each file that it changes.
pub fn patched(root: &Path, patch: &str) -> Result<Vec<(String, String)>> {
    let mut files = Vec::new();
    for part in split_by_file(patch) {
        let diff = diffy::Patch::from_str(&part).context("cannot parse the patch")?;
        let name = diff.modified().context("the patch names no file")?;
        let name = name.strip_prefix("b/").unwrap_or(name).to_string();
        let before = fs::read_to_string(root.join(&name)).with_context(|| name.clone())?;
        let after = diffy::apply(&before, &diff).with_context(|| format!("{name} has changed"))?;
        files.push((name, after));
    }
    ensure!(!files.is_empty(), "the patch is empty");
    Ok(files)
}

fn split_by_file(patch: &str) -> Vec<String> {
    let mut parts: Vec<String> = Vec::new();
    for line in patch.lines() {
        if line.starts_with("--- ") {
            parts.push(String::new());
        }
        if let Some(part) = parts.last_mut() {
            part.push_str(line);
            part.push('\n');
        }
    }
    parts
}

/// Syncs `tree` with the workspace and applies a patch to it.
pub fn apply(root: &Path, tree: &Path, patch: &str) -> Result<()> {
    tree::lay(root, tree, &patched(root, patch)?)
}
