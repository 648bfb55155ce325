//! Combines the reports of shards into that of one search.

use std::{
    collections::{BTreeMap, BTreeSet},
    path::{Path, PathBuf},
};

use sim_image::text::masked;

use super::{phrases, shard::ShardFile};
use crate::{Cause, Finding, Rate, Report, TestReport, Verdict};

type Plans = BTreeMap<PathBuf, String>;

pub(super) struct Merged {
    pub(super) report: Report,
    /// The files that its findings name, and their texts.
    pub(super) plans: Plans,
}

/// One shard's result for a test.
#[derive(Clone, Copy)]
struct Part<'a> {
    shard: &'a ShardFile,
    test: &'a TestReport,
}

/// A finding, with the text of its plan.
struct PlannedFinding<'a> {
    finding: Finding,
    plan: Option<&'a String>,
}

/// `shards` is not empty. The plans get paths in `directory`.
pub(super) fn merge(shards: &[ShardFile], directory: &Path) -> Merged {
    let mut plans = Plans::new();
    let tests =
        by_test(shards).iter().map(|parts| merge_test(parts, directory, &mut plans)).collect();

    let reports = || shards.iter().map(|shard| &shard.report);
    let first = &shards[0].report;
    let report = Report {
        runner: first.runner.clone(),
        command: first.command.clone(),
        date: first.date,
        runs: reports().map(|report| report.runs).fold(0, u64::saturating_add),
        starts: reports().map(|report| report.starts).fold(0, u64::saturating_add),
        hash: reports().map(|report| report.hash).fold(0, u32::wrapping_add),
        seconds: reports().map(|report| report.seconds).fold(0.0, f64::max),
        is_interrupted: false,
        tests,
        errors: distinct(reports().flat_map(|report| &report.errors)),
        obstacles: distinct(reports().flat_map(|report| &report.obstacles)),
        not_checked: distinct(reports().flat_map(|report| &report.not_checked)),
    };
    Merged { report, plans }
}

/// Groups the results by test, in the order in which the tests first appear.
fn by_test(shards: &[ShardFile]) -> Vec<Vec<Part<'_>>> {
    let mut indices = BTreeMap::new();
    let mut groups: Vec<Vec<Part>> = Vec::new();
    for shard in shards {
        for test in &shard.report.tests {
            let index = *indices.entry(&test.name).or_insert(groups.len());
            if index == groups.len() {
                groups.push(Vec::new());
            }
            groups[index].push(Part { shard, test });
        }
    }
    groups
}

fn distinct<'a>(lines: impl Iterator<Item = &'a String>) -> Vec<String> {
    let mut seen = BTreeSet::new();
    lines.filter(|line| seen.insert(*line)).cloned().collect()
}

fn merge_test(parts: &[Part], directory: &Path, plans: &mut Plans) -> TestReport {
    let tests = || parts.iter().map(|part| part.test);
    let has = |verdict| tests().any(|test| test.verdict == verdict);
    let verdict = if has(Verdict::Flaky) || has(Verdict::Broken) && has(Verdict::Passed) {
        Verdict::Flaky
    } else {
        let verdicts = [Verdict::Broken, Verdict::Limited, Verdict::Passed, Verdict::Skipped];
        verdicts.into_iter().find(|verdict| has(*verdict)).unwrap_or(Verdict::NotRun)
    };

    let findings =
        distinct_findings(parts, verdict).into_iter().map(|PlannedFinding { finding, plan }| {
            let file = plan.and(finding.file.as_deref()).and_then(|file| path_in(directory, file));
            plans.extend(file.clone().zip(plan.cloned()));
            Finding { file, ..finding }
        });
    let refused = tests().flat_map(|test| &test.refused);

    TestReport {
        name: parts[0].test.name.clone(),
        verdict,
        rate: Rate {
            failures: tests().map(|test| test.rate.failures).fold(0, u64::saturating_add),
            runs: tests().map(|test| test.rate.runs).fold(0, u64::saturating_add),
        },
        saved_rate: tests().find_map(|test| test.saved_rate),
        is_focused: tests().any(|test| test.is_focused),
        findings: findings.collect(),
        refused: distinct(refused),
    }
}

/// Keeps the best finding for each cause, as a search does.
fn distinct_findings<'a>(parts: &[Part<'a>], verdict: Verdict) -> Vec<PlannedFinding<'a>> {
    let mut best: BTreeMap<Cause, PlannedFinding> = BTreeMap::new();
    let is_outranked =
        |test: &TestReport| test.verdict == Verdict::Limited && verdict != test.verdict;
    for Part { shard, test } in parts.iter().filter(|part| !is_outranked(part.test)) {
        for finding in &test.findings {
            let plan = finding.file.as_ref().and_then(|file| shard.plans.get(file));
            let mut finding = finding.clone();
            if test.verdict == Verdict::Broken && verdict == Verdict::Flaky {
                finding.cause = Cause::Unknown;
                finding.summary = format!("fails in every run of shard {}", shard.shard);
            }

            if best.get(&finding.cause).is_none_or(|kept| rank(&finding) < rank(&kept.finding)) {
                best.insert(finding.cause, PlannedFinding { finding, plan });
            }
        }
    }

    // Another shard may have explained the same failure.
    let unknown = best.remove(&Cause::Unknown);
    let is_unexplained = |unknown: &PlannedFinding| {
        best.values().all(|other| assertion(&other.finding) != assertion(&unknown.finding))
    };
    let unknown = unknown.filter(is_unexplained);
    best.into_values().chain(unknown).collect()
}

/// Identifies a failure. Its message may have values that differ between runs.
fn assertion(finding: &Finding) -> String {
    finding.place.clone().unwrap_or_else(|| masked(&phrases::first_line(&finding.message)))
}

/// The lowest is the best. The least margin comes first, or `--tolerate` would excuse a test that a shard has failed with less.
fn rank(finding: &Finding) -> (u64, bool, bool) {
    (finding.margin_us.unwrap_or(u64::MAX), !finding.is_done, finding.file.is_none())
}

/// Whatever a shard's file names, a plan becomes a TOML file in the directory.
fn path_in(directory: &Path, original: &Path) -> Option<PathBuf> {
    Some(directory.join(original.file_name()?).with_extension("toml"))
}
