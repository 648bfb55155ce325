//! Shards merge into the result of one sweep, and files that are not one sweep are refused.

mod continued;

use std::{fs, path::PathBuf, time::Duration};

use harness::{
    Violation,
    low_level::{
        register, report,
        run::{Verdict, run},
        shard::{self, Identity, Shard, ShardError},
        sweep::{Sweep, SweepResult, sweep},
        tally::Topic,
    },
};
use serde_json::Value;
use tempfile::{TempDir, tempdir};

use crate::register::abd::Abd as System;

/// A file of format version 1.
const SAMPLE: &str = include_str!("version-1.json");

fn seeds(from: u64, seeds: u64) -> Sweep {
    Sweep { from, seeds, jobs: 2, stop_at_first: false, logs: None }
}

fn identity() -> Identity {
    Identity { build: "abc".into(), settings: [("nodes".into(), "3".into())].into() }
}

/// Returns an invented verdict with rare counters, tied convergence times, and a failure for every seventh seed.
fn invented(seed: u64, _: bool) -> Verdict<System> {
    let mut verdict = Verdict::<System> {
        events: seed % 100,
        hash: seed.wrapping_mul(0x9e37_79b9_7f4a_7c15),
        converged_us: Some(seed % 4),
        ..Verdict::default()
    };

    verdict.tally.add(Topic::Note, format!("rare {}", seed % 29));
    verdict.tally.add(Topic::Fault, format!("common {}", seed % 3));
    verdict.tally.add_checks("order", seed % 5);
    verdict.violation = (seed % 7 == 6).then(|| Violation {
        also: vec!["liveness"],
        ..Violation::new("order", "read \"é\"\nwent back").shown_by("k", &[1, 2])
    });
    verdict
}

fn simulated(seed: u64, keep_text: bool) -> Verdict<System> {
    run::<System>(&register::scenario(seed, 3), keep_text)
}

type Runner = fn(u64, bool) -> Verdict<System>;

fn write_shards(whole: &Sweep, count: u32, runner: Runner) -> (TempDir, Vec<PathBuf>) {
    let dir = tempdir().unwrap();
    let write = |index| {
        let part: Shard = format!("{index}/{count}").parse().unwrap();
        let path = dir.path().join(format!("new/{index}.json"));
        let swept = sweep(&part.of(whole), runner, |_| {}).unwrap();
        shard::write(&path, part, whole, &identity(), &swept).unwrap();
        path
    };
    let paths = (1..=count).map(write).collect();
    (dir, paths)
}

fn assert_same(merged: &SweepResult, single: &SweepResult) {
    let untimed = |swept: &SweepResult| {
        let swept = SweepResult { cpu: Duration::ZERO, wall: Duration::ZERO, ..swept.clone() };
        let failed: Vec<_> = swept.failed.iter().map(|f| (f.seed, f.violation.clone())).collect();
        (report::json(&swept, &[], ""), failed, swept.events, swept.novelty.alone(), swept.tally)
    };
    assert_eq!(untimed(merged), untimed(single));
}

fn error(paths: &[PathBuf]) -> String {
    shard::merge(paths).unwrap_err().to_string()
}

#[test]
fn four_merged_shards_equal_one_sweep_of_the_same_seeds() {
    let whole = seeds(10, 41);
    for runner in [simulated as Runner, invented] {
        let (_dir, mut paths) = write_shards(&whole, 4, runner);
        let single = sweep(&whole, runner, |_| {}).unwrap();
        assert!(single.novelty.pairs() > 0);
        assert!(single.slowest.is_some());

        for _ in 0..4 {
            paths.rotate_left(1);
            let merged = shard::merge(&paths).unwrap();
            assert_same(&merged.swept, &single);
            assert_eq!(
                (merged.sweep.from, merged.sweep.seeds, merged.identity),
                (10, 41, identity())
            );
        }
    }
}

#[test]
fn empty_shards_merge_when_shards_outnumber_seeds() {
    let whole = seeds(u64::MAX - 2, 3);
    let (_dir, paths) = write_shards(&whole, 7, invented);
    assert_same(&shard::merge(&paths).unwrap().swept, &sweep(&whole, invented, |_| {}).unwrap());
}

#[test]
fn parts_are_contiguous_balanced_and_cover_every_seed() {
    for (total, count) in [(1, 1), (3, 7), (10, 4), (400, 16), (u64::MAX, 1_000)] {
        let mut next = 0;
        for index in 1..=count {
            let part = format!("{index}/{count}").parse::<Shard>().unwrap().of(&seeds(0, total));
            assert_eq!(part.from, next, "{part:?}");
            assert!(part.seeds - total / count <= 1, "{part:?}");
            next += part.seeds;
        }
        assert_eq!(next, total);
    }
}

#[test]
fn malformed_and_out_of_range_shards_do_not_parse() {
    for text in ["", "1", "0/4", "5/4", "1/0", "-1/4", "1/4/2", "a/b", "1/100001"] {
        assert!(text.parse::<Shard>().is_err(), "{text}");
    }
}

#[test]
fn missing_repeated_and_absent_files_are_named() {
    let (dir, paths) = write_shards(&seeds(0, 8), 4, invented);
    assert!(error(&paths[1..3]).ends_with("2.json is one of 4 shards; missing: 1/4, 4/4"));

    let copy = dir.path().join("copy.json");
    let with_copy = [&paths[..], std::slice::from_ref(&copy)].concat();
    assert!(error(&with_copy).starts_with(&format!("cannot read {}", copy.display())));

    fs::copy(&paths[2], &copy).unwrap();
    let text = error(&with_copy);
    assert!(text.contains("3/4 is repeated"), "{text}");
    assert!(text.contains("copy.json"), "{text}");
    assert!(matches!(shard::merge(&[]), Err(ShardError::NoFiles)));
}

