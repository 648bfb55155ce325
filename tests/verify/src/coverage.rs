//! Line coverage of the store: reruns its tests and simulations with instrumented builds.

use std::{
    collections::{BTreeMap, BTreeSet},
    fmt::Write as _,
    fs,
    path::{Path, PathBuf},
    process::{Command, Stdio},
};

use anyhow::{Context as _, Result, ensure};

use crate::{
    cargo::{MADSIM, OVERRIDES},
    output::{log, print},
};

/// The source directory that is measured.
const SOURCES: &str = "kv/src/";
/// Test code, which is excluded: files with these path fragments, and everything from `TESTS_BEGIN` on in the others.
const FOR_TESTS: [&str; 2] = ["/tests/", "/tests.rs"];
const TESTS_BEGIN: &str = "#[cfg(test)]\nmod tests {";
/// The reasons why some files have uncovered lines.
const REASONS: &str = include_str!("../uncovered.txt");

/// A test suite or simulation that exercises the store.
struct Engine {
    name: &'static str,
    /// The cargo arguments that build it, and those that run it.
    build: &'static [&'static str],
    run: &'static [&'static str],
    is_simulated: bool,
}

const ENGINES: [Engine; 5] = [
    Engine {
        name: "unit tests",
        build: &["test", "--no-run", "-p", "kv", "--lib"],
        run: &["test", "-p", "kv", "--lib"],
        is_simulated: false,
    },
    Engine {
        name: "real processes",
        build: &["test", "--no-run", "-p", "tests"],
        // Skip the tests that build and run other programs, which add no coverage.
        run: &["test", "--no-fail-fast", "-p", "tests", "--", "--skip", "engine_"],
        is_simulated: false,
    },
    Engine {
        name: "simulation",
        build: &["build", "-p", "sim", "--bin", "sim"],
        run: &["run", "-p", "sim", "--bin", "sim", "--", "--seeds", "1000"],
        is_simulated: true,
    },
    Engine {
        name: "a story of the simulation",
        build: &["build", "-p", "sim", "--bin", "sim"],
        run: &["run", "-p", "sim", "--bin", "sim", "--", "replay", "--seed", "1"],
        is_simulated: true,
    },
    Engine {
        name: "simulation of whole servers",
        build: &["build", "-p", "sim", "--bin", "sim"],
        run: &["run", "-p", "sim", "--bin", "sim", "--", "--world", "full", "--seeds", "400"],
        is_simulated: true,
    },
];

/// Whether each line ran, by file and line number.
pub type Lines = BTreeMap<String, BTreeMap<usize, bool>>;

/// Runs all engines, and writes the coverage report.
///
/// # Errors
///
/// A build fails, or the LLVM tools cannot be installed.
pub fn run(root: &Path) -> Result<()> {
    let root = &root.canonicalize().context("the workspace")?;
    let target = fresh_target(root)?;
    let tools = tools()?;
    let instrumented = InstrumentedBuild { root, target: &target, wrapper: wrapper(&target)? };
    let orrery =
        instrumented.programs(&["build", "-p", "kv", "--bin", "orrery"], false, "build")?;
    let orrery = orrery.first().context("cargo reported no executable")?.clone();
    let (mut all, mut objects) = (Lines::new(), BTreeSet::from([orrery.clone()]));
    let mut rows = Vec::new();
    for (at, engine) in ENGINES.iter().enumerate() {
        log(&format!("{}: compiling", engine.name));
        objects.extend(instrumented.programs(engine.build, engine.is_simulated, "build")?);
        log(&format!("{}: running", engine.name));
        let name = format!("engine{at}");
        let mut command = instrumented.cargo(engine.run, engine.is_simulated, &name);
        let status = command.env("ORRERY_BIN", &orrery).stdout(Stdio::null()).status()?;
        if !status.success() {
            log(&format!("{}: failed; its coverage is still counted", engine.name));
        }
        let lines = instrumented.parse(&instrumented.export(&tools, &name, &objects)?, "DA:")?;
        rows.push((engine.name, count(&lines)));
        for (file, lines) in lines {
            let of_file = all.entry(file).or_default();
            for (line, ran) in lines {
                *of_file.entry(line).or_default() |= ran;
            }
        }
    }
    let page = page(&all, &rows);
    fs::write(root.join("docs/reports/coverage.md"), &page).context("docs/reports/coverage.md")?;
    print(&page);
    Ok(())
}

/// Runs the default mix. Returns whether each line ran, and whether each line's branches all went both ways.
pub fn of_mix(root: &Path) -> Result<(Lines, Lines)> {
    let (tools, target) = (tools()?, fresh_target(root)?);
    let instrumented = InstrumentedBuild { root, target: &target, wrapper: wrapper(&target)? };
    let programs = instrumented.programs(&["build", "-p", "sim", "--bin", "sim"], true, "build")?;
    // One job, because threads would contend for the counters, and lose counts.
    let mut sweep =
        instrumented.cargo(&["run", "-p", "sim", "--bin", "sim", "--", "--jobs", "1"], true, "mix");
    if !sweep.stdout(Stdio::null()).status()?.success() {
        log("the mix failed; its coverage is still counted");
    }
    let exported = instrumented.export(&tools, "mix", &programs.into_iter().collect())?;
    Ok((instrumented.parse(&exported, "DA:")?, instrumented.parse(&exported, "BRDA:")?))
}

