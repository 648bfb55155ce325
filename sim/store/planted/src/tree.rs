//! A modified copy of the workspace, and the cargo commands that build it.

use std::{
    fs,
    hash::{DefaultHasher, Hash as _, Hasher as _},
    path::{Path, PathBuf},
    process::{Command, Output, Stdio},
};

use anyhow::{Context as _, Result, ensure};

pub use crate::diff::COPIED;

/// The environment variable with the number of the enabled bug.
pub const VARIABLE: &str = "PLANTED";

/// Builds dominate the run time. These settings cut them to a third, and make the binaries a quarter slower. Loom tests
/// run for minutes, so they keep the normal profile.
const FAST_BUILD: [&str; 3] =
    ["profile.release.opt-level=1", "profile.release.debug=0", "profile.release.lto='off'"];

/// The directory of the patches, which are not part of the build.
pub const PATCHES: &str = "sim/store/bugs";
/// Copied paths that affect no build, and are excluded from the digest.
const NOT_BUILT: [&str; 2] = [PATCHES, "sim/mutants/survivors.txt"];

/// Compiler flags for the simulation and the models.
pub const MADSIM: &str = "target.'cfg(all())'.rustflags=['--cfg','madsim','--cap-lints','allow']";
/// Compiler flags for the loom tests.
pub const LOOM: &str = "target.'cfg(all())'.rustflags=['--cfg','loom','--cap-lints','allow']";
const CODEGEN_UNITS: [&str; 3] = [
    "profile.release.package.kv.codegen-units=64",
    "profile.release.package.harness.codegen-units=64",
    "profile.release.package.sim.codegen-units=64",
];

/// Returns the root of the workspace, which has this package under `sim`.
///
/// # Errors
///
/// The package was moved.
pub fn root() -> Result<PathBuf> {
    let package = Path::new(env!("CARGO_MANIFEST_DIR"));
    let root = package.ancestors().nth(3).context("the package is not in a workspace")?;
    ensure!(root.join("sim/store/bugs").is_dir(), "{} has no sim/store/bugs", root.display());
    Ok(root.to_path_buf())
}

/// Syncs `tree` with the workspace, overriding the files in `changed`, given as (relative path, contents).
///
/// # Errors
///
/// A file cannot be read or written.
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

/// A source tree and its enabled bug.
#[derive(Clone, Copy, Debug)]
pub struct Planted<'a> {
    /// The root of the tree.
    pub tree: &'a Path,
    /// The bug's number in the shared tree. 0 if no bug is enabled.
    pub number: u32,
}

impl Planted<'_> {
    /// Returns a command that runs a binary built in the tree, with the bug enabled.
    pub fn program(self, program: &Path) -> Command {
        self.with_bug(Command::new(program))
    }

    /// Returns a cargo command for the tree with the bug enabled, and the directory of its binaries.
    pub fn cargo(self, subcommand: &str, flags: &str, dir: &str) -> (Command, PathBuf) {
        let (command, built) = cargo(self.tree, subcommand, flags, dir);
        (self.with_bug(command), built)
    }

    fn with_bug(self, mut command: Command) -> Command {
        command.env(VARIABLE, self.number.to_string());
        command
    }
}

/// Returns a cargo command for the tree, and the directory of its binaries, which is separate from the developer's own.
pub fn cargo(tree: &Path, subcommand: &str, flags: &str, dir: &str) -> (Command, PathBuf) {
    let target = tree.join("..").join(dir);
    let mut command = cargo_into(tree, subcommand, flags, &target);
    if flags == MADSIM {
        command.args(FAST_BUILD.iter().flat_map(|setting| ["--config", setting]));
    }
    (command, target.join("release"))
}

/// The settings and the build directory of a developer's command.
pub(crate) struct Build {
    args: &'static [&'static str],
    dir: &'static str,
}

