//! The targets of cargo's packages, as its messages and their manifests describe them.

use std::{
    collections::BTreeMap,
    path::{Path, PathBuf},
};

use serde::Deserialize;
use sim_image::{host::executable::Executable, text::file};
use toml::{Table, Value};

pub(super) const MANIFEST: &str = "Cargo.toml";
const MAX_MANIFEST_MEBIBYTES: u64 = 16;

/// A message of cargo about an executable that it has built.
#[derive(Deserialize)]
struct Artifact {
    executable: PathBuf,
    manifest_path: PathBuf,
    target: TargetMetadata,
}

#[derive(Deserialize)]
struct TargetMetadata {
    name: String,
    kind: Vec<String>,
    src_path: PathBuf,
}

pub(super) struct CargoTarget {
    /// Its main source file, relative to its workspace.
    pub(super) source: String,
    pub(super) uses_libtest: bool,
}

/// Returns the targets in the messages of a build, by their executables.
///
/// It rejects a build for another machine. Cargo would pass its programs to the user's own runner, which really runs them.
pub(super) fn targets_in(messages: &[u8]) -> Result<BTreeMap<PathBuf, CargoTarget>, String> {
    let mut targets = BTreeMap::new();
    for line in String::from_utf8_lossy(messages).lines() {
        // A procedural macro may print anything.
        let Ok(Artifact { executable, manifest_path, target }) = serde_json::from_str(line) else {
            continue;
        };
        Executable::find(&executable)?;

        let package = manifest_path.parent().unwrap_or(&manifest_path);
        let source = target.src_path.strip_prefix(workspace_of(package));
        let source = source.unwrap_or(&target.src_path).display().to_string();

        let kind = target.kind.first().map_or("lib", String::as_str);
        let uses_libtest = uses_libtest(package, kind, &target.name);
        targets.insert(executable, CargoTarget { source, uses_libtest });
    }
    Ok(targets)
}

/// Returns the directory of the workspace that contains a package, or else that of the package.
pub(super) fn workspace_of(package: &Path) -> &Path {
    let is_root = |directory: &&Path| manifest_in(directory).contains_key("workspace");
    package.ancestors().find(is_root).unwrap_or(package)
}

/// Returns whether a target lacks `harness = false`, which only its manifest shows.
pub(super) fn uses_libtest(package: &Path, kind: &str, name: &str) -> bool {
    let manifest = manifest_in(package);
    let has_name = |entry: &&Value| entry.get("name").and_then(Value::as_str) == Some(name);

    let entry = if matches!(kind, "bench" | "bin" | "example" | "test") {
        let entries = manifest.get(kind).and_then(Value::as_array);
        entries.and_then(|entries| entries.iter().find(has_name))
    } else {
        manifest.get("lib")
    };
    entry.and_then(|entry| entry.get("harness")?.as_bool()).unwrap_or(true)
}

/// Returns an empty table if a directory has no valid manifest.
fn manifest_in(directory: &Path) -> Table {
    let text = file::read(&directory.join(MANIFEST), MAX_MANIFEST_MEBIBYTES);
    text.ok().and_then(|text| toml::from_str(&text).ok()).unwrap_or_default()
}
