//! The hook through which a build tool hands over its test programs.
//!
//! Cargo, rustdoc, nextest and Go can start each test program through a wrapper. That is `hook.sh`, which records the call and reports a
//! pass. So the tool chooses the programs, their arguments, their variables and their directories, as it always does.

use std::{
    env,
    fs::{self, File},
    io,
    path::{Path, PathBuf},
    process,
};

use sim_image::host::{
    aliases::KEPT_PROGRAMS,
    cache::{self, EntryKind},
};
use tempfile::TempDir;
use xxhash_rust::xxh3::xxh3_64;

use super::{interface::TestProgram, tool::install};

/// The variables that set the runners of cargo's targets whose programs a node can run.
pub(super) const RUNNER_VARIABLES: [&str; 2] = [
    "CARGO_TARGET_X86_64_UNKNOWN_LINUX_GNU_RUNNER",
    "CARGO_TARGET_X86_64_UNKNOWN_LINUX_MUSL_RUNNER",
];
const SCRIPT_NAME: &str = "hook.sh";
/// The variables that describe the user's shell, even if the tool has changed them.
const DROPPED_VARIABLES: [&str; 5] = ["OLDPWD", "PATH", "PWD", "SHLVL", "_"];
/// The prefixes of those that describe an installation of Rust. The runner of a target is the hook, whose path has our process id.
const DROPPED_PREFIXES: [&str; 5] =
    ["CARGO_HOME", "CARGO_TARGET_X86_64_", "RUSTUP_", "RUST_RECURSION_COUNT", "SSL_CERT_"];
/// The prefixes of the variables that cargo sets for a test. We have the same values if a test of that package has started us.
const PACKAGE_VARIABLES: [&str; 3] = ["CARGO_BIN_EXE_", "CARGO_MANIFEST_", "CARGO_PKG_"];
const KEPT_PROGRAM: EntryKind = EntryKind { extension: "test", max_bytes: 1 << 30 };

/// The action of the hook, beside its record.
#[derive(Clone, Copy, PartialEq)]
pub(super) enum Mode {
    Skip,
    /// It keeps a copy of the program, which the tool will delete.
    Copy,
    /// It runs a program that the tool asks for its list of tests.
    List,
    /// It keeps a copy of a doc test, and fails with the name of that call. Any other program has no record.
    Doc,
}

/// One call of the hook.
pub(super) struct Call {
    pub(super) name: String,
    pub(super) program: TestProgram,
    /// The copy of its executable, if the mode keeps one. It lasts as long as the [`Recording`].
    pub(super) copy: PathBuf,
}

/// The records of one run of a tool.
pub(super) struct Recording {
    pub(super) scratch: TempDir,
    /// That directory, which the hook reaches through our descriptor.
    handle: File,
    mode: Mode,
}

impl Recording {
    pub(super) fn new(mode: Mode) -> Result<Self, String> {
        let create = || -> io::Result<Self> {
            let scratch = tempfile::tempdir()?;
            install(&scratch.path().join(SCRIPT_NAME), include_bytes!("hook.sh"))?;
            Ok(Self { handle: File::open(scratch.path())?, scratch, mode })
        };
        create().map_err(|error| format!("cannot create a temporary directory: {error}"))
    }

    /// Returns the command of the hook. Tools split it at spaces, which the real path of the script may have.
    pub(super) fn hook(&self) -> String {
        let mode = match self.mode {
            Mode::Skip => "skip",
            Mode::Copy => "copy",
            Mode::List => "list",
            Mode::Doc => "doc",
        };
        let descriptor = descriptor_of(&self.handle);
        format!("/bin/sh /proc/{}/fd/{descriptor}/{SCRIPT_NAME} {mode}", process::id())
    }

    /// Returns the programs of its [calls](Self::calls). Their copies move to the cache.
    pub(super) fn programs(&self) -> Result<Vec<TestProgram>, String> {
        // A program sees its own path, so that should be the same when a seed is repeated.
        let is_copied = self.mode == Mode::Copy;
        let cached = is_copied.then(|| cache::subdirectory(KEPT_PROGRAMS, KEPT_PROGRAM)).flatten();
        let kept = cached.as_deref().unwrap_or(self.scratch.path());

        let mut programs = Vec::new();
        for Call { name, mut program, copy } in self.calls()? {
            if is_copied {
                program.executable = keep(&copy, &program.executable, kept).map_err(failure)?;
            }
            fs::remove_dir_all(self.scratch.path().join(name)).map_err(failure)?;
            programs.push(program);
        }
        Ok(programs)
    }

    /// Returns the calls in their order, each with only the variables that the tool has set.
    pub(super) fn calls(&self) -> Result<Vec<Call>, String> {
        let names = match fs::read_to_string(self.scratch.path().join("calls")) {
            Err(error) if error.kind() == io::ErrorKind::NotFound => String::new(),
            names => names.map_err(failure)?,
        };

        let read = |name: &str| {
            let directory = self.scratch.path().join(name);
            let program = read_call(&directory).map_err(failure)?;
            Ok(Call { name: name.into(), program, copy: directory.join("program") })
        };
        names.lines().map(read).collect()
    }
}

fn failure(error: io::Error) -> String {
    format!("cannot record the test programs: {error}")
}

#[cfg(unix)]
fn descriptor_of(file: &File) -> i32 {
    std::os::fd::AsRawFd::as_raw_fd(file)
}

#[cfg(not(unix))]
fn descriptor_of(_: &File) -> i32 {
    unreachable!("a suite is prepared only on Linux")
}

fn read_call(call: &Path) -> io::Result<TestProgram> {
    let directory = fs::read_to_string(call.join("directory"))?;
    let directory = PathBuf::from(directory.strip_suffix('\n').unwrap_or(&directory));

    let words = fs::read(call.join("words"))?;
    let words = String::from_utf8_lossy(&words);
    let mut words = words.split_terminator('\0').map(String::from);
    let executable = std::path::absolute(directory.join(words.next().unwrap_or_default()))?;

    let variables = fs::read(call.join("variables"))?
        .split(|byte| *byte == 0)
        .filter_map(|entry| str::from_utf8(entry).ok()?.split_once('='))
        .filter(|(name, value)| is_set_by_tool(name, value))
        .map(|(name, value)| (name.into(), value.into()))
        .collect();
    Ok(TestProgram { executable, arguments: words.collect(), variables, directory })
}

fn is_set_by_tool(name: &str, value: &str) -> bool {
    let is_inherited = env::var_os(name).is_some_and(|own| own == value);
    let has_prefix = |prefixes: &[&str]| prefixes.iter().any(|prefix| name.starts_with(prefix));
    let is_dropped = DROPPED_VARIABLES.contains(&name) || has_prefix(&DROPPED_PREFIXES);
    !is_dropped && (has_prefix(&PACKAGE_VARIABLES) || !is_inherited)
}

/// Copies an executable to a path that depends only on its original name and its content.
fn keep(executable: &Path, original: &Path, directory: &Path) -> io::Result<PathBuf> {
    let bytes = fs::read(executable)?;
    let stem = original.file_stem().unwrap_or_default().to_string_lossy();
    let name = format!("{stem}-{:016x}.{}", xxh3_64(&bytes), KEPT_PROGRAM.extension);
    let path = directory.join(name);
    install(&path, &bytes)?;
    Ok(path)
}
