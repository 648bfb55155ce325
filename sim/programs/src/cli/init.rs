//! `init`: writes an example of the tutorials.

use std::{
    fs::{
        File, {self},
    },
    io::Write as _,
    path::{Path, PathBuf},
};

use sim_image::text::{print, shell_word};

use super::arguments::Example;

/// The examples that need no package name this, because the `python3` of `PATH` is often a slow shim.
const SYSTEM_PYTHON: &str = "/usr/bin/python3";

/// The name and the text of each file of an example.
macro_rules! files {
    ($directory:literal: $($name:literal),+) => {
        &[$(($name, include_str!(concat!("../../examples/", $directory, $name)))),+]
    };
}

/// Returns the files of an example, with its test first.
fn files(example: Example) -> &'static [(&'static str, &'static str)] {
    match example {
        Example::Counter => files!("": "counter.toml", "counter.py"),
        Example::Bank => files!("bank/": "bank.toml", "bank.py", "schema.sql", "audit.py"),
        Example::Outbox => {
            files!("outbox/": "outbox.toml", "shop.py", "tasks.py", "mail.py", "audit.py")
        }
        Example::Tool => files!("tool/": "tool.toml", "todo.py", "audit.py"),
        Example::Redis => files!("": "redis-everysec.toml"),
        Example::Shell => files!("shell/": "shell.toml", "save.sh", "audit.sh"),
    }
}

/// Returns the paths of an example's files in a directory, with its test first.
pub(super) fn paths(directory: &Path, example: Example) -> Vec<PathBuf> {
    let relative = directory.strip_prefix(".").unwrap_or(directory);
    files(example).iter().map(|(name, _)| relative.join(name)).collect()
}

pub(super) fn run(directory: &Path, example: Example) -> Result<(), String> {
    write(directory, example)?;
    print(&format!("next: orrery-sim run {}", shell_word(&paths(directory, example)[0])))
}

/// Writes the files of an example, unless one exists, and prints their names.
pub(super) fn write(directory: &Path, example: Example) -> Result<(), String> {
    let paths = paths(directory, example);
    if let Some(path) = paths.iter().find(|path| path.symlink_metadata().is_ok()) {
        let path = path.display();
        return Err(format!("{path} exists, so nothing was written; name another directory"));
    }

    let python = if Path::new(SYSTEM_PYTHON).exists() { SYSTEM_PYTHON } else { "python3" };
    for (path, (_, text)) in paths.iter().zip(files(example)) {
        let text = text.replace(SYSTEM_PYTHON, python);
        fs::create_dir_all(directory)
            .and_then(|()| File::create_new(path)?.write_all(text.as_bytes()))
            .map_err(|error| format!("cannot write {}: {error}", path.display()))?;
    }

    let test = shell_word(&paths[0]);
    let rest = Vec::from_iter(paths[1..].iter().map(|path| shell_word(path))).join(", ");
    let written = match example {
        Example::Counter => format!("{test} and {rest}, a server with one bug"),
        Example::Bank | Example::Outbox | Example::Tool | Example::Shell => {
            format!("{test} and {rest}, an application with one bug")
        }
        Example::Redis => format!("{test}, which needs redis-server on the PATH"),
    };
    print(&format!("wrote {written}"))
}
