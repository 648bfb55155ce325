//! Which steps run again after an edit.

use std::{
    collections::BTreeSet,
    fs::{self, File},
    os::unix::fs::symlink,
    path::Path,
    process::Command,
    time::SystemTime,
};

use serde_json::Value;
use tempfile::TempDir;
use walkdir::WalkDir;

use crate::run_with_stub;

/// The steps that check only the store.
const STORE_STEPS: &str = "unit-kv unit-tests test-cluster test-server test-storage test-operations \
                           test-compatibility test-walkthrough clients tools loom clippy-loom";
/// The steps that check the store with the harness.
const SIMULATION_STEPS: &str = "mix simulation model commands patches clippy-sim fuzz-sim";

/// A repository with our manifests, and an empty file for the root of each target.
struct Checkout(TempDir);

impl Checkout {
    fn new() -> Self {
        let checkout = Self(TempDir::new().unwrap());
        let root = Path::new(env!("CARGO_MANIFEST_DIR")).ancestors().nth(2).unwrap();
        let entries = WalkDir::new(root).min_depth(1).into_iter();
        for entry in
            entries.filter_entry(|it| it.file_name() != "target" && it.file_name() != ".git")
        {
            let source = entry.unwrap().into_path();
            let path = source.strip_prefix(root).unwrap().to_string_lossy();
            if source.ends_with("Cargo.toml") || source.ends_with(".gitignore") {
                checkout.append(&path, &fs::read_to_string(&source).unwrap());
            } else if may_be_a_target(&source) {
                checkout.append(&path, "");
            }
        }

        // In a git hook, variables would name the hook's repository.
        let mut git = Command::new("git");
        git.env_clear().env("PATH", std::env::var_os("PATH").unwrap());
        assert!(git.arg("init").arg(checkout.0.path()).output().unwrap().status.success());
        checkout
    }

    fn append(&self, path: &str, text: &str) {
        let path = self.0.path().join(path);
        fs::create_dir_all(path.parent().unwrap()).unwrap();
        fs::write(&path, fs::read_to_string(&path).unwrap_or_default() + text).unwrap();
    }

    /// Runs verify with a script as cargo, and returns the steps that were not cached.
    fn run(&self, script: &str, args: &[&str], env: &[(&str, &str)]) -> BTreeSet<String> {
        let env = [env, &[("VERIFY_ROOT", self.0.path().to_str().unwrap())]].concat();
        let (_, out, stderr) = run_with_stub(script, &[args, &["--json"]].concat(), &env);
        let result: Value = serde_json::from_str(&out).expect(&stderr);

        let ran = result["steps"].as_array().unwrap().iter().filter(|it| it["cached"] == false);
        ran.map(|step| step["step"].as_str().unwrap().into()).collect()
    }

    fn run_all(&self) -> BTreeSet<String> {
        self.run("true", &["--all"], &[])
    }

    fn run_all_after_editing(&self, path: &str) -> BTreeSet<String> {
        self.append(path, "\n");
        self.run_all()
    }

    /// Selects one step, and returns whether it ran.
    fn runs_mix(&self, script: &str, env: &[(&str, &str)]) -> bool {
        self.run(script, &["--only", "mix"], env).contains("mix")
    }
}

fn may_be_a_target(file: &Path) -> bool {
    let directory = file.parent().unwrap();
    let is_in_target_directory = directory.ends_with("src/bin")
        || directory.ends_with("tests") && directory.with_file_name("Cargo.toml").exists();
    file.ends_with("lib.rs")
        || file.ends_with("main.rs")
        || is_in_target_directory && file.is_file()
}

fn set(names: &str) -> BTreeSet<String> {
    names.split_whitespace().map(String::from).collect()
}

#[test]
fn edit_to_each_crate_reruns_its_dependents_and_spares_the_others() {
    let store = format!("{STORE_STEPS} {SIMULATION_STEPS}");
    let harness = "unit-harness test-harness test-hooks test-examples";
    let programs = "unit-programs test-programs unmodified reports doctest";
    let harness_users = format!("{harness} {programs} {SIMULATION_STEPS} test-disks async");

    let checkout = Checkout::new();
    let all = checkout.run("true", &["--long"], &[]);
    for (directory, dependents, others) in [
        (
            "kv/src",
            &*format!("{store} test-disks unmodified"),
            &*format!("{harness} test-programs async"),
        ),
        ("sim/harness/src", &harness_users, STORE_STEPS),
        // The crate of the fuzz targets depends on it.
        (
            "sim/programs/src",
            &format!("{programs} fuzz fuzz-sim"),
            &format!("{} {harness} test-disks", store.replace("fuzz-sim", "")),
        ),
        ("sim/hooks/src", "test-hooks async", &store),
        ("sim/examples/raft/src", "test-examples", &store),
        ("sim/examples/async/src", "async clippy-async format-async", &store),
        ("sim/examples/async/benchmark/src", "format-async", "async"),
        ("sim/store/src", SIMULATION_STEPS, STORE_STEPS),
        ("sim/store/pipes/src", SIMULATION_STEPS, STORE_STEPS),
        ("sim/store/planted/src", "unit-planted patches", STORE_STEPS),
        ("sim/store/redis-model/src", "mix test-redis-conformance unit-tests", "unit-kv loom"),
        ("model/src", "model commands", "mix simulation unit-kv"),
        ("tests/src", "unit-tests test-cluster test-disks clients fuzz", "unit-kv mix"),
        ("tests/tests/cluster", "test-cluster", "test-server unit-tests"),
        ("tests/disks/tests", "test-disks", &store),
        ("tests/source/src", "manual manual-sim", "unit-kv mix"),
        ("tests/verify/src", "unit-verify test-verify", "unit-kv mix"),
        ("fuzz/corpus", "test-corpora simulation", "unit-kv mix"),
    ] {
        checkout.append(&format!("{directory}/module.rs"), "\n");
        let ran = checkout.run("true", &["--long"], &[]);

        let dependents = set(&format!("format source clippy {dependents}"));
        assert_eq!(&dependents - &ran, set(""), "cached after an edit to {directory}");
        assert_eq!(
            &set(others) - &(&all - &ran),
            set(""),
            "not cached after an edit to {directory}"
        );
    }
}

