//! The hook through which a build tool hands over its test programs.
//!
//! Cargo, nextest and Go can start each test program through a wrapper. That is `hook.sh`, which records the call and reports a
//! pass. So the tool chooses the programs, their arguments, their variables and their directories, as it always does.

use std::{
    env,
    fs::{self, File},
    io::{self, Write as _},
    path::{Path, PathBuf},
    process,
    time::SystemTime,
};

use tempfile::{NamedTempFile, TempDir};
use xxhash_rust::xxh3::xxh3_64;

use super::interface::TestProgram;
use crate::host::{
    aliases::KEPT_PROGRAMS,
    cache::{self, EntryKind},
};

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
    /// It runs the program, because the tool needs its list of tests.
    Run,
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
            fs::write(scratch.path().join(SCRIPT_NAME), include_str!("hook.sh"))?;
            Ok(Self { handle: File::open(scratch.path())?, scratch, mode })
        };
        create().map_err(|error| format!("cannot create a temporary directory: {error}"))
    }

    /// Returns the command of the hook. Tools split it at spaces, which the real path of the script may have.
    pub(super) fn hook(&self) -> String {
        let mode = match self.mode {
            Mode::Skip => "skip",
            Mode::Copy => "copy",
            Mode::Run => "run",
        };
        let descriptor = descriptor_of(&self.handle);
        format!("/bin/sh /proc/{}/fd/{descriptor}/{SCRIPT_NAME} {mode}", process::id())
    }

    /// Returns the programs in the order of their calls, each with only the variables that the tool has set.
    pub(super) fn programs(&self) -> Result<Vec<TestProgram>, String> {
        self.read_calls().map_err(|error| format!("cannot record the test programs: {error}"))
    }

    fn read_calls(&self) -> io::Result<Vec<TestProgram>> {
        let calls = match fs::read_to_string(self.scratch.path().join("calls")) {
            Err(error) if error.kind() == io::ErrorKind::NotFound => String::new(),
            calls => calls?,
        };

        // A program sees its own path, so that should be the same when a seed is repeated.
        let is_copied = self.mode == Mode::Copy;
        let cached = is_copied.then(|| cache::subdirectory(KEPT_PROGRAMS, KEPT_PROGRAM)).flatten();
        let kept = cached.as_deref().unwrap_or(self.scratch.path());

        let mut programs = Vec::new();
        for call in calls.lines().map(|name| self.scratch.path().join(name)) {
            let mut program = read_call(&call)?;
            if is_copied {
                program.executable = keep(&call.join("program"), &program.executable, kept)?;
            }
            fs::remove_dir_all(call)?;
            programs.push(program);
        }
        Ok(programs)
    }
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

    // Another search may be running an earlier copy, and needs that to keep its name.
    if fs::read(&path).is_ok_and(|kept| kept == bytes) {
        File::open(&path)?.set_modified(SystemTime::now())?;
        return Ok(path);
    }

    let mut copy =
        NamedTempFile::with_suffix_in(format!(".{}", KEPT_PROGRAM.extension), directory)?;
    copy.write_all(&bytes)?;
    copy.as_file().set_permissions(executable.metadata()?.permissions())?;
    copy.persist(&path)?;
    Ok(path)
}
