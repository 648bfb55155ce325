//! Tiers, the selection of steps, and the summary.

use std::{fs, os::unix::fs::symlink, path::Path};

use tempfile::TempDir;

use crate::run_with_stub;

/// Returns a directory of links to this repository's files, without `target`.
fn linked_root() -> TempDir {
    let root = tempfile::tempdir().unwrap();
    for entry in fs::read_dir(Path::new(env!("CARGO_MANIFEST_DIR")).join("../..")).unwrap() {
        let entry = entry.unwrap();
        if entry.file_name() != "target" {
            symlink(entry.path(), root.path().join(entry.file_name())).unwrap();
        }
    }
    root
}

/// Runs verify in a root of its own, so that it logs no failure in this repository.
pub fn verify(script: &str, args: &[&str], env: &[(&str, &str)]) -> (Option<i32>, String, String) {
    let root = linked_root();
    run_with_stub(script, args, &[env, &[("VERIFY_ROOT", root.path().to_str().unwrap())]].concat())
}

/// Returns the line with the numbers of steps that passed and failed.
fn counts(text: &str) -> &str {
    text.lines().rfind(|line| line.contains(" passed, ")).unwrap_or("")
}

fn last_line(text: &str) -> &str {
    text.lines().last().unwrap_or("")
}

/// Returns the number of steps in the default tier, with the build of their test programs.
fn steps() -> usize {
    let (code, list, _) = verify("exit 1", &["--list"], &[]);
    assert_eq!(code, Some(0));
    list.lines().count() + 1
}

#[test]
fn failed_step_is_reported_and_later_steps_still_run() {
    let all = steps();
    let script = r#"case "$*" in *"fast --test demo"*) printf 'why \377\n' >&2; exit 101;; esac"#;
    let (code, out, stderr) = verify(script, &[], &[]);
    assert_eq!(code, Some(1));
    assert_eq!(counts(&out), format!("{} passed, 1 failed", all - 1));
    assert!(stderr.contains("why \u{fffd}"), "the step's output is shown: {stderr}");
    let rerun_hint = "test-demo failed; to rerun it: cargo test --quiet --no-fail-fast --test demo";
    assert!(out.lines().any(|line| line.starts_with(rerun_hint)), "{out}");
    assert!(out.contains("its output is in target/verify/failures/test-demo.log"), "{out}");
}

#[test]
fn output_of_a_failure_outlasts_a_later_pass() {
    let root = linked_root();
    let env = [("VERIFY_ROOT", root.path().to_str().unwrap())];
    for (script, expected) in [("echo 'seed 7 failed'; false", 1), ("true", 0)] {
        let (code, ..) = run_with_stub(script, &["--only", "mix"], &env);
        assert_eq!(code, Some(expected));
    }

    let output = fs::read_to_string(root.path().join("target/verify/failures/mix.log")).unwrap();
    assert!(output.contains("seed 7 failed"), "{output}");
}

#[test]
fn steps_run_without_overriding_variables_or_stdin() {
    let all = steps();
    let script = "[ -z \"${RUSTFLAGS+set}\" ] && ! read -r line && [ -f Cargo.lock ]";
    let (code, out, stderr) = verify(script, &[], &[("RUSTFLAGS", "--cfg nothing")]);
    assert_eq!((code, counts(&out)), (Some(0), &*format!("{all} passed, 0 failed")), "{stderr}");
    assert!(stderr.contains("RUSTFLAGS is set; the steps run without it"), "{stderr}");
}

/// User flags can override ours, so that no test is built and none can fail.
#[test]
fn step_that_runs_no_test_fails() {
    for step in ["loom", "libfuzzer"] {
        let (code, ..) = verify("true", &["--only", step], &[]);
        assert_eq!(code, Some(0));
        let (code, _, stderr) = verify("true", &["--only", step], &[("EXPLORES", "nothing")]);
        assert_eq!(code, Some(1));
        assert!(stderr.contains("the step did nothing"), "{stderr}");
    }
}

#[test]
fn one_step_can_be_run_alone() {
    let (code, out, _) = verify("[ \"$1\" = fmt ]", &["--only", "format"], &[]);
    assert_eq!((code, last_line(&out)), (Some(0), "1 passed, 0 failed"));
    let (code, _, stderr) = verify("exit 0", &["--only", "nothing"], &[]);
    assert_eq!(code, Some(2));
    assert!(stderr.contains("unknown step \"nothing\"; choose from format, "), "{stderr}");
}

