//! `cargo verify --coverage`: line coverage of the store, measured by cargo-llvm-cov.
//!
//! Without rustup's `llvm-tools`, set `LLVM_TOOLS` to a directory with `llvm-cov` and
//! `llvm-profdata` of the compiler's LLVM version.

use std::{
    env, fs,
    path::{Path, PathBuf},
    process::{Command, Stdio},
};

use anyhow::{Context as _, Result, ensure};

use crate::{
    cargo::cargo,
    output::{log, print},
    steps::WORKSPACE,
    workspace::OVERRIDES,
};

const TOOL_VERSION: &str = "0.8.5";
/// The directory of the instrumented builds and of the HTML report.
const TARGET: &str = "target/coverage";
const PAGE: &str = "docs/reports/coverage.md";
/// Selects the files that are not the store's, and its tests.
const IGNORED: &str = "--ignore-filename-regex=/(sim|model|tests|examples)/|/tests\\.rs$";

/// The protocol code, of which the mix must reach `MIN_PERCENT`.
const PROTOCOL: [&str; 3] = ["kv/src/core/", "kv/src/node/", "kv/src/journal/"];
const MIN_PERCENT: f64 = 95.0;

/// Runs the tests and the simulations, and writes the report.
///
/// # Errors
///
/// The tools cannot be installed, or a build fails.
pub fn of_all(root: &Path) -> Result<()> {
    let tool = Tool::prepare(root)?;
    succeed(&mut tool.command("run --no-report --bin orrery -- --version", ""))?;

    for selection in ["--lib -- --include-ignored --skip campaign", "--test * -- --skip engine_"] {
        let args = format!("--no-report --no-fail-fast {WORKSPACE} {selection}");
        let mut tests = tool.command(&args, "");
        measure(tests.env("ORRERY_BIN", tool.root.join(TARGET).join("debug/orrery")))?;
    }
    for args in ["--seeds 1000", "replay --seed 1", "--world full --seeds 400"] {
        measure(&mut tool.simulation("dev", args))?;
    }

    let table = tool.report("--show-missing-lines")?;
    let page = format!(
        "# Coverage\n\nThe lines of the store that its tests and simulations execute. `cargo verify --coverage` generates \
         this page.\n\n```text\n{table}```\n"
    );
    fs::write(tool.root.join(PAGE), &page).context(PAGE)?;
    print(&page);
    Ok(())
}

/// Runs the default mix of `cargo sim`, and returns whether it reaches enough of the protocol code.
///
/// # Errors
///
/// As for [`of_all`].
pub fn of_mix(root: &Path) -> Result<bool> {
    let tool = Tool::prepare(root)?;
    // One job, because threads would contend for the counters, and lose counts.
    measure(&mut tool.simulation("bench", "--jobs 1"))?;
    let lcov = tool.report("--profile bench --lcov")?;
    tool.report(&format!("--profile bench --html --output-dir {TARGET}"))?;

    print("| Directory | Lines that ran |\n| --- | --- |");
    for directory in PROTOCOL {
        print_row(directory, &lines(&lcov, &[directory]));
    }
    let percent = print_row("all three", &lines(&lcov, &PROTOCOL));
    print(&format!("\nThe target is {MIN_PERCENT}%. {TARGET}/html shows what did not run."));
    Ok(percent >= MIN_PERCENT)
}

/// Returns whether each line in these directories ran, from the records `SF:file` and `DA:line,count`.
fn lines(lcov: &str, directories: &[&str]) -> Vec<bool> {
    let mut lines = Vec::new();
    let mut is_selected = false;
    for record in lcov.lines() {
        if let Some(file) = record.strip_prefix("SF:") {
            is_selected = directories.iter().any(|directory| file.contains(directory));
        } else if is_selected && record.starts_with("DA:") {
            lines.push(!record.ends_with(",0"));
        }
    }
    lines
}

/// Prints the percentage of lines that ran, and returns it.
fn print_row(name: &str, lines: &[bool]) -> f64 {
    let ran = lines.iter().filter(|has_run| **has_run).count();
    let percent = 100.0 * ran as f64 / lines.len().max(1) as f64;
    print(&format!("| {name} | {percent:.1}% of {} |", lines.len()));
    percent
}

/// cargo-llvm-cov in a workspace.
struct Tool {
    root: PathBuf,
}

impl Tool {
    /// Installs the tool under `target` if cargo lacks it, and drops the counts of an earlier run.
    fn prepare(root: &Path) -> Result<Self> {
        let tool = Self { root: root.canonicalize().context("the workspace")? };
        if !tool.command("--version", "").output().is_ok_and(|it| it.status.success()) {
            log("installing cargo-llvm-cov in target/tools");
            let mut install = cargo();
            install.args(["install", "cargo-llvm-cov", "--locked", "--version", TOOL_VERSION]);
            succeed(install.arg("--root").arg(tool.root.join("target/tools")))
                .context("SKIPPED: coverage needs `cargo install cargo-llvm-cov --locked`")?;
        }
        succeed(&mut tool.command("clean --workspace", ""))?;
        Ok(tool)
    }

    fn command(&self, args: &str, rustflags: &str) -> Command {
        let mut command = cargo();
        command.arg("llvm-cov").args(args.split(' ')).current_dir(&self.root).stdin(Stdio::null());
        command.env("CARGO_LLVM_COV_TARGET_DIR", self.root.join(TARGET));

        let path = env::var_os("PATH").unwrap_or_default();
        let path = env::split_paths(&path).chain([self.root.join("target/tools/bin")]);
        command.env("PATH", env::join_paths(path).unwrap_or_default());
        if let Some(directory) = env::var_os("LLVM_TOOLS").map(PathBuf::from) {
            command.env("LLVM_COV", directory.join("llvm-cov"));
            command.env("LLVM_PROFDATA", directory.join("llvm-profdata"));
        }
        // Without them it adds rustup's llvm-tools, and must not prompt.
        command.env("CARGO_LLVM_COV_SETUP", "yes");

        // The counters are mapped to their file, so that they survive a killed process.
        for name in OVERRIDES {
            command.env_remove(name);
        }
        command.env("RUSTFLAGS", format!("-Cllvm-args=-runtime-counter-relocation {rustflags}"));
        command.env("LLVM_PROFILE_FILE_NAME", "%m%c.profraw");
        command
    }

    fn simulation(&self, profile: &str, args: &str) -> Command {
        let args = format!("run --no-report --profile {profile} -p sim --bin sim -- {args}");
        self.command(&args, "--cfg madsim")
    }

    fn report(&self, args: &str) -> Result<String> {
        succeed(self.command(&format!("report {args}"), "").arg(IGNORED))
    }
}

/// Runs an instrumented program, whose failure does not void its coverage.
fn measure(command: &mut Command) -> Result<()> {
    if !command.stdout(Stdio::null()).status().context("cannot run cargo")?.success() {
        log("the run failed; its coverage is still counted");
    }
    Ok(())
}

/// Runs a command that must succeed, and returns its standard output.
fn succeed(command: &mut Command) -> Result<String> {
    let output = command.stderr(Stdio::inherit()).output().context("cannot run cargo")?;
    let args: Vec<_> = command.get_args().map(|arg| arg.to_string_lossy()).collect();
    ensure!(output.status.success(), "`cargo {}` failed; nothing was measured", args.join(" "));
    Ok(String::from_utf8_lossy(&output.stdout).into_owned())
}
