//! The merge of shards.

use std::path::Path;

use super::samples::{broken, finding, flaky, passed, report, wait};
use crate::{
    Cause, Finding, Rate, TestReport, Verdict,
    cli::flaky::{
        merge::{Merged, merge},
        shard::{Settings, ShardFile},
    },
};

/// Merges shards of one test each. The text of each plan is the name of its shard.
fn merged<const N: usize>(tests: [TestReport; N]) -> Merged {
    let shards = tests.into_iter().zip(1..).map(|(test, index)| {
        let name = format!("{index}/{N}");
        let mut shard =
            ShardFile::new(name.parse().unwrap(), Settings::new(), false, report(vec![])).unwrap();

        let files = test.findings.iter().filter_map(|finding| finding.file.clone());
        shard.plans.extend(files.map(|file| (file, name.clone())));
        shard.report.tests.push(test);
        shard
    });
    merge(&Vec::from_iter(shards), Path::new("saved"))
}

#[test]
fn merge_sums_rates_and_keeps_each_cause_with_its_least_margin() {
    let Merged { report, plans } = merged([
        flaky("a", vec![wait(900), finding(Cause::Unknown)]),
        flaky("a", vec![wait(200)]),
        flaky("a", vec![Finding { file: Some("race.toml".into()), ..finding(Cause::Race) }]),
        passed("a", 40),
    ]);

    let [test] = &report.tests[..] else { panic!("{report:?}") };
    let findings = Vec::from_iter(test.findings.iter().map(|found| (found.cause, found.margin_us)));
    assert_eq!(test.rate, Rate { failures: 42, runs: 400 });
    assert_eq!(findings, [(Cause::Race, None), (Cause::Wait, Some(200_000))]);

    let expected = [("saved/race.toml", "3/4"), ("saved/a b.toml", "2/4")];
    assert_eq!(plans, expected.map(|(path, text)| (path.into(), text.into())).into());
    assert_eq!(test.findings[0].file, Some("saved/race.toml".into()));
}

#[test]
fn merge_calls_a_test_flaky_that_is_broken_in_only_one_shard() {
    let test = &merged([passed("a", 5), broken("a")]).report.tests[0];
    assert_eq!(test.verdict, Verdict::Flaky);
    assert_eq!(test.findings[0].summary, "fails in every run of shard 2/2");

    let test = &merged([broken("a"), broken("a")]).report.tests[0];
    assert_eq!(test.verdict, Verdict::Broken);
    assert_eq!(test.findings.len(), 1);
    assert_eq!(test.refused.len(), 1);
}

#[test]
fn merge_writes_plans_only_into_its_directory() {
    for file in ["../known.txt", "/known.txt"] {
        let test = flaky("a", vec![Finding { file: Some(file.into()), ..wait(1) }]);
        assert_eq!(
            Vec::from_iter(merged([test]).plans.into_keys()),
            [Path::new("saved/known.toml")]
        );
    }
}
