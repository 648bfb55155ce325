//! The tests of healthy public projects, which must pass under `exec` as they do on Linux.
//!
//! Each project is installed from its package, once, in a directory of its own under `target/`.

mod network;
mod processes;

use std::{
    env,
    fs::{self, File},
    path::{Path, PathBuf},
    process::Command,
};

use super::command::{Output, can_run};
use crate::skip;

/// An installed project. Its directory has the sources in `source`, and for Python the environment in `venv`.
pub(super) struct Project(pub(super) PathBuf);

impl Project {
    /// Runs a shell script in an empty directory, unless the same script has already filled it. Reports the test as skipped if
    /// one of the `tools` is missing, or the script fails.
    pub(super) fn install(name: &str, tools: &[&str], script: &str) -> Option<Self> {
        if !can_run(tools) {
            return None;
        }
        let suites = Path::new(env!("CARGO_TARGET_TMPDIR")).join("suites");
        fs::create_dir_all(&suites).unwrap();

        // A test in another process may need the same project.
        let lock = File::create(suites.join(format!("{name}.lock"))).unwrap();
        lock.lock().unwrap();

        let directory = suites.join(name);
        let receipt = directory.join("installed-by");
        if fs::read_to_string(&receipt).is_ok_and(|earlier| earlier == script) {
            return Some(Self(directory));
        }

        if directory.exists() {
            fs::remove_dir_all(&directory).unwrap();
        }
        fs::create_dir(&directory).unwrap();
        let mut shell = Command::new("sh");
        let output = Output::of(shell.args(["-ec", script]).current_dir(&directory));
        if output.code != 0 {
            let cause = output.stderr.trim().lines().last().unwrap_or("no error message");
            skip(&format!("cannot install {name}: {cause}"));
            return None;
        }

        fs::write(receipt, script).unwrap();
        Some(Self(directory))
    }

    /// Installs a release of a Python package with further `requirements`, and unpacks its source distribution, which has the
    /// tests. The shell command `prepare` then runs in `source`, for example to remove a package that hides the installed one.
    fn from_sdist(name: &str, version: &str, requirements: &[&str], prepare: &str) -> Option<Self> {
        let requirements = requirements.join(" ");
        let script = format!(
            "python3 -m venv venv
            venv/bin/pip install --quiet {name}=={version} {requirements}
            venv/bin/pip download --quiet --no-deps --no-binary {name} {name}=={version}
            mkdir source
            tar -xzf ./*.tar.gz -C source --strip-components 1
            cd source
            {prepare}"
        );
        Self::install(name, &["python3", "tar"], &script)
    }

    /// Runs a command in `source` under `exec` with seed 0. The programs of `venv` come first on its PATH.
    fn run(&self, words: &[&str]) -> Output {
        let path = env::var("PATH").unwrap_or_default();
        let mut command = Command::new(env!("CARGO_BIN_EXE_orrery-sim"));
        command.args(["exec", "--seed", "0", "--verbose", "--"]).args(words);
        command.current_dir(self.0.join("source"));

        command.env("PATH", format!("{}:{path}", self.0.join("venv/bin").display()));
        command.env("ORRERY_SIM_CACHE", self.0.join("cache"));
        command.env("CARGO_TARGET_DIR", self.0.join("target"));
        Output::of(&mut command)
    }

    /// Asserts that a command passes twice with the same hashes.
    #[track_caller]
    fn assert_passes_and_repeats(&self, words: &[&str]) {
        let first = self.run(words).exits_with(0);
        let second = self.run(words).exits_with(0);

        assert!(!hashes(&first).is_empty(), "no hash in: {}", first.stderr);
        assert_eq!(hashes(&first), hashes(&second));
    }
}

/// Returns the lines with the hash of each test program.
fn hashes(output: &Output) -> Vec<&str> {
    output.stderr.lines().filter(|line| line.contains("has the hash")).collect()
}