#[test]
fn edit_to_a_page_reruns_only_its_readers() {
    let checkout = Checkout::new();
    checkout.run_all();
    assert_eq!(checkout.run_all(), set(""));

    let readers = set("source build test-project manual");
    assert_eq!(checkout.run_all_after_editing("ARCHITECTURE.md"), readers);
    assert_eq!(checkout.run_all_after_editing("docs/store/guarantees.md"), readers);
}

#[test]
fn unknown_path_manifest_or_toolchain_reruns_every_step() {
    let checkout = Checkout::new();
    let all = checkout.run_all();
    for path in ["sim/new/file", "tests/disks/Cargo.toml", "Cargo.lock", ".cargo/config.toml"] {
        assert_eq!(checkout.run_all_after_editing(path), all, "{path}");
    }
    assert_eq!(checkout.run("true", &["--all"], &[("RUSTC", env!("CARGO"))]), all);
}

#[test]
fn pass_of_the_ci_tier_stands_for_the_default_tier_until_a_sample_fails() {
    let checkout = Checkout::new();
    checkout.run_all();
    assert_eq!(checkout.run("true", &[], &[]), set(""));

    checkout.run("false", &["--only", "mix-sample", "--force"], &[]);
    assert_eq!(checkout.run("true", &[], &[]), set("mix-sample"));
}

#[test]
fn output_of_a_failure_outlasts_a_later_pass() {
    let checkout = Checkout::new();
    checkout.runs_mix("echo 'seed 7 failed'; false", &[]);
    assert!(checkout.runs_mix("true", &[]));

    let path = checkout.0.path().join("target/verify/failures/mix.log");
    let output = fs::read_to_string(path).unwrap();
    assert!(output.contains("seed 7 failed"), "{output}");
}

#[test]
fn failure_skip_or_concurrent_edit_leaves_no_stamp() {
    let checkout = Checkout::new();
    for script in ["false", "echo 'SKIPPED: no disk'", "touch kv/src/lib.rs"] {
        checkout.append("kv/src/lib.rs", "\n");
        assert!(checkout.runs_mix(script, &[]));
        assert!(checkout.runs_mix("true", &[]), "{script}");
        assert!(!checkout.runs_mix("true", &[]), "{script}");
    }
}

#[test]
fn force_ci_and_settings_of_the_tests_bypass_a_stamp() {
    let checkout = Checkout::new();
    checkout.runs_mix("true", &[]);
    assert_eq!(checkout.run("true", &["--only", "mix", "--force"], &[]), set("mix"));

    for variable in ["CI", "RENEW_COSTS", "RENEW_COSTS", "HARNESS_SEEDS"] {
        assert!(checkout.runs_mix("true", &[(variable, "1")]), "{variable}");
    }
    assert!(checkout.runs_mix("true", &[]), "a pass with other settings does not count");
}

#[test]
fn removed_or_renamed_file_invalidates_a_stamp_and_an_ignored_one_does_not() {
    let checkout = Checkout::new();
    checkout.append("kv/src/a.rs", "");
    checkout.runs_mix("true", &[]);
    checkout.append("orrery-data/journal", "entry");
    assert!(!checkout.runs_mix("true", &[]));

    let sources = checkout.0.path().join("kv/src");
    fs::rename(sources.join("a.rs"), sources.join("b.rs")).unwrap();
    assert!(checkout.runs_mix("true", &[]));
    fs::remove_file(sources.join("b.rs")).unwrap();
    assert!(checkout.runs_mix("true", &[]));
}

#[test]
fn failure_revokes_a_stamp_even_while_nothing_is_cached() {
    let checkout = Checkout::new();
    checkout.runs_mix("true", &[]);
    checkout.runs_mix("false", &[("INSTA_UPDATE", "no")]);
    assert!(checkout.runs_mix("true", &[]));
}

#[test]
fn touching_a_file_with_an_old_time_invalidates_a_stamp() {
    let checkout = Checkout::new();
    let file = File::open(checkout.0.path().join("kv/src/lib.rs")).unwrap();
    file.set_modified(SystemTime::UNIX_EPOCH).unwrap();
    checkout.runs_mix("true", &[]);
    assert!(!checkout.runs_mix("true", &[]));

    checkout.append("kv/src/lib.rs", "");
    assert!(checkout.runs_mix("true", &[]));
}

#[test]
fn link_or_foreign_path_dependency_turns_the_cache_off() {
    let checkout = Checkout::new();
    checkout.runs_mix("true", &[]);
    let link = checkout.0.path().join("kv/src/link.rs");
    symlink("nowhere", &link).unwrap();
    assert!(checkout.runs_mix("true", &[]));
    fs::remove_file(link).unwrap();

    let copy = Checkout(TempDir::new().unwrap());
    copy.append("Cargo.toml", "[package]\nname = \"copy\"\n");
    copy.append("src/lib.rs", "");
    checkout.append("kv/Cargo.toml", &format!("[dependencies.copy]\npath = {:?}\n", copy.0.path()));
    checkout.runs_mix("true", &[]);
    assert!(checkout.runs_mix("true", &[]));
}
