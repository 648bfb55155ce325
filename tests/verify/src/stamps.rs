//! Stamps, which record that a step passed.
//!
//! A stamp is a file in `target/verify` with a hash of the step's commands, its inputs and the environment. While that hash
//! is the same, the step need not run.

use std::{
    collections::BTreeMap,
    env,
    ffi::{OsStr, OsString},
    fs::{self, File},
    hash::Hash as _,
    io::{self, BufRead as _, BufReader},
    os::unix::{ffi::OsStrExt as _, fs::MetadataExt as _},
    path::{Path, PathBuf},
    process::Command,
    time::SystemTime,
};

use anyhow::{Context as _, Result, bail, ensure};
use xxhash_rust::xxh3::Xxh3;

use crate::{
    inputs::{Graph, Inputs},
    step::Step,
    workspace::ROOT,
};

const DIRECTORY: &str = "target/verify";
/// The names of the files that are inputs of every step, wherever they are.
const MANIFESTS: [&str; 2] = ["Cargo.toml", "Cargo.lock"];
/// The beginnings of the variables that change what is built or tested.
const SETTINGS: &[&str] = &[
    "CARGO_BUILD_RUST",
    "CARGO_BUILD_TARGET",
    "CARGO_PROFILE_",
    "CARGO_TARGET_",
    "CC",
    "CHROMIUM",
    "HARNESS_",
    "LOOM_",
    "MADSIM_",
    "ORRERY_",
    "PROPTEST_",
    "RAFT_BUG",
    "RUSTC_",
    "RUST_MIN_STACK",
    "SEQUENCES",
    "SHRINK_SECONDS",
    "STRESS_SECONDS",
    "WITHOUT_RUST_CLIENTS",
];
/// The beginnings of the variables under which a test rewrites what it should check, or runs a program from elsewhere.
const UNTRACKED_SETTINGS: [&str; 4] = ["RENEW_", "INSTA_", "ORRERY_BIN", "ORRERY_SIM_BIN"];

/// The files of the working tree, each with the time of its last change.
type Listing = BTreeMap<OsString, SystemTime>;

/// The working tree and the environment at the start of a run.
pub struct Stamps {
    listing: Listing,
    /// The paths whose readers are known.
    known: Inputs,
    /// The files that are inputs of some steps, each with its hash.
    files: Vec<(PathBuf, u128)>,
    /// The hash of the environment, and of the files that are inputs of every step.
    common: u128,
}

impl Stamps {
    /// Reads the working tree. The error is the reason why no pass can be remembered.
    pub fn new(graph: &Graph) -> Result<Self> {
        if let Some(name) = graph.foreign_dependency() {
            bail!("the path dependency {name} is outside the workspaces");
        }

        let known = graph.known();
        let mut common = Xxh3::new();
        hash_environment()?.hash(&mut common);

        let listing = list_files()?;
        let mut files = Vec::new();
        for path in listing.keys().map(Path::new) {
            let hash = hash_file(path).with_context(|| format!("cannot read {path:?}"))?;
            if is_common_input(path, &known) {
                hash.hash(&mut common);
            } else {
                files.push((path.into(), hash));
            }
        }
        Ok(Self { listing, known, files, common: common.digest128() })
    }

    /// Returns whether the step has passed with its present inputs.
    pub fn has_passed(&self, step: &Step) -> bool {
        fs::read(path(&step.name)).is_ok_and(|stamp| stamp == self.hash(step).as_bytes())
    }

    /// Stamps a step that has passed, unless an input has changed meanwhile: the step may have seen either version.
    pub fn record_pass(&self, step: &Step) -> Result<()> {
        if step.is_repeatable && !self.has_changed(&step.inputs)? {
            fs::create_dir_all(ROOT.join(DIRECTORY))?;
            fs::write(path(&step.name), self.hash(step))?;
        }
        Ok(())
    }

    fn has_changed(&self, inputs: &Inputs) -> Result<bool> {
        let listing = list_files()?;
        let paths = listing.keys().chain(self.listing.keys());
        let changed = paths.filter(|path| listing.get(*path) != self.listing.get(*path));
        Ok(changed.map(Path::new).any(|it| inputs.contains(it) || is_common_input(it, &self.known)))
    }

    fn hash(&self, step: &Step) -> String {
        let mut hasher = Xxh3::new();
        self.common.hash(&mut hasher);
        step.script().hash(&mut hasher);
        for (_, file) in self.files.iter().filter(|(path, _)| step.inputs.contains(path)) {
            file.hash(&mut hasher);
        }
        format!("{:032x}\n", hasher.digest128())
    }
}

fn is_common_input(path: &Path, known: &Inputs) -> bool {
    !known.contains(path) || MANIFESTS.iter().any(|name| path.ends_with(name))
}

/// Removes the stamp of a step, if it has one.
pub fn revoke(step: &Step) {
    let _ = fs::remove_file(path(&step.name));
}

fn path(step: &str) -> PathBuf {
    ROOT.join(DIRECTORY).join(step)
}

fn hash_environment() -> Result<u128> {
    let mut hasher = Xxh3::new();
    for (name, value) in BTreeMap::from_iter(env::vars_os()) {
        let name = name.to_string_lossy();
        let is_among = |prefixes: &[&str]| prefixes.iter().any(|prefix| name.starts_with(prefix));
        ensure!(!is_among(&UNTRACKED_SETTINGS), "{name} is set");
        if is_among(SETTINGS) {
            name.hash(&mut hasher);
            value.hash(&mut hasher);
        }
    }

    let mut rustc = Command::new(env::var_os("RUSTC").unwrap_or_else(|| "rustc".into()));
    let version = rustc.arg("-vV").current_dir(&*ROOT).output().context("cannot run rustc")?;
    version.stdout.hash(&mut hasher);
    Ok(hasher.digest128())
}

/// Lists the files that exist and that git does not ignore.
fn list_files() -> Result<Listing> {
    let mut git = Command::new("git");
    git.args(["ls-files", "-z", "--cached", "--others", "--exclude-standard"]);
    let output = git.current_dir(&*ROOT).output().context("cannot run git")?;

    let mut listing = Listing::new();
    for name in output.stdout.split(|byte| *byte == 0).filter(|name| !name.is_empty()) {
        let path = Path::new(OsStr::from_bytes(name));
        if let Ok(metadata) = ROOT.join(path).symlink_metadata() {
            ensure!(metadata.is_file(), "{path:?} is not a regular file");
            listing.insert(path.into(), metadata.modified()?);
        }
    }

    // A copy inside an ignored directory of another repository has an empty listing.
    ensure!(listing.contains_key(OsStr::new("Cargo.toml")), "this is not a git checkout");
    Ok(listing)
}

/// Hashes the name, the mode and the content of a file.
fn hash_file(path: &Path) -> io::Result<u128> {
    let file = File::open(ROOT.join(path))?;
    let mut hasher = Xxh3::new();
    path.as_os_str().hash(&mut hasher);
    let metadata = file.metadata()?;
    metadata.mode().hash(&mut hasher);

    // Cargo overlooks a file that arrives with an old time, as after `cp -p`. The `touch` that corrects the build must also
    // invalidate what passed with the stale one.
    if metadata.mtime() < metadata.ctime() {
        metadata.mtime().hash(&mut hasher);
    }

    let mut reader = BufReader::new(file);
    while let bytes @ [_, ..] = reader.fill_buf()? {
        hasher.update(bytes);
        let length = bytes.len();
        reader.consume(length);
    }
    Ok(hasher.digest128())
}
