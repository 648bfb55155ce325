//! A copy of the workspace, in which something is changed, and its builds.

use std::{
    fs,
    hash::{DefaultHasher, Hash as _, Hasher as _},
    path::{Path, PathBuf},
    process::{Command, Output, Stdio},
};

use anyhow::{Context as _, Result, ensure};

/// The variable that has the number of the bug that is on.
pub const VARIABLE: &str = "PLANTED";

/// Most of the time goes into builds: these take a third of it, and what they build runs a quarter longer. Interleavings
/// run for minutes, and are built as ever.
const SOONER: [&str; 3] =
    ["profile.release.opt-level=1", "profile.release.debug=0", "profile.release.lto='off'"];

/// What of the tree is built.
pub const COPIED: [&str; 8] =
    ["Cargo.toml", "Cargo.lock", "rustfmt.toml", ".cargo", "kv", "sim", "model", "tests"];

/// Patches change the tree, and are not part of it.
pub const PATCHES: &str = "sim/bugs";
/// What is in the tree, and in nothing that is built.
const NOT_BUILT: [&str; 2] = [PATCHES, "sim/mutants/survivors.txt"];

/// Flags of the simulation and of the models.
pub const MADSIM: &str = "target.'cfg(all())'.rustflags=['--cfg','madsim','--cap-lints','allow']";
/// Flags of the checks of interleavings.
pub const LOOM: &str = "target.'cfg(all())'.rustflags=['--cfg','loom','--cap-lints','allow']";
const UNITS: [&str; 3] = [
    "profile.release.package.kv.codegen-units=64",
    "profile.release.package.harness.codegen-units=64",
    "profile.release.package.sim.codegen-units=64",
];

/// The workspace: this package is in its folder `sim`.
///
/// # Errors
///
/// The package was moved.
pub fn root() -> Result<PathBuf> {
    let package = Path::new(env!("CARGO_MANIFEST_DIR"));
    let root = package.ancestors().nth(2).context("the package is in a workspace")?;
    ensure!(root.join("sim/bugs").is_dir(), "{} has no sim/bugs", root.display());
    Ok(root.to_path_buf())
}

/// Makes the tree that of the workspace, with these files as they are here: by their names within it.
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
    let (from, to) = (root.join(name), tree.join(name));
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

/// Copies what differs, so that only what a patch changes is built anew.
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
    if let Some(folder) = path.parent() {
        fs::create_dir_all(folder).with_context(|| folder.display().to_string())?;
    }
    fs::write(path, bytes).with_context(|| path.display().to_string())
}

/// A tree, and which of its bugs is on. 0: none, or the only one that it has.
#[derive(Clone, Copy, Debug)]
pub struct Planted<'a> {
    /// The tree.
    pub tree: &'a Path,
    /// The bug's number.
    pub number: u32,
}

impl Planted<'_> {
    /// A program that was built in the tree, with the bug on.
    pub fn program(self, program: &Path) -> Command {
        self.on(Command::new(program))
    }

    /// A cargo that builds in the tree and runs what it built, with the bug on; and where its programs are.
    pub fn cargo(self, what: &str, flags: &str, folder: &str) -> (Command, PathBuf) {
        let (command, built) = cargo(self.tree, what, flags, folder);
        (self.on(command), built)
    }

    fn on(self, mut command: Command) -> Command {
        command.env(VARIABLE, self.number.to_string());
        command
    }
}

/// A cargo that builds in the tree, apart from the reader's own builds, and where its programs are.
pub fn cargo(tree: &Path, what: &str, flags: &str, folder: &str) -> (Command, PathBuf) {
    let target = tree.join("..").join(folder);
    let mut command = cargo_into(tree, what, flags, &target);
    if flags == MADSIM {
        command.args(SOONER.iter().flat_map(|setting| ["--config", setting]));
    }
    (command, target.join("release"))
}

/// Checks that the store and the simulation of a tree compile. Their dependencies are those of `cargo sim`, which need not be
/// checked again; the tree's own packages have other settings, and so other files.
///
/// # Errors
///
/// They do not.
pub fn check(root: &Path, tree: &Path) -> Result<()> {
    let flags = "target.'cfg(all())'.rustflags=['--cfg','madsim']";
    let mut command = cargo_into(tree, "check", flags, &root.join("target/sim"));
    let checked = command.args(["--quiet", "-p", "sim", "--lib"]).output();
    succeeds(checked.context("cargo cannot be run")?).map(drop)
}

fn cargo_into(tree: &Path, what: &str, flags: &str, target: &Path) -> Command {
    let cargo = std::env::var_os("CARGO").unwrap_or_else(|| "cargo".into());
    let mut command = Command::new(cargo);
    command.current_dir(tree).env_remove("RUSTFLAGS").stdin(Stdio::null());
    // Backtraces of what must fail would take most of the time.
    command.env("RUST_BACKTRACE", "0");
    // A patch changes a few lines: only what they touch is built anew, which takes many small units.
    command.env("CARGO_INCREMENTAL", "1");
    command.args([what, "--release", "--config", flags]);
    command.args(UNITS.iter().flat_map(|units| ["--config", units]));
    command.arg("--target-dir").arg(target);
    command
}

/// What a build said, if it was one.
///
/// # Errors
///
/// It does not build.
pub fn succeeds(built: Output) -> Result<Output> {
    let said = String::from_utf8_lossy(&built.stderr);
    ensure!(built.status.success(), "it does not build:\n{said}");
    Ok(built)
}

/// A number that differs with all that is built, and with who plants and looks.
///
/// # Errors
///
/// The tree cannot be read.
pub fn digest(root: &Path) -> Result<u64> {
    let mut hasher = DefaultHasher::new();
    let mut left: Vec<PathBuf> = COPIED.iter().map(|name| root.join(name)).collect();
    while let Some(path) = left.pop() {
        let name = path.strip_prefix(root)?;
        if NOT_BUILT.iter().any(|other| name == Path::new(other)) || !path.exists() {
            continue;
        }
        if path.is_dir() {
            let entries = fs::read_dir(&path).with_context(|| path.display().to_string())?;
            let mut inside =
                entries.map(|entry| Ok(entry?.path())).collect::<Result<Vec<PathBuf>>>()?;
            inside.sort();
            left.extend(inside);
        } else {
            name.hash(&mut hasher);
            fs::read(&path).with_context(|| path.display().to_string())?.hash(&mut hasher);
        }
    }
    Ok(hasher.finish())
}