impl Build {
    /// As for `cargo sim`.
    pub(crate) const SIMULATION: Self = Self {
        args: &["--profile=bench", "--config=target.'cfg(all())'.rustflags=['--cfg','madsim']"],
        dir: "target/sim",
    };
    /// As for the lints of the simulation in `cargo verify`.
    const LINTS: Self = Self {
        args: &["--config=target.'cfg(all())'.rustflags=['--cfg','madsim']"],
        dir: "target/sim",
    };
    /// As for `cargo loom`.
    pub(crate) const LOOM: Self = Self {
        args: &["--profile=loom", "--config=target.'cfg(all())'.rustflags=['--cfg','loom']"],
        dir: "target/loom",
    };
    /// As for `cargo test`. A few tests do not repay any optimization.
    pub(crate) const UNIT: Self =
        Self { args: &["--config=profile.dev.incremental=true"], dir: "target" };

    /// Returns a cargo command for a tree. It reuses the dependencies that the developer's command has built, and
    /// replaces none of that command's artifacts.
    pub(crate) fn cargo(&self, root: &Path, tree: &Path, subcommand: &str) -> Command {
        let mut command = cargo_in(tree);
        command.arg(subcommand).args(self.args).arg("--target-dir").arg(tree.with_file_name("out"));
        command.env("CARGO_BUILD_BUILD_DIR", root.join(self.dir));
        // Cargo keeps the members' artifacts apart for each wrapper. This one only runs the compiler.
        command.env("RUSTC_WORKSPACE_WRAPPER", "env");
        command
    }
}

/// Checks that the store and the simulation compile in a tree, without generating code.
///
/// # Errors
///
/// They do not compile.
pub fn check(root: &Path, tree: &Path) -> Result<()> {
    let mut command = Build::LINTS.cargo(root, tree, "check");
    let checked = command.args(["--quiet", "-p", "sim", "--bin", "sim"]).output();
    succeeds(checked.context("cannot run cargo")?).map(drop)
}

fn cargo_in(tree: &Path) -> Command {
    let mut command = crate::cargo::cargo();
    command.current_dir(tree).stdin(Stdio::null());
    // These would override our flags.
    command.env_remove("RUSTFLAGS").env_remove("CARGO_ENCODED_RUSTFLAGS");
    command
}

fn cargo_into(tree: &Path, subcommand: &str, flags: &str, target: &Path) -> Command {
    let mut command = cargo_in(tree);
    // Backtraces of the expected failures would take most of the time.
    command.env("RUST_BACKTRACE", "0");
    // A patch changes a few lines, so incremental builds with many small codegen units rebuild the least.
    command.env("CARGO_INCREMENTAL", "1");
    command.args([subcommand, "--release", "--config", flags]);
    command.args(CODEGEN_UNITS.iter().flat_map(|units| ["--config", units]));
    command.arg("--target-dir").arg(target);
    command
}

/// Passes through the output of a successful build.
///
/// # Errors
///
/// The build failed.
pub fn succeeds(built: Output) -> Result<Output> {
    let stderr = String::from_utf8_lossy(&built.stderr);
    ensure!(built.status.success(), "build failed:\n{stderr}");
    Ok(built)
}

/// Hashes all sources that are built, including those of this package and of the engines.
///
/// # Errors
///
/// The tree cannot be read.
pub fn digest(root: &Path) -> Result<u64> {
    let mut hasher = DefaultHasher::new();
    let mut pending: Vec<PathBuf> = COPIED.iter().map(|name| root.join(name)).collect();
    while let Some(path) = pending.pop() {
        let name = path.strip_prefix(root)?;
        if NOT_BUILT.iter().any(|other| name == Path::new(other)) || !path.exists() {
            continue;
        }
        if path.is_dir() {
            let entries = fs::read_dir(&path).with_context(|| path.display().to_string())?;
            let mut inside =
                entries.map(|entry| Ok(entry?.path())).collect::<Result<Vec<PathBuf>>>()?;
            inside.sort();
            pending.extend(inside);
        } else {
            name.hash(&mut hasher);
            fs::read(&path).with_context(|| path.display().to_string())?.hash(&mut hasher);
        }
    }
    Ok(hasher.finish())
}
