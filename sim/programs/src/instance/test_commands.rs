//! The test commands in a directory of the host or of an image.

use std::{fs, path::Path};

use harness::{
    guest::{TaskKind, TestStage},
    low_level::sort,
};
use sim_image::{container::Container, host::directory_copy::mode_of};

use super::task::Definition;

/// The prefixes of the files in a directory of test commands.
const STAGES: [(&str, TestStage); 7] = [
    ("first_", TestStage::First),
    ("parallel_driver_", TestStage::ParallelDriver),
    ("serial_driver_", TestStage::SerialDriver),
    ("singleton_driver_", TestStage::SingletonDriver),
    ("anytime_", TestStage::Anytime),
    ("eventually_", TestStage::Eventually),
    ("finally_", TestStage::Finally),
];

struct Entry {
    /// Its absolute path.
    path: String,
    is_executable: bool,
    /// The names in it, if it is a directory.
    names: Vec<String>,
}

fn stage_of(name: &str) -> Option<TestStage> {
    STAGES.iter().find(|(prefix, _)| name.starts_with(prefix)).map(|(_, stage)| *stage)
}

pub(crate) fn is_test_command(name: &str) -> bool {
    stage_of(name).is_some()
}

/// Lists the test commands of a directory of the host, by name.
pub(crate) fn on_host(directory: &Path) -> Result<Vec<Definition>, String> {
    let unreadable =
        |error| format!("cannot read the test commands in {}: {error}", directory.display());

    let mut entries = Vec::new();
    for entry in fs::read_dir(directory).map_err(unreadable)? {
        let path = std::path::absolute(entry.map_err(unreadable)?.path()).map_err(unreadable)?;
        let children = fs::read_dir(&path).into_iter().flatten().flatten();
        entries.push(Entry {
            is_executable: path
                .metadata()
                .is_ok_and(|it| it.is_file() && mode_of(&it) & 0o111 != 0),
            names: children.map(|child| child.file_name().to_string_lossy().into()).collect(),
            path: path.to_string_lossy().into(),
        });
    }
    select(directory, entries)
}

/// Like [`on_host`], for a directory of a container.
pub(crate) fn in_image(container: &Container, directory: &Path) -> Result<Vec<Definition>, String> {
    let absolute = Path::new(&container.directory).join(directory);
    let entries = container.list(&absolute.to_string_lossy()).into_iter().map(|entry| {
        let path = absolute.join(entry.name).to_string_lossy().into_owned();
        let names = container.list(&path).into_iter().map(|child| child.name).collect();
        Entry { path, is_executable: entry.is_executable, names }
    });
    select(directory, entries.collect())
}

fn select(directory: &Path, entries: Vec<Entry>) -> Result<Vec<Definition>, String> {
    let prefixes = STAGES.map(|(prefix, _)| prefix).join("`, `");

    let mut commands = Vec::new();
    for Entry { path, is_executable, names } in entries {
        let name = path.rsplit('/').next().unwrap_or_default();
        if name.ends_with('~') || name.starts_with("helper_") || name == "__pycache__" {
            continue;
        }
        if names.iter().any(|name| is_test_command(name)) {
            return Err(format!(
                "{path:?} has test commands too; name the directory of one template"
            ));
        }

        // A misspelled prefix must not leave a test out silently.
        if let Some(stage) = stage_of(name) {
            commands.push(Definition::command(name.into(), TaskKind::Test(stage), [&path]));
        } else if is_executable {
            return Err(format!(
                "the name of the executable {path:?} must start with `helper_`, `{prefixes}`"
            ));
        }
    }

    if commands.is_empty() {
        return Err(format!(
            "{} has no file whose name starts with `{prefixes}`",
            directory.display()
        ));
    }
    sort::by(&mut commands, |one, other| one.name.cmp(&other.name));
    Ok(commands)
}