/// Returns the directory of the instrumented builds, without the profiles of an earlier run.
fn fresh_target(root: &Path) -> Result<PathBuf> {
    let target = root.join("target/coverage");
    let profiles = target.join("profiles");
    let _ = fs::remove_dir_all(&profiles);
    fs::create_dir_all(&profiles).with_context(|| profiles.display().to_string())?;
    Ok(target)
}

/// Returns the directory of the LLVM tools: that in LLVM_TOOLS, or else the toolchain's, which are installed if needed.
fn tools() -> Result<PathBuf> {
    if let Some(directory) = std::env::var_os("LLVM_TOOLS") {
        return Ok(directory.into());
    }
    let rustc_print = |item: &str| -> Result<String> {
        let out = Command::new("rustc").args(["--print", item]).output().context("rustc")?;
        Ok(String::from_utf8_lossy(&out.stdout).trim().to_string())
    };
    let host = rustc_print("host-tuple")?;
    let directory = Path::new(&rustc_print("sysroot")?).join("lib/rustlib").join(host).join("bin");
    if !directory.join("llvm-cov").exists() {
        let added = Command::new("rustup").args(["component", "add", "llvm-tools"]).status();
        let is_added = added.is_ok_and(|status| status.success());
        ensure!(
            is_added,
            "llvm-cov is missing: run `rustup component add llvm-tools`, or set LLVM_TOOLS to a directory with the tools of rustc's LLVM version"
        );
    }
    Ok(directory)
}

/// Writes a rustc wrapper that instruments only the store and what links it, and returns its path. A generic function is counted
/// only if the crate that instantiates it is instrumented.
fn wrapper(target: &Path) -> Result<PathBuf> {
    let path = target.join("rustc");
    // Memory-map the counters, so that they survive a killed process. Stable Rust counts branches only in bootstrap mode.
    let flags =
        "-Cinstrument-coverage -Cllvm-args=-runtime-counter-relocation -Zcoverage-options=branch";
    let script = format!(
        "#!/bin/sh\ncase $* in *'--crate-name kv '*|*'--crate-name sim '*|*'--crate-name model '*) ;; *'--crate-type lib'*) exec \"$@\" ;; esac\nRUSTC_BOOTSTRAP=1 exec \"$@\" {flags}\n"
    );
    fs::write(&path, script)?;
    let status = Command::new("chmod").arg("+x").arg(&path).status().context("chmod")?;
    ensure!(status.success(), "failed to make {} executable", path.display());
    Ok(path)
}

struct InstrumentedBuild<'a> {
    root: &'a Path,
    target: &'a Path,
    wrapper: PathBuf,
}

