//! `cargo verify --fuzz`: runs a fuzz target on stable Rust, and keeps the inputs that it finds under `target`.

use std::{
    collections::BTreeSet,
    fs,
    io::{BufRead as _, BufReader},
    path::Path,
    process::{Command, Stdio},
    time::{Duration, Instant},
};

use anyhow::{Context as _, Result, ensure};

use crate::{
    cargo::cargo,
    output::{log, print},
    workspace::OVERRIDES,
};

/// The targets that need `--cfg madsim`.
const SIMULATED: [&str; 3] = ["cluster", "raft", "scenario"];
/// The options of the targets that decode plans, which ignore longer inputs. Their runs are too slow to wait for the length
/// limit to grow, and have so many features that the entropic schedule would take most of the time.
const PLAN_OPTIONS: [&str; 3] = ["-max_len=264", "-len_control=0", "-entropic=0"];
/// The number of status lines that a run prints.
const STATUS_LINES: u32 = 10;

/// Builds and fuzzes a target. Returns whether every input passed.
///
/// # Errors
///
/// The target is unknown, cargo-fuzz is missing, or the build fails.
pub fn run(root: &Path, target: &str, seconds: u32, verbose: bool) -> Result<bool> {
    let root = &root.canonicalize().context("the workspace")?;
    let files = fs::read_dir(root.join("fuzz/fuzz_targets")).context("fuzz/fuzz_targets")?;
    let names = files.filter_map(|file| Some(file.ok()?.path().file_stem()?.to_str()?.to_string()));
    let names = Vec::from_iter(BTreeSet::from_iter(names));
    ensure!(
        names.iter().any(|name| name == target),
        "unknown fuzz target {target:?}; choose from {}",
        names.join(", ")
    );
    let is_installed =
        cargo().args(["fuzz", "--version"]).output().is_ok_and(|it| it.status.success());
    ensure!(is_installed, "cargo-fuzz is missing: run `cargo install cargo-fuzz --locked`");
    log(&format!("building `{target}`; a first build takes several minutes"));
    ensure!(
        cargo_fuzz(root, "build", target).status()?.success(),
        "the fuzz target does not build"
    );

    // libFuzzer writes new inputs to the first corpus that it gets.
    let grown = format!("target/fuzz/corpus/{target}");
    let stored = format!("fuzz/corpus/{target}");
    fs::create_dir_all(root.join(&grown)).with_context(|| grown.clone())?;
    let mut command = cargo_fuzz(root, "run", target);
    command.arg(&grown).args(Some(stored).filter(|stored| root.join(stored).exists()));
    command.args(["--", &format!("-max_total_time={seconds}"), "-print_funcs=0"]);
    // The limit leaves `cluster` the time to shrink a failure. By default a hang is reported only after 20 minutes.
    command.arg(if target == "cluster" { "-timeout=300" } else { "-timeout=30" });
    if matches!(target, "cluster" | "raft") {
        command.args(PLAN_OPTIONS);
    }
    let mut child = command.stderr(Stdio::piped()).spawn().context("cannot run cargo")?;
    let interval = Duration::from_secs(seconds.into()) / STATUS_LINES;
    let mut shown_at = Instant::now();
    for line in BufReader::new(child.stderr.take().context("stderr is not piped")?).split(b'\n') {
        let line = String::from_utf8_lossy(&line?).into_owned();
        let is_status = line.starts_with('#') && line.contains(" cov: ");
        if verbose || !(is_status || is_noise(&line)) {
            log(&line);
        } else if is_status && shown_at.elapsed() >= interval {
            log(line.split(" L: ").next().unwrap_or_default());
            shown_at = Instant::now();
        }
    }
    let has_passed = child.wait()?.success();
    print(&if has_passed {
        format!("verdict: every input passed; the next run continues from {grown}")
    } else {
        format!("verdict: the run failed; a failing input is saved in fuzz/artifacts/{target}")
    });
    Ok(has_passed)
}

/// Returns whether a line belongs to libFuzzer's banner or to its recommended dictionary.
fn is_noise(line: &str) -> bool {
    let prefixes =
        ["INFO: ", "WARNING: Failed to find function", "######", "Finished ", "Running "];
    prefixes.iter().any(|prefix| line.trim_start().starts_with(prefix)) || line.contains("# Uses: ")
}

fn cargo_fuzz(root: &Path, subcommand: &str, target: &str) -> Command {
    let mut command = cargo();
    for name in OVERRIDES {
        command.env_remove(name);
    }
    command.current_dir(root).stdin(Stdio::null());
    command.args(["fuzz", subcommand, "--sanitizer=none", "--codegen-units=16"]);
    if SIMULATED.contains(&target) {
        // The values that a simulation compares are not in its input, so tracing them only costs time.
        command.env("RUSTFLAGS", "--cfg madsim").arg("--no-trace-compares");
    }
    command.args((target == "readers").then_some("--features=programs"));
    command.args(["--target-dir=target/fuzz", target]);
    command
}