#[test]
fn shard_of_another_build_or_sweep_is_refused() {
    let (_dir, paths) = write_shards(&seeds(0, 8), 2, invented);
    let stopping = Sweep { stop_at_first: true, ..seeds(0, 8) };
    let rebuilt = Identity { build: "def".into(), ..identity() };
    let unset = Identity { settings: [].into(), ..identity() };

    for (part, whole, identity, expected) in [
        ("2/2", seeds(0, 8), rebuilt, "the build differs (def and abc)"),
        ("2/2", seeds(0, 8), unset, "the setting nodes differs (unset and 3)"),
        ("2/3", seeds(0, 8), identity(), "the number of shards differs (3 and 2)"),
        ("2/2", seeds(1, 8), identity(), "the first seed differs (1 and 0)"),
        ("2/2", seeds(0, 9), identity(), "the number of seeds differs (9 and 8)"),
        ("2/2", stopping, identity(), "stop-at-first differs (true and false)"),
    ] {
        shard::write(&paths[1], part.parse().unwrap(), &whole, &identity, &SweepResult::default())
            .unwrap();
        let text = error(&paths);
        assert!(text.contains("2.json"), "{text}");
        assert!(text.ends_with(expected), "{text}");
    }
}

#[test]
fn short_shard_is_accepted_only_if_a_failure_stopped_it() {
    let dir = tempdir().unwrap();
    let paths = [dir.path().join("1.json")];
    // Seed 6 is the first that fails.
    for (ran, stop_at_first, is_accepted) in [(7, true, true), (7, false, false), (6, true, false)]
    {
        let whole = Sweep { stop_at_first, ..seeds(0, 20) };
        let swept = sweep(&seeds(0, ran), invented, |_| {}).unwrap();
        shard::write(&paths[0], "1/1".parse().unwrap(), &whole, &identity(), &swept).unwrap();
        if is_accepted {
            assert_eq!(shard::merge(&paths).unwrap().swept.failed.len(), 1)
        } else {
            assert!(error(&paths).contains("1.json is incomplete"))
        }
    }
}

#[test]
fn overflowing_counters_are_an_error_instead_of_a_panic() {
    let (_dir, paths) = write_shards(&seeds(0, 8), 2, invented);

    let swept = SweepResult { seeds: 4, events: u64::MAX, ..SweepResult::default() };
    shard::write(&paths[1], "2/2".parse().unwrap(), &seeds(0, 8), &identity(), &swept).unwrap();
    assert!(error(&paths).ends_with("its counters overflow"));
}

fn merge_text(text: impl AsRef<[u8]>) -> Result<shard::MergeResult, ShardError> {
    let dir = tempdir().unwrap();
    let path = dir.path().join("1.json");
    fs::write(&path, text).unwrap();
    shard::merge(&[path])
}

#[test]
fn stored_sample_merges_even_if_reformatted_on_windows() {
    let single = sweep(&seeds(5, 2), invented, |_| {}).unwrap();
    let pretty = format!("{:#}", serde_json::from_str::<Value>(SAMPLE).unwrap());
    for text in [SAMPLE.into(), format!("\u{feff}\n{pretty}\n\n").replace('\n', "\r\n")] {
        assert_same(&merge_text(text).unwrap().swept, &single);
    }
}

#[test]
fn file_cut_at_any_byte_is_reported_as_truncated() {
    for length in 0..SAMPLE.trim_end().len() {
        let result = merge_text(&SAMPLE.as_bytes()[..length]);
        assert!(matches!(result, Err(ShardError::Truncated { .. })), "{length}: {result:?}");
    }
}

#[test]
fn edited_foreign_and_newer_files_are_refused() {
    for (text, expected) in [
        (SAMPLE.replace("\"seed\":6", "\"seed\":5"), "checksum does not match"),
        (SAMPLE.replace("\"shard_format\":1", "\"shard_format\":3"), "format version 3"),
        (r#"{"verdict": "all properties held"}"#.into(), "not a valid shard file"),
        ("[".repeat(100_000), "not a valid shard file"),
    ] {
        let text = merge_text(text).unwrap_err().to_string();
        assert!(text.contains("1.json"), "{text}");
        assert!(text.contains(expected), "{text}");
    }
}

#[test]
fn oversized_file_is_refused_with_the_limit() {
    let dir = tempdir().unwrap();
    let path = dir.path().join("huge.json");
    fs::File::create(&path).unwrap().set_len(shard::MAX_FILE_BYTES + 1).unwrap();
    assert!(error(&[path]).ends_with("limited to 256 MiB"));
}

#[test]
fn writing_leaves_no_temporary_file_and_refuses_directories() {
    let (dir, paths) = write_shards(&seeds(0, 1), 1, invented);
    shard::prepare(&paths[0]).unwrap();
    assert_eq!(fs::read_dir(dir.path().join("new")).unwrap().count(), 1);
    for path in [dir.path().join("new"), dir.path().join("absent/"), paths[0].join("below")] {
        assert!(matches!(shard::prepare(&path), Err(ShardError::Write { .. })), "{path:?}");
    }
}

#[test]
fn build_id_is_the_hash_of_the_executable() {
    let bytes = fs::read(std::env::current_exe().unwrap()).unwrap();
    assert_eq!(shard::build_id(), format!("{:032x}", xxhash_rust::xxh3::xxh3_128(&bytes)));
}
