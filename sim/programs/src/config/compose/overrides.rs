//! The override file that Compose merges by itself.

use std::path::{Path, PathBuf};

use sim_image::text::file_name;

/// The files that Compose reads without `-f`, and their overrides, of which it takes the first that exists.
const DEFAULT_NAMES: [&str; 4] =
    ["compose.yaml", "compose.yml", "docker-compose.yml", "docker-compose.yaml"];
const OVERRIDE_NAMES: [&str; 4] = [
    "compose.override.yml",
    "compose.override.yaml",
    "docker-compose.override.yml",
    "docker-compose.override.yaml",
];

fn override_of(path: &Path) -> Option<PathBuf> {
    let name = path.file_name()?;
    if !DEFAULT_NAMES.iter().any(|default| name == *default) {
        return None;
    }
    OVERRIDE_NAMES.iter().map(|name| path.with_file_name(name)).find(|other| other.is_file())
}

/// Returns the files that `docker compose up` reads in the directory of a compose file.
pub(crate) fn with_override(path: &Path) -> Vec<PathBuf> {
    [path.to_owned()].into_iter().chain(override_of(path)).collect()
}

/// Describes the override file of the first of some files, if they leave it out.
pub(super) fn unused(paths: &[PathBuf]) -> Option<String> {
    let unused = override_of(&paths[0]).filter(|path| !paths.contains(path))?;
    let name = file_name(unused.file_name()?.as_ref());
    Some(format!("{name}, which the list in `compose` leaves out"))
}
