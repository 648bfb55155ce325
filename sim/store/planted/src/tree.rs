//! A modified copy of the workspace, and the cargo commands that build it.

use std::{
    fs,
    path::{Path, PathBuf},
    process::{Command, Stdio},
};

use anyhow::{Context as _, Result, ensure};

use crate::diff::COPIED;

/// The environment variable with the number of the enabled bug.
pub const VARIABLE: &str = "PLANTED";

/// The directory of the patches, which are not part of the build.
pub const PATCHES: &str = "sim/store/bugs";

/// Returns the root of the workspace, which has this package under `sim`.
pub fn root() -> Result<PathBuf> {
    let package = Path::new(env!("CARGO_MANIFEST_DIR"));
    let root = package.ancestors().nth(3).context("the package is not in a workspace")?;
    ensure!(root.join("sim/store/bugs").is_dir(), "{} has no sim/store/bugs", root.display());
    Ok(root.to_path_buf())
}

/// Syncs `tree` with the workspace, overriding the files in `changed`, given as (relative path, contents).
pub fn lay(root: &Path, tree: &Path, changed: &[(String, String)]) -> Result<()> {
    for name in COPIED {
        remove_gone(root, tree, Path::new(name), changed)?;
        copy(root, tree, Path::new(name), changed)?;
    }
    for (name, text) in changed {
        write_if_new(&tree.join(name), text.as_bytes())?;
    }
    Ok(())
}

/// Removes from the tree what the workspace no longer has.
fn remove_gone(root: &Path, tree: &Path, name: &Path, changed: &[(String, String)]) -> Result<()> {
    let from = root.join(name);
    let to = tree.join(name);
    if to.is_dir() && from.is_dir() {
        for entry in fs::read_dir(&to).with_context(|| to.display().to_string())? {
            remove_gone(root, tree, &name.join(entry?.file_name()), changed)?;
        }
        return Ok(());
    }
    if changed.iter().any(|(changed, _)| Path::new(changed) == name) {
        return Ok(());
    }
    let gone = to.exists() && (!from.exists() || from.is_dir() != to.is_dir());
    match (gone, to.is_dir()) {
        (false, _) => Ok(()),
        (true, true) => fs::remove_dir_all(&to).with_context(|| to.display().to_string()),
        (true, false) => fs::remove_file(&to).with_context(|| to.display().to_string()),
    }
}

/// Copies only the files that differ, so that cargo rebuilds only what a patch changes.
fn copy(root: &Path, tree: &Path, name: &Path, changed: &[(String, String)]) -> Result<()> {
    let from = root.join(name);
    if from.is_dir() {
        for entry in fs::read_dir(&from).with_context(|| from.display().to_string())? {
            copy(root, tree, &name.join(entry?.file_name()), changed)?;
        }
        return Ok(());
    }
    if changed.iter().any(|(changed, _)| Path::new(changed) == name) || !from.exists() {
        return Ok(());
    }
    let bytes = fs::read(&from).with_context(|| from.display().to_string())?;
    write_if_new(&tree.join(name), &bytes)
}

fn write_if_new(path: &Path, bytes: &[u8]) -> Result<()> {
    if fs::read(path).is_ok_and(|held| held == bytes) {
        return Ok(());
    }
    if let Some(dir) = path.parent() {
        fs::create_dir_all(dir).with_context(|| dir.display().to_string())?;
    }
    fs::write(path, bytes).with_context(|| path.display().to_string())
}

/// The settings and the build directory of a developer's command.
pub struct Build {
    args: &'static [&'static str],
    dir: &'static str,
}

impl Build {
    /// As for `cargo sim`.
    pub const SIMULATION: Self = Self {
        args: &["--profile=bench", "--config=target.'cfg(all())'.rustflags=['--cfg','madsim']"],
        dir: "target/sim",
    };
    /// As for the lints of the simulation in `cargo verify`.
    const LINTS: Self = Self {
        args: &["--config=target.'cfg(all())'.rustflags=['--cfg','madsim']"],
        dir: "target/sim",
    };
    /// As for `cargo loom`.
    pub const LOOM: Self = Self {
        args: &["--profile=loom", "--config=target.'cfg(all())'.rustflags=['--cfg','loom']"],
        dir: "target/loom",
    };
    /// As for `cargo test`. A few tests do not repay any optimization.
    pub const UNIT: Self = Self { args: &["--config=profile.dev.incremental=true"], dir: "target" };

    /// Returns a cargo command for a tree. It reuses the dependencies that the developer's command has built, and
    /// replaces none of that command's artifacts.
    pub fn cargo(&self, root: &Path, tree: &Path, subcommand: &str) -> Command {
        let mut command = crate::cargo::cargo();
        command.current_dir(tree).stdin(Stdio::null());
        // These would override our flags.
        command.env_remove("RUSTFLAGS").env_remove("CARGO_ENCODED_RUSTFLAGS");

        command.arg(subcommand).args(self.args).arg("--target-dir").arg(tree.with_file_name("out"));
        command.env("CARGO_BUILD_BUILD_DIR", root.join(self.dir));
        // Cargo keeps the members' artifacts apart for each wrapper. This one only runs the compiler.
        command.env("RUSTC_WORKSPACE_WRAPPER", "env");
        command
    }
}

/// Checks that the store and the simulation compile in a tree, without generating code.
pub fn check(root: &Path, tree: &Path) -> Result<()> {
    let mut command = Build::LINTS.cargo(root, tree, "check");
    let checked = command.args(["--quiet", "-p", "sim", "--bin", "sim"]).output();
    let output = checked.context("cannot run cargo")?;
    ensure!(output.status.success(), "build failed:\n{}", String::from_utf8_lossy(&output.stderr));
    Ok(())
}
