//! Applies unified diffs. The source checks include this file by its path, because they must build without the harness.

use std::{
    fs,
    path::{Component, Path},
};

use anyhow::{Context as _, Result, ensure};

/// The parts of the workspace that are copied.
pub const COPIED: [&str; 8] =
    ["Cargo.toml", "Cargo.lock", "rustfmt.toml", ".cargo", "kv", "sim", "model", "tests"];

/// Applies a patch in memory, and returns the path and new contents of each file that it changes.
pub fn patched(root: &Path, patch: &str) -> Result<Vec<(String, String)>> {
    let mut files = Vec::new();
    for part in split_by_file(patch) {
        let diff = diffy::Patch::from_str(&part).context("cannot parse the patch")?;
        let name = diff.modified().context("the patch names no file")?;
        let name = name.strip_prefix("b/").unwrap_or(name).to_string();
        let path = Path::new(&name);
        ensure!(
            path.components().all(|part| matches!(part, Component::Normal(_)))
                && COPIED.iter().any(|copied| path.starts_with(copied)),
            "{name} is not a source file of the workspace"
        );
        let before = fs::read_to_string(root.join(&name)).with_context(|| name.clone())?;
        let after = diffy::apply(&before, &diff).with_context(|| {
            format!("{name} has changed; update the patch, since all bugs share one build")
        })?;
        files.push((name, after));
    }
    ensure!(!files.is_empty(), "the patch is empty");
    Ok(files)
}

fn split_by_file(patch: &str) -> Vec<String> {
    let mut parts: Vec<String> = Vec::new();
    // `git diff` puts these lines between two files.
    let is_preamble = |line: &&str| line.starts_with("diff ") || line.starts_with("index ");
    for line in patch.trim_end_matches(['\r', '\n']).lines().filter(|line| !is_preamble(line)) {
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
