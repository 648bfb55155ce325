//! `cargo verify` itself, with a stub for cargo.

use std::{
    fs,
    os::unix::fs::PermissionsExt as _,
    process::{Command, Stdio},
};

/// Runs verify with a shell script as cargo. Returns the exit code, standard output and standard error.
fn verify(script: &str, args: &[&str], env: &[(&str, &str)]) -> (Option<i32>, String, String) {
    let directory = tempfile::tempdir().unwrap();
    let cargo = directory.path().join("cargo");
    // Write the script from a child process. If this process had it open for writing while another thread forked,
    // running it would fail with ETXTBSY.
    let made = Command::new("sh")
        .args(["-c", "printf '%s' \"$1\" > \"$0\""])
        .arg(&cargo)
        .arg(format!(
            "#!/bin/sh\n[ \"$1$EXPLORES\" = loom ] && echo 'x: 1 interleavings in 0 s'\n\
             echo \"test result: ok. ${{TESTS:-10}} passed\"\n{script}\n"
        ))
        .status();
    assert!(made.unwrap().success());
    fs::set_permissions(&cargo, fs::Permissions::from_mode(0o755)).unwrap();
    let output = Command::new(env!("CARGO_BIN_EXE_verify"))
        .args(args)
        .env("CARGO", &cargo)
        .envs(env.iter().copied())
        .stdin(Stdio::null())
        .output()
        .unwrap();
    let text = |bytes: &[u8]| String::from_utf8_lossy(bytes).into_owned();
    (output.status.code(), text(&output.stdout), text(&output.stderr))
}

fn last_line(text: &str) -> &str {
    text.lines().last().unwrap_or("")
}

fn steps() -> usize {
    let (code, list, _) = verify("exit 1", &["--list"], &[]);
    assert_eq!(code, Some(0));
    list.lines().count()
}

#[test]
fn failed_step_is_reported_and_later_steps_still_run() {
    let all = steps();
    let script = r#"case "$*" in *--doc*) printf 'why \377\n' >&2; exit 101;; esac"#;
    let (code, out, stderr) = verify(script, &[], &[]);
    assert_eq!(code, Some(1));
    assert_eq!(last_line(&out), format!("{} passed, 1 failed", all - 1));
    assert!(stderr.contains("why \u{fffd}"), "the step's output is shown: {stderr}");
    let rerun_hint = "doctest failed; to rerun it: cargo test --quiet --no-fail-fast --doc";
    assert!(out.lines().any(|line| line == rerun_hint), "{out}");
}

#[test]
fn steps_run_without_overriding_variables_or_stdin() {
    let all = steps();
    let script = "[ -z \"${RUSTFLAGS+set}\" ] && ! read -r line && [ -f Cargo.lock ]";
    let (code, out, stderr) = verify(script, &[], &[("RUSTFLAGS", "--cfg nothing")]);
    assert_eq!((code, last_line(&out)), (Some(0), &*format!("{all} passed, 0 failed")), "{stderr}");
    assert!(stderr.contains("RUSTFLAGS is set; the steps run without it"), "{stderr}");
}

/// User flags can override ours, so that no test is built and none can fail.
#[test]
fn step_that_runs_no_test_fails() {
    let (code, ..) = verify("true", &["--only", "loom"], &[]);
    assert_eq!(code, Some(0));
    let (code, _, stderr) = verify("true", &["--only", "loom"], &[("EXPLORES", "nothing")]);
    assert_eq!(code, Some(1));
    assert!(stderr.contains("the step did nothing"), "{stderr}");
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
        r#"case "$*" in *"--test partition"*) printf '..SKIPPED: no network\n.\n' >&2;; esac"#;
    let (code, out, _) = verify(script, &[], &[]);
    assert_eq!(code, Some(0));
    assert_eq!(last_line(&out), format!("{} passed, 0 failed, 1 skipped", steps()));
    assert!(out.lines().any(|line| line == "processes: SKIPPED: no network"), "{out}");
    let (code, out, stderr) = verify(script, &["--only", "processes", "--json"], &[]);
    assert_eq!((code, last_line(&stderr)), (Some(0), "7 passed, 0 failed, 1 skipped"));
    let result: serde_json::Value = serde_json::from_str(&out).unwrap();
    assert_eq!(result["skipped"], 1);
    assert_eq!(result["steps"][0]["skipped"][0], "SKIPPED: no network");
}

fn names(tier: &[&str]) -> Vec<String> {
    let (_, list, _) = verify("exit 1", &[tier, &["--list"]].concat(), &[]);
    list.lines().map(|line| line.split(' ').next().unwrap().into()).collect()
}

#[test]
fn each_tier_extends_the_one_before_and_keeps_the_released_steps() {
    let default = names(&[]);
    let all = names(&["--all"]);
    let long = names(&["--long"]);
    assert!(all.starts_with(&default));
    assert!(long.starts_with(&all));

    let assert_has = |tier: &[String], names: &str| {
        for name in names.split_whitespace() {
            assert!(tier.contains(&name.into()), "{name}");
        }
    };
    assert_has(&default, "format clippy unit doctest processes mix simulation model loom");
    assert_has(
        &all,
        "clients tools commands sweep-tests patches async api fuzz fuzz-sim doc doc-sim \
         format-async clippy-core clippy-sim clippy-loom clippy-async",
    );
    assert_has(
        &long[all.len()..],
        "model-large sweep hunt servers bugs loom-deep deb manifests upgrade semver async-flag tokio-newest",
    );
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
    let script = r#"case "$*" in *"--test corpora"* | *"--test storage"*) exit 1;; esac"#;
    let (code, out, _) = verify(script, &[], &[]);
    assert_eq!(code, Some(1));
    assert_eq!(out.matches("processes failed; to rerun it").count(), 2, "{out}");
}

#[test]
fn filtered_step_fails_if_no_test_ran() {
    for step in
        ["model-large", "tools", "api", "benchmarks", "deb", "manifests", "upgrade", "semver"]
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