#[test]
fn json_flag_prints_the_result_as_json() {
    let (code, out, stderr) = verify("exit 3", &["--only", "format", "--json"], &[]);
    assert_eq!((code, last_line(&stderr)), (Some(1), "0 passed, 1 failed"));
    let result: serde_json::Value = serde_json::from_str(&out).unwrap();
    assert_eq!(result["failed"], 1);
    let step = &result["steps"][0];
    assert_eq!((&step["step"], &step["passed"]), (&"format".into(), &false.into()));
    assert_eq!(step["command"], "cargo fmt --all --check");
}

#[test]
fn skipped_checks_are_reported_and_do_not_fail() {
    let script =
        r#"case "$*" in *"fast --test hooks -- "*) printf '..SKIPPED: no network\n.\n' >&2;; esac"#;
    let (code, out, _) = verify(script, &[], &[]);
    assert_eq!(code, Some(0));
    assert_eq!(counts(&out), format!("{} passed, 0 failed, 1 skipped", steps()));
    assert!(out.lines().any(|line| line == "test-hooks: SKIPPED: no network"), "{out}");
    let (code, out, stderr) = verify(script, &["--only", "test-hooks", "--json"], &[]);
    assert_eq!((code, last_line(&stderr)), (Some(0), "1 passed, 0 failed, 1 skipped"));
    let result: serde_json::Value = serde_json::from_str(&out).unwrap();
    assert_eq!(result["skipped"], 1);
    assert_eq!(result["steps"][0]["skipped"][0], "SKIPPED: no network");
}

fn names(tier: &[&str]) -> Vec<String> {
    let (_, list, _) = verify("exit 1", &[tier, &["--list"]].concat(), &[]);
    list.lines().map(|line| line.split(' ').next().unwrap().into()).collect()
}

#[test]
fn group_selects_its_steps() {
    assert!(names(&["--only", "unit"]).contains(&"unit-harness".into()));
    assert!(names(&["--only", "processes"]).contains(&"test-cluster".into()));
}

#[test]
fn each_tier_includes_the_one_before() {
    let all = names(&["--all"]);
    assert!(all.starts_with(&names(&[])));
    assert!(names(&["--long"]).starts_with(&all));
}

#[test]
fn default_tier_except_the_quick_group_is_the_checks_of_the_source() {
    assert_eq!(names(&["--except", "quick"]), ["format", "source", "format-async"]);

    for (name, error) in [("quik", "unknown step"), ("format", "leaves no step")] {
        let (code, _, stderr) = verify("true", &["--only", "format", "--except", name], &[]);
        assert_eq!(code, Some(2));
        assert!(stderr.contains(error), "{stderr}");
    }
}

#[test]
fn denied_skip_fails_its_step_unless_it_is_listed() {
    let args = ["--only", "doctest", "--deny-skips"];
    let listed = "echo 'SKIPPED: this machine has no IPv6 loopback address'";
    let (code, out, _) = verify(listed, &args, &[]);
    assert_eq!((code, counts(&out)), (Some(0), "1 passed, 0 failed, 1 skipped"));

    let (code, out, stderr) = verify(&format!("{listed}; echo 'SKIPPED: no Redis'"), &args, &[]);
    assert_eq!((code, counts(&out)), (Some(1), "0 passed, 1 failed, 2 skipped"));
    assert!(stderr.contains("--deny-skips rejects \"SKIPPED: no Redis\""), "{stderr}");
}

#[test]
fn default_tier_leaves_the_lints_to_ci_and_says_so() {
    let script = r#"[ "$1" != clippy ]"#;
    let (code, out, _) = verify(script, &[], &[]);
    assert_eq!(code, Some(0));
    assert!(
        last_line(&out).contains("lints and the remaining tests are in `cargo verify --all`"),
        "{out}"
    );

    let (code, out, _) = verify(script, &["--all"], &[]);
    assert_eq!(code, Some(1));
    assert_eq!(last_line(&out), counts(&out));
}

