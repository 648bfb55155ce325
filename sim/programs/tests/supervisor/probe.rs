//! The C program whose cases each use one feature of Linux.

use std::{
    path::{Path, PathBuf},
    process::Command,
    sync::LazyLock,
    time::Duration,
};

use harness::{Failure, Roles, Sim};
use programs::Program;
use tempfile::TempDir;

/// Ends a test on a platform that cannot run programs, and says why.
macro_rules! require_support {
    () => {
        if let Some(reason) = programs::unsupported() {
            return $crate::skip(reason);
        }
    };
}
pub(crate) use require_support;

static EXECUTABLE: LazyLock<PathBuf> = LazyLock::new(|| {
    let sources = Path::new(env!("CARGO_MANIFEST_DIR")).join("tests/supervisor/probe");
    let directory = Path::new(env!("CARGO_TARGET_TMPDIR"));
    let built = directory.join(format!("probe-{}", std::process::id()));

    let mut compiler = Command::new("cc");
    compiler.args(["-O1", "-Wall", "-Werror", "-pthread", "-o"]).arg(&built);
    let status = compiler.arg(sources.join("main.c")).status().expect("a C compiler is installed");
    assert!(status.success());

    // Other test processes may be running the previous one.
    let executable = directory.join("probe");
    std::fs::rename(built, &executable).unwrap();
    executable
});

pub fn executable() -> &'static Path {
    &EXECUTABLE
}

pub fn probe(case: &str) -> Program {
    Program::new(&*EXECUTABLE).args([case, "simulated"]).ready_when_logged("done")
}

/// Runs a case on the real kernel, and returns its output.
pub fn run_for_real(case: &str) -> String {
    let directory = TempDir::new().unwrap();
    let output = Command::new(&*EXECUTABLE).arg(case).current_dir(&directory).output().unwrap();
    assert!(output.status.success(), "{case}: {output:?}");
    String::from_utf8(output.stdout).unwrap()
}

/// A simulation whose regressions go to a temporary directory.
pub struct Test {
    pub sim: Sim<Roles>,
    _directory: TempDir,
}

impl Test {
    pub fn new(configure: impl FnOnce(Sim<Roles>) -> Sim<Roles>) -> Self {
        let directory = TempDir::new().unwrap();
        Self {
            sim: configure(programs::cluster().directory(directory.path())),
            _directory: directory,
        }
    }

    /// Creates a short simulation of one node.
    pub fn of(program: Program) -> Self {
        Self::new(|sim| sim.role(program.role("node", 1..=1)).duration(Duration::from_secs(1)))
    }

    /// Runs twice without faults, and returns what was not checked.
    pub fn repeats(&self) -> Vec<String> {
        self.sim.doctor().unwrap_or_else(|failure| panic!("{failure}")).not_checked
    }

    pub fn failure(&self) -> Box<Failure> {
        self.sim.run().expect_err("the simulation fails")
    }
}
