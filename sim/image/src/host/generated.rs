//! The directories of a project that tools generate.

use std::path::Path;

/// The file that marks a cache, such as cargo's `target`, and the one that marks a virtual environment of Python.
const CACHE_TAG: &str = "CACHEDIR.TAG";
const ENVIRONMENT_TAG: &str = "pyvenv.cfg";
/// The directory in which Python caches bytecode.
pub const BYTECODE_DIRECTORY: &str = "__pycache__";
/// Other directories that are large, and that a test only reads.
const READ_ONLY_NAMES: [&str; 2] = [".git", "node_modules"];

/// Returns whether a path holds a repository's history, installed packages or the output of a build.
pub(super) fn is_read_in_place(path: &Path) -> bool {
    let name = path.file_name().unwrap_or_default().to_string_lossy();
    READ_ONLY_NAMES.contains(&&*name)
        || path.join(ENVIRONMENT_TAG).exists()
        || (!name.starts_with('.') && is_cache(path))
}

/// Returns whether a path is a cache that running the tests fills, such as `.pytest_cache`. Its tool must be able to write it, and can do
/// without the old one.
pub fn is_left_out(path: &Path) -> bool {
    is_cache(path) && !is_read_in_place(path) || is_own_bytecode(path)
}

/// Returns whether a path is a directory of Python's bytecode, other than one of an installation. It records the path and the time of
/// a checkout.
pub(super) fn is_own_bytecode(path: &Path) -> bool {
    let is_installation = |directory: &Path| {
        let name = directory.file_name().unwrap_or_default().to_string_lossy();
        name.ends_with("-packages") || name.starts_with("python3.")
    };
    path.ends_with(BYTECODE_DIRECTORY) && !path.ancestors().any(is_installation)
}

pub fn is_cache(path: &Path) -> bool {
    path.join(CACHE_TAG).exists()
}