#[test]
fn failed_source_check_stops_the_run() {
    for check in ["source-checks", "--all --check"] {
        let script = format!(r#"case "$*" in *"{check}"*) exit 1;; esac"#);
        let (code, out, _) = verify(&script, &["--long"], &[]);
        assert_eq!(code, Some(1));
        assert_eq!(counts(&out), "2 passed, 1 failed");
        assert!(out.contains("stopped after that failure"), "{out}");
    }
}

#[test]
fn failed_build_is_reported_once() {
    let script = r#"case "$*" in *--lib*) exit 1;; esac"#;
    let (code, out, _) = verify(script, &["--json"], &[]);
    assert_eq!(code, Some(1));

    let result: serde_json::Value = serde_json::from_str(&out).unwrap();
    assert_eq!(result["failed"], 1);
    assert!(result["not_run"].as_array().unwrap().contains(&"unit-kv".into()), "{out}");
}

#[test]
fn step_fails_if_a_test_that_it_names_is_gone() {
    let (code, _, stderr) = verify("true", &["--only", "headline"], &[("TESTS", "3")]);
    assert_eq!(code, Some(1));
    assert!(stderr.contains("names 4 tests, but ran only 3"), "{stderr}");
}

#[test]
fn unknown_tier_lists_the_valid_ones() {
    for tier in ["--quick", "all", "--lung"] {
        let (code, _, stderr) = verify("true", &[tier], &[]);
        assert_eq!(code, Some(2));
        assert!(stderr.contains("--all | --long"), "{stderr}");
    }
}

#[test]
fn queue_runs_every_test_program_and_names_each_that_fails() {
    let script =
        r#"case "$*" in *"fast --test corpora -- "* | *"model --test storage -- "*) exit 1;; esac"#;
    let (code, out, _) = verify(script, &["--all"], &[]);
    assert_eq!(code, Some(1));
    for step in ["test-corpora", "test-storage"] {
        assert!(out.contains(&format!("{step} failed; to rerun it")), "{out}");
    }
}

#[test]
fn filtered_step_fails_if_no_test_ran() {
    for step in
        ["model-large", "reports", "benchmarks", "deb", "manifests", "upgrade", "found-bugs"]
    {
        let (code, out, _) = verify("true", &["--only", step], &[]);
        assert_eq!((code, last_line(&out)), (Some(0), "1 passed, 0 failed"));
        let (code, _, stderr) = verify("true", &["--only", step], &[("TESTS", "0")]);
        assert_eq!(code, Some(1), "{stderr}");
    }
}

#[test]
fn default_output_fits_one_screen_and_verbose_adds_commands() {
    let (code, summary, progress) = verify("true", &[], &[]);
    assert_eq!(code, Some(0));
    let output = progress + &summary;
    assert!(output.lines().count() <= 30, "{output}");
    assert!(output.lines().all(|line| line.len() <= 80), "{output}");
    let (_, summary, _) = verify("true", &["--verbose"], &[]);
    assert!(summary.contains("cargo fmt --all --check"), "{summary}");
}

#[test]
fn fuzz_errors_name_their_remedy() {
    for (target, remedy) in
        [("clutser", "choose from acl, cluster,"), ("resp", "cargo install cargo-fuzz")]
    {
        let (code, _, stderr) = verify("exit 101", &["--fuzz", target], &[]);
        assert_eq!(code, Some(2), "{stderr}");
        assert!(stderr.contains(remedy), "{stderr}");
    }
}

#[test]
fn fuzz_sets_the_flags_and_grows_the_corpus_under_target() {
    let script = r#"[ "$2" != run ] || { echo "[$RUSTFLAGS] $*" >&2; exit $CODE; }"#;
    for (target, flags, code) in [("cluster", "[--cfg madsim]", "0"), ("resp", "[]", "1")] {
        let env = [("CODE", code), ("RUSTFLAGS", "-g")];
        let (exit, _, stderr) = verify(script, &["--fuzz", target, "--seconds", "7"], &env);
        let corpora =
            format!("target/fuzz/corpus/{target} fuzz/corpus/{target} -- -max_total_time=7");
        assert!(stderr.contains(flags), "{stderr}");
        assert!(stderr.contains(&corpora), "{stderr}");
        assert_eq!(exit, code.parse().ok());
    }
}

#[test]
fn mix_coverage_fails_below_its_target_and_counts_only_protocol_code() {
    let script =
        r"printf 'SF:/kv/src/cli/a.rs\nDA:1,0\nSF:/kv/src/core/a.rs\nDA:1,10\nDA:2,%s\n' $RUNS";
    for (runs, code, row) in [("3", 0, "100.0% of 2"), ("0", 1, "50.0% of 2")] {
        let (exit, out, _) = verify(script, &["--coverage", "--mix"], &[("RUNS", runs)]);
        assert_eq!(exit, Some(code));
        assert!(out.contains(&format!("| all three | {row} |")), "{out}");
    }
}

#[test]
fn coverage_without_its_tool_names_the_remedy() {
    let (code, _, stderr) = verify("exit 101", &["--coverage"], &[]);
    assert_eq!(code, Some(2));
    assert!(stderr.contains("cargo install cargo-llvm-cov"), "{stderr}");
}