impl InstrumentedBuild<'_> {
    fn cargo(&self, args: &[&str], is_simulated: bool, profile: &str) -> Command {
        let mut command = crate::cargo::cargo();
        command.current_dir(self.root).stdin(Stdio::null()).arg(args[0]);
        if is_simulated {
            command.args(["--config", MADSIM, "--profile", "bench"]);
        }
        for name in OVERRIDES {
            command.env_remove(name);
        }
        let directory =
            if is_simulated { self.target.join("sim") } else { self.target.to_path_buf() };
        let profile = self.target.join("profiles").join(format!("{profile}-%m%c.profraw"));
        command.args(&args[1..]).env("CARGO_TARGET_DIR", directory);
        command.env("RUSTC_WORKSPACE_WRAPPER", &self.wrapper).env("LLVM_PROFILE_FILE", profile);
        command
    }

    /// Runs a build, and returns the paths of its executables.
    fn programs(&self, args: &[&str], is_simulated: bool, profile: &str) -> Result<Vec<PathBuf>> {
        let args = [args, &["--message-format=json"]].concat();
        let built = self.cargo(&args, is_simulated, profile).stderr(Stdio::inherit()).output()?;
        ensure!(built.status.success(), "cargo {} failed", args.join(" "));
        let messages = String::from_utf8_lossy(&built.stdout);
        let program = |line: &str| {
            let messages: serde_json::Value = serde_json::from_str(line).ok()?;
            messages["executable"].as_str().map(PathBuf::from)
        };
        Ok(messages.lines().filter_map(program).collect())
    }

    /// Returns the coverage of an engine, in the LCOV format.
    fn export(&self, tools: &Path, engine: &str, objects: &BTreeSet<PathBuf>) -> Result<String> {
        let profiles = self.target.join("profiles");
        let merged = profiles.join(format!("{engine}.profdata"));
        let mut merge = Command::new(tools.join("llvm-profdata"));
        merge.args(["merge", "-sparse", "-o"]).arg(&merged);
        for entry in fs::read_dir(&profiles)? {
            let path = entry?.path();
            let name = path.file_name().unwrap_or_default().to_string_lossy().into_owned();
            if name.starts_with(&format!("{engine}-")) {
                merge.arg(path);
            }
        }
        ensure!(merge.status().context("llvm-profdata")?.success(), "llvm-profdata failed");
        let mut export = Command::new(tools.join("llvm-cov"));
        export.args(["export", "--format=lcov", "--instr-profile"]).arg(&merged);
        for object in objects {
            export.arg("-object").arg(object);
        }
        let out = export.stderr(Stdio::null()).output().context("llvm-cov")?;
        ensure!(out.status.success(), "llvm-cov failed");
        Ok(String::from_utf8_lossy(&out.stdout).into())
    }

    /// Parses the LCOV records `SF:file` and those of one kind, `DA:line,count` or `BRDA:line,block,branch,count`. A line is
    /// covered if all its records have a count.
    fn parse(&self, exported: &str, kind: &str) -> Result<Lines> {
        let mut lines = Lines::new();
        let mut file = None;
        for line in exported.lines() {
            if let Some(path) = line.strip_prefix("SF:") {
                file = None;
                let Ok(name) = Path::new(path).strip_prefix(self.root) else { continue };
                let name = name.display().to_string();
                if name.starts_with(SOURCES) && !FOR_TESTS.iter().any(|part| name.contains(part)) {
                    let text = fs::read_to_string(path).with_context(|| path.to_string())?;
                    file = Some((name, before_tests(&text)));
                }
            } else if let (Some((name, end)), Some(counted)) = (&file, line.strip_prefix(kind))
                && let Some((line, count)) = counted.split_once(',')
            {
                let line: usize = line.parse().context("invalid line number")?;
                if line <= *end {
                    *lines.entry(name.clone()).or_default().entry(line).or_insert(true) &=
                        !matches!(count.rsplit(',').next(), Some("0" | "-"));
                }
            }
        }
        Ok(lines)
    }
}

/// Returns the number of lines before a file's test module.
fn before_tests(text: &str) -> usize {
    text.find(TESTS_BEGIN).map_or(usize::MAX, |at| text[..at].lines().count())
}

/// Returns the number of lines that ran, and the total.
pub fn count(lines: &Lines) -> (usize, usize) {
    let all = lines.values().flat_map(BTreeMap::values);
    (all.clone().filter(|ran| **ran).count(), all.count())
}

pub fn percent((ran, all): (usize, usize)) -> f64 {
    100.0 * ran as f64 / all.max(1) as f64
}

fn page(all: &Lines, rows: &[(&str, (usize, usize))]) -> String {
    let mut page = String::from(
        "# Coverage\n\n\
         The lines of the store that its tests and simulations execute, excluding test code. `cargo verify --coverage` generates this\n\
         page. A line that ran was not necessarily checked; [mutants](mutants.md) measure that.\n\n\
         | engine | lines of kv/src that ran |\n| --- | --- |\n",
    );
    for (name, counted) in rows {
        let _ = writeln!(page, "| {name} | {:.1} % |", percent(*counted));
    }
    let total = count(all);
    let _ = writeln!(page, "| all together | {:.1} % of {} |", percent(total), total.1);
    page += "\n## Lines that did not run\n\n| file | lines | why |\n| --- | --- | --- |\n";
    let reasons: BTreeMap<&str, &str> =
        REASONS.lines().filter_map(|line| line.split_once('\t')).collect();
    for (file, lines) in all {
        let missing: Vec<usize> = lines.iter().filter(|(_, ran)| !**ran).map(|(n, _)| *n).collect();
        if !missing.is_empty() {
            let reason = reasons.get(file.as_str()).copied().unwrap_or("");
            let _ = writeln!(page, "| {file} | {} | {reason} |", ranges(&missing));
        }
    }
    page
}

/// Formats line numbers as ranges: `3-5, 9`.
pub fn ranges(lines: &[usize]) -> String {
    let mut ranges: Vec<(usize, usize)> = Vec::new();
    for line in lines {
        match ranges.last_mut() {
            Some((_, end)) if *end + 1 == *line => *end = *line,
            _ => ranges.push((*line, *line)),
        }
    }
    let formatted = ranges.iter().map(|(from, to)| match from == to {
        true => from.to_string(),
        false => format!("{from}-{to}"),
    });
    formatted.collect::<Vec<_>>().join(", ")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn line_numbers_are_formatted_as_ranges() {
        assert_eq!(ranges(&[3, 4, 5, 9]), "3-5, 9");
    }

    #[test]
    fn test_module_is_excluded_from_coverage() {
        assert_eq!(before_tests("a\nb\n#[cfg(test)]\nmod tests {\n}\n"), 2);
        assert_eq!(before_tests("a\n"), usize::MAX);
    }
}
