//! The hook through which a build tool hands over its test programs.
//!
//! Cargo and Go can start each test program through a wrapper. That is `orrery-sim` itself, which only records the call and
//! reports a pass. So the tool chooses the programs, their arguments, their variables and their directories, as it always does.

use std::{
    env,
    fs::{self, File},
    io::{self, Write as _},
    path::{Path, PathBuf},
    process::{self, Command, ExitCode, Output},
    time::SystemTime,
};

use tempfile::{NamedTempFile, TempDir};
use xxhash_rust::xxh3::xxh3_64;

use super::{interface::TestProgram, tool::run_tool};
use crate::host::{
    aliases::KEPT_PROGRAMS,
    cache::{self, EntryKind},
};

/// The first argument of the hook. It is no command for users.
const HOOK_ARGUMENT: &str = "record-test-program";
/// The variables that name the file of the records, and the directory for programs that the tool will delete.
const RECORDS_VARIABLE: &str = "ORRERY_SIM_RECORDS";
const KEPT_VARIABLE: &str = "ORRERY_SIM_KEPT_PROGRAMS";
/// The variables that describe the user's shell or the hook, even if the tool has changed them.
const DROPPED_VARIABLES: [&str; 7] =
    ["OLDPWD", "PATH", "PWD", "SHLVL", "_", RECORDS_VARIABLE, KEPT_VARIABLE];
/// The prefixes of those that describe an installation of Rust. The runner of a target is the hook, whose path has our process id.
const DROPPED_PREFIXES: [&str; 5] =
    ["CARGO_HOME", "CARGO_TARGET_X86_64_", "RUSTUP_", "RUST_RECURSION_COUNT", "SSL_CERT_"];
/// The prefixes of the variables that cargo sets for a test. We have the same values if a test of that package has started us.
const PACKAGE_VARIABLES: [&str; 3] = ["CARGO_BIN_EXE_", "CARGO_MANIFEST_", "CARGO_PKG_"];
const KEPT_PROGRAM: EntryKind = EntryKind { extension: "test", max_bytes: 1 << 30 };

/// The records of one run of a tool.
pub(super) struct Recording {
    pub(super) scratch: TempDir,
}

impl Recording {
    pub(super) fn new() -> Result<Self, String> {
        let scratch = tempfile::tempdir()
            .map_err(|error| format!("cannot create a temporary directory: {error}"))?;
        Ok(Self { scratch })
    }

    /// Returns the command of the hook. Tools split it at spaces, which the real path of our executable may have.
    pub(super) fn hook() -> String {
        format!("/proc/{}/exe {HOOK_ARGUMENT}", process::id())
    }

    /// Makes the hook keep a copy of each program.
    pub(super) fn keep_programs(&self, tool: &mut Command) {
        // A program sees its own path, so that should be the same when a seed is repeated.
        let cached = cache::subdirectory(KEPT_PROGRAMS, KEPT_PROGRAM);
        tool.env(KEPT_VARIABLE, cached.as_deref().unwrap_or(self.scratch.path()));
    }

    /// Runs a tool that has the hook, and returns its outputs, unless they are passed on.
    pub(super) fn run(&self, tool: &mut Command) -> Result<Output, String> {
        run_tool(tool.env(RECORDS_VARIABLE, self.path()))
    }

    /// Returns the programs in the order of their calls, each with only the variables that the tool has set.
    pub(super) fn programs(&self) -> Result<Vec<TestProgram>, String> {
        let unreadable = |cause: String| format!("cannot read the list of test programs: {cause}");
        let text = match fs::read_to_string(self.path()) {
            Ok(text) => text,
            Err(error) if error.kind() == io::ErrorKind::NotFound => String::new(),
            Err(error) => return Err(unreadable(error.to_string())),
        };

        let mut programs = Vec::new();
        for line in text.lines() {
            let mut program: TestProgram =
                serde_json::from_str(line).map_err(|error| unreadable(error.to_string()))?;
            program.variables.retain(|name, value| is_set_by_tool(name, value));
            programs.push(program);
        }
        Ok(programs)
    }

    fn path(&self) -> PathBuf {
        self.scratch.path().join("programs.jsonl")
    }
}

fn is_set_by_tool(name: &str, value: &str) -> bool {
    let is_inherited = env::var_os(name).is_some_and(|own| own == value);
    let has_prefix = |prefixes: &[&str]| prefixes.iter().any(|prefix| name.starts_with(prefix));
    let is_dropped = DROPPED_VARIABLES.contains(&name) || has_prefix(&DROPPED_PREFIXES);
    !is_dropped && (has_prefix(&PACKAGE_VARIABLES) || !is_inherited)
}

/// Records a test program, if a tool has started this process as its hook.
pub(crate) fn run_as_hook() -> Option<Result<ExitCode, String>> {
    let records = env::var_os(RECORDS_VARIABLE)?;
    let mut words = env::args_os().skip(1).map(|word| word.to_string_lossy().into_owned());
    words.next().filter(|word| word == HOOK_ARGUMENT)?;
    let executable = words.next()?;

    let recorded = record(records.as_ref(), executable.as_ref(), words.collect());
    Some(match recorded {
        Ok(()) => Ok(ExitCode::SUCCESS),
        Err(error) => Err(format!("cannot record the test program {executable}: {error}")),
    })
}

fn record(records: &Path, executable: &Path, arguments: Vec<String>) -> io::Result<()> {
    let executable = match env::var_os(KEPT_VARIABLE) {
        Some(directory) => keep(executable, directory.as_ref())?,
        None => std::path::absolute(executable)?,
    };
    let variables = env::vars_os()
        .filter_map(|(name, value)| Some((name.into_string().ok()?, value.into_string().ok()?)))
        .collect();
    let program = TestProgram { executable, arguments, variables, directory: env::current_dir()? };

    // Go runs several hooks at once, so each record is one write.
    let line = serde_json::to_string(&program)? + "\n";
    File::options().append(true).create(true).open(records)?.write_all(line.as_bytes())
}

/// Copies an executable to a path that depends only on its name and its content.
fn keep(executable: &Path, directory: &Path) -> io::Result<PathBuf> {
    let bytes = fs::read(executable)?;
    let stem = executable.file_stem().unwrap_or_default().to_string_lossy();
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
