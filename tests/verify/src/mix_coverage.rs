//! The coverage of the protocol code under the default mix of `cargo sim`. Code that it never reaches needs a stated reason.

use std::{fmt::Write as _, fs, path::Path};

use anyhow::{Context as _, Result};

use crate::{
    coverage::{self, Lines, count, percent, ranges},
    output::print,
};

const DIRECTORIES: [&str; 3] = ["kv/src/core/", "kv/src/node/", "kv/src/journal/"];
const MIN_PERCENT: f64 = 95.0;
const REPORT: &str = "target/coverage/mix.md";
/// For each file, what the mix does not reach, and why.
const REASONS: &str = include_str!("../unsimulated.txt");

/// Measures and reports the coverage. Returns whether it is high enough.
///
/// # Errors
///
/// The build fails, or the LLVM tools cannot be installed.
pub fn run(root: &Path) -> Result<bool> {
    let root = &root.canonicalize().context("the workspace")?;
    let (lines, branches) = coverage::of_mix(root)?;
    let mut table = String::from(
        "| Directory | Lines that ran | Conditions that went both ways |\n| --- | --- | --- |\n",
    );
    let rows =
        DIRECTORIES.chunks(1).map(|one| (one[0], one)).chain([("all three", &DIRECTORIES[..])]);
    for (name, directories) in rows {
        let [lines, branches] = [&lines, &branches].map(|all| {
            let counted = count(&within(all, directories));
            format!("{:.1}% of {}", percent(counted), counted.1)
        });
        writeln!(table, "| {name} | {lines} | {branches} |")?;
    }
    let lines = within(&lines, &DIRECTORIES);
    let mut page = format!(
        "{table}\n| File | Lines not run | One-sided conditions | Why |\n| --- | --- | --- | --- |\n"
    );
    for file in lines.keys() {
        let [lines, branches] = [&lines, &branches].map(|all| {
            let missed =
                all.get(file).into_iter().flatten().filter(|(_, is_covered)| !**is_covered);
            ranges(&Vec::from_iter(missed.map(|(line, _)| *line)))
        });
        if !(lines.is_empty() && branches.is_empty()) {
            let reason = REASONS
                .lines()
                .find_map(|line| line.strip_prefix(file.as_str()))
                .unwrap_or_default();
            writeln!(page, "| {file} | {lines} | {branches} | {} |", reason.trim())?;
        }
    }
    fs::write(root.join(REPORT), page).context(REPORT)?;
    print(&format!(
        "{table}\nThe target is {MIN_PERCENT}% of the lines. {REPORT} lists what did not run."
    ));
    Ok(percent(count(&lines)) >= MIN_PERCENT)
}

fn within(all: &Lines, directories: &[&str]) -> Lines {
    let mut selected = all.clone();
    selected.retain(|file, _| directories.iter().any(|directory| file.starts_with(directory)));
    selected
}
