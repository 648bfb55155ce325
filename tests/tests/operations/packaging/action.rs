//! The GitHub Action. Its scripts run with the variables of a runner, and a copy stands in for the transfer of artifacts.

use std::{
    fs,
    path::{Path, PathBuf},
    process::{Command, Output},
};

use tempfile::TempDir;
use tests::{
    documents::read,
    install::{conda, find_or_install},
};

use super::{
    tools::{deploy, path_with, run},
    wheel::PACKAGES,
};

const ACTION: &str = "deploy/action/action.yml";

/// The directory of one job, which is both its workspace and its temporary directory.
struct Job(TempDir);

impl Job {
    fn new() -> Self {
        Self(TempDir::new().unwrap())
    }

    fn path(&self, name: &str) -> PathBuf {
        self.0.path().join(name)
    }

    fn read(&self, name: &str) -> String {
        fs::read_to_string(self.path(name)).unwrap_or_default()
    }

    /// Runs a script, with the variables that the action's file derives from these inputs.
    fn step(&self, script: &str, inputs: &[(&str, &str)]) -> Output {
        let mut command = Command::new(deploy("action").join(script));
        command
            .current_dir(&self.0)
            .env("RUNNER_TEMP", self.0.path())
            .env("GITHUB_ACTION_PATH", deploy("action"));
        for file in ["GITHUB_PATH", "GITHUB_OUTPUT", "GITHUB_STEP_SUMMARY"] {
            command.env(file, self.path(file));
        }
        command.env("PATH", path_with(Path::new(self.read("GITHUB_PATH").trim())));

        for line in read(ACTION).lines().map(str::trim).filter(|line| line.starts_with("INPUT_")) {
            let (variable, expression) = line.split_once(": ").unwrap();
            let input =
                inputs.iter().find(|(name, _)| expression == format!("${{{{ inputs.{name} }}}}"));
            command.env(variable, input.map_or("", |(_, value)| value));
        }
        command.output().unwrap()
    }

    fn install(&self, wheel: &Path) {
        let installed = self.step("install.sh", &[("package", wheel.to_str().unwrap())]);
        assert!(installed.status.success(), "{installed:?}");
    }

    /// Installs the wheel, and returns the exit code of a search for flaky tests.
    fn search(&self, wheel: &Path, inputs: &[(&str, &str)]) -> Option<i32> {
        self.install(wheel);
        self.step("run.sh", &[inputs, &[("flaky", "true")]].concat()).status.code()
    }

    /// Installs the wheel, and returns the exit code of a test with this text.
    fn simulate(&self, wheel: &Path, test: &str, inputs: &[(&str, &str)]) -> Option<i32> {
        self.install(wheel);

        fs::write(self.path("my test.toml"), test).unwrap();
        let common = [("file", "my test.toml"), ("seeds", "4")];
        self.step("run.sh", &[inputs, &common].concat()).status.code()
    }

    fn output(&self, name: &str) -> String {
        let outputs = self.read("GITHUB_OUTPUT");
        outputs.lines().find_map(|line| line.strip_prefix(name)?.strip_prefix('=')).unwrap().into()
    }

    fn keeps(&self, suffix: &str) -> bool {
        let mut files = fs::read_dir(self.output("reports")).unwrap().flatten();
        files.any(|file| file.file_name().to_string_lossy().ends_with(suffix))
    }
}

/// Returns an example with the path of an installed Redis.
fn redis_test(name: &str) -> Option<String> {
    let redis = find_or_install("redis-server", &conda("redis-server"))?;
    Some(
        read(&format!("sim/programs/examples/{name}.toml"))
            .replace("\"redis-server\"", &format!("{redis:?}")),
    )
}

#[test]
#[ignore = "builds the packages; run by `cargo verify --long`"]
fn packaged_action_merges_shards_and_keeps_the_failure() {
    let Some(packages) = &*PACKAGES else { return };
    let Some(test) = redis_test("redis-everysec") else { return };
    let merge = Job::new();
    let downloads = merge.path("orrery-sim/shards/orrery-sim-my-test");
    fs::create_dir_all(&downloads).unwrap();

    for index in 1..=2 {
        let shard = Job::new();
        shard.simulate(&packages.wheel, &test, &[("shard", &format!("{index}/2"))]);
        assert_eq!(shard.output("artifact"), format!("orrery-sim-my-test-shard-{index}"));
        run(Command::new("cp").arg("-R").arg(shard.output("reports") + "/.").arg(&downloads));
    }

    assert_eq!(merge.simulate(&packages.wheel, &test, &[("merge", "true")]), Some(1));
    assert!(merge.read("GITHUB_STEP_SUMMARY").contains("\n    FAILED linearizability"));
    assert!(merge.keeps(".ron"));
    assert!(merge.keeps(".html"));
}

