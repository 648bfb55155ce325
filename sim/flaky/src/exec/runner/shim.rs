//! The shims of version managers.
//!
//! A shim chooses a program by the user's variables and home directory, which a node lacks, and would do so again in each seed.

use std::{
    path::{Path, PathBuf},
    process::Command,
};

use harness::low_level::text::excerpt;
use sim_image::host::executable::locate;

use super::tool::run_tool;

/// Each keeps its shims in `NAME/shims` or `.NAME/shims`, and has the command `which`.
const MANAGERS: [&str; 6] = ["asdf", "goenv", "mise", "nodenv", "pyenv", "rbenv"];

/// Returns the program that a shim would run here, or `None` for any other program.
pub(crate) fn resolve_shim(program: &str) -> Result<Option<PathBuf>, String> {
    let Ok(shim) = locate(program.as_ref()) else { return Ok(None) };
    let (Some(manager), Some(name)) = (manager_of(&shim), shim.file_name()) else {
        return Ok(None);
    };

    let output = run_tool(Command::new(manager).arg("which").arg(name))?;
    if !output.status.success() {
        let cause = excerpt(&output.stderr);
        return Err(format!("{} is a shim that finds no program here: {cause}", shim.display()));
    }
    Ok(Some(String::from_utf8_lossy(&output.stdout).trim_end().into()))
}

/// Returns the executable of the manager to which a shim belongs.
fn manager_of(shim: &Path) -> Option<PathBuf> {
    let root = shim.parent().filter(|directory| directory.ends_with("shims"))?.parent()?;
    let name = root.file_name()?.to_str()?.trim_start_matches('.');
    if !MANAGERS.contains(&name) {
        return None;
    }

    let beside = root.join("bin").join(name);
    if beside.is_file() { Some(beside) } else { locate(name.as_ref()).ok() }
}