#[test]
#[ignore = "builds the packages; run by `cargo verify --long`"]
fn packaged_action_keeps_the_page_of_a_pass() {
    let Some(packages) = &*PACKAGES else { return };
    let Some(test) = redis_test("redis-always") else { return };

    let test = test + "[budget]\ntime = \"1ms\"\n";
    let job = Job::new();
    assert_eq!(job.simulate(&packages.wheel, &test, &[]), Some(0));
    assert!(job.read("GITHUB_STEP_SUMMARY").contains("4 seeds passed"), "the file's time applies");
    assert!(job.keeps("junit.xml"));
    assert!(job.keeps("sweep.html"));
}

#[test]
#[ignore = "builds the packages; run by `cargo verify --long`"]
fn packaged_action_shows_an_error_in_the_summary() {
    let Some(packages) = &*PACKAGES else { return };
    let job = Job::new();
    assert_eq!(job.simulate(&packages.wheel, "misspelled = 1", &[]), Some(2));
    assert!(job.read("GITHUB_STEP_SUMMARY").contains("misspelled"));
}

#[test]
#[ignore = "builds the packages; run by `cargo verify --long`"]
fn packaged_action_merges_shards_of_flaky_and_keeps_the_plan() {
    let Some(packages) = &*PACKAGES else { return };
    let merge = Job::new();
    let downloads = merge.path("orrery-sim/shards/orrery-sim-flaky");
    fs::create_dir_all(&downloads).unwrap();

    for index in 1..=2 {
        let shard = Job::new();
        let inputs = [
            ("shard", &*format!("{index}/2")),
            ("seeds", "40"),
            ("date", "2030-01-01"),
            ("arguments", "-- sh -c 'test $(od -An -N1 -tu1 /dev/urandom) -lt 160'"),
        ];
        shard.search(&packages.wheel, &inputs);
        assert_eq!(shard.output("artifact"), format!("orrery-sim-flaky-shard-{index}"));
        run(Command::new("cp").arg("-R").arg(shard.output("reports") + "/.").arg(&downloads));
    }

    assert_eq!(merge.search(&packages.wheel, &[("merge", "true")]), Some(1));
    assert!(merge.read("GITHUB_STEP_SUMMARY").contains("\n    FLAKY "));
    for report in [".toml", "index.html", "junit.xml"] {
        assert!(merge.keeps(report), "{report}");
    }
}

#[test]
fn action_names_an_invalid_input() {
    for (name, value, error) in [
        ("file", "", "'file' is missing"),
        ("shard", "1 of 4", "'shard' must"),
        ("flaky", "yes", "'flaky' must"),
        ("flaky", "true", "'flaky' and 'file' exclude"),
        ("arguments", "-- pytest", "'arguments' needs 'flaky'"),
        ("merge", "yes", "'merge' must"),
        ("merge", "true", "no shard of 'test'"),
    ] {
        let output =
            Job::new().step("run.sh", &[(name, value), ("file", "test.toml"), ("name", "test")]);
        assert_eq!(output.status.code(), Some(2), "{output:?}");
        assert!(String::from_utf8_lossy(&output.stderr).contains(error), "{output:?}");
    }
}

/// Returns the action's inputs and steps as a workflow, because actionlint reads the steps of workflows only.
fn as_workflow(action: &str) -> String {
    let (_, body) = action.split_once("\ninputs:").unwrap();
    let (inputs, steps) = body.split_once("\nruns:\n  using: composite").unwrap();
    let inputs = inputs.replace('\n', "\n    ");
    let steps = steps.replace('\n', "\n  ");
    format!(
        "on:\n  workflow_dispatch:\n    inputs:{inputs}\njobs:\n  action:\n    runs-on: ubuntu-24.04{steps}"
    )
}

#[test]
#[ignore = "installs actionlint; run by `cargo verify --all`"]
fn workflow_scripts_pass_actionlint() {
    let Some(actionlint) = find_or_install("actionlint", &conda("actionlint")) else { return };
    let page = read("docs/orrery-sim/start.md");
    let mut blocks = page.split("```").filter_map(|block| block.strip_prefix("yaml\n"));
    let example = blocks.find(|block| block.contains("jobs:")).unwrap();
    let flaky_example = blocks.find(|block| block.contains("flaky:")).unwrap();

    // With the action in the same repository, the example's inputs are checked too.
    let repository = Job::new();
    for directory in [".git", ".github/workflows", "action"] {
        fs::create_dir_all(repository.path(directory)).unwrap();
    }
    let write = |name, text: String| fs::write(repository.path(name), text).unwrap();
    write("action/action.yml", read(ACTION));
    write(
        ".github/workflows/example.yml",
        example.replace("OWNER/orrery/deploy/action@COMMIT", "./action"),
    );
    write(
        ".github/workflows/flaky.yml",
        flaky_example.replace("OWNER/orrery/deploy/action@COMMIT", "./action"),
    );
    write(".github/workflows/steps.yml", as_workflow(&read(ACTION)));

    run(Command::new(actionlint).current_dir(&repository.0));
}
