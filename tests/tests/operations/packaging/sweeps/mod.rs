//! The files of `deploy/sweep`, which start the shards of a sweep on a scheduler.

mod cluster;
mod slurm;

use std::{
    fs,
    os::unix::fs::symlink,
    path::{Path, PathBuf},
    process::Command,
};

use serde_json::Value;
use tempfile::TempDir;
use tests::{
    documents::read,
    install::path_with,
    simulation::{is_supported, simulator},
};

use super::tools::run;

/// Three idle nodes, and an operation that writes a file.
const TEST: &str = r#"role = [{ name = "node", count = 3 }]
workload = { operations.ping = {}, final_reads = ["ping"], requests = 8 }
client.tool.requests.ping = ["sh", "-c", "echo pong > file && sync file"]
"#;

/// The fields of a verdict that depend on the speed of the machine.
const TIMINGS: [&str; 2] = ["cpu_seconds", "wall_seconds"];

/// A directory that all nodes share, with a simulator in it.
struct Workspace(TempDir);

impl Workspace {
    fn new(name: &str, program: &Path) -> Self {
        let workspace = Self(TempDir::new().unwrap());
        symlink(program.canonicalize().unwrap(), workspace.path(name)).unwrap();
        workspace
    }

    fn of_programs(test: &str) -> Option<Self> {
        let workspace = is_supported().then(|| Self::new("orrery-sim", simulator()))?;
        fs::write(workspace.path("test.toml"), test).unwrap();
        Some(workspace)
    }

    fn path(&self, name: &str) -> PathBuf {
        self.0.path().join(name)
    }

    fn read(&self, name: &str) -> String {
        fs::read_to_string(self.path(name)).unwrap_or_default()
    }

    fn shell(&self, script: &str) -> Command {
        let mut command = Command::new("sh");
        command.args(["-ec", script]).current_dir(&self.0).env("PATH", path_with(self.0.path()));
        command.env("HOME", self.0.path()).env("CARGO_MANIFEST_DIR", self.path("package"));
        command
    }

    /// Returns the verdict of a command that must exit with `code`, without its timings.
    fn verdict(&self, command: &str, code: i32) -> Value {
        let output = self.shell(&format!("{command} --json")).output().unwrap();
        assert_eq!(output.status.code(), Some(code), "{command}: {output:?}");

        let mut verdict: Value = serde_json::from_slice(&output.stdout).unwrap();
        verdict.as_object_mut().unwrap().retain(|field, _| !TIMINGS.contains(&field.as_str()));
        verdict
    }
}

#[test]
#[ignore = "builds orrery-sim; run by `cargo verify --long`"]
fn manifests_job_of_programs_runs_every_shard_exactly_once() {
    let Some(workspace) = Workspace::of_programs(TEST) else { return };
    let manifest = read("deploy/sweep/orrery-sim-job.yaml");
    let completions = manifest.lines().find_map(|line| line.strip_prefix("  completions: "));
    let (_, args) = manifest.split_once("- |\n").unwrap();
    let (script, _) = args.split_once("securityContext:").unwrap();

    let script = script.replace("--seeds 10000", "--seeds 5").replace("\"/shards/", "\"shards/");
    for index in 0..completions.unwrap().parse::<u32>().unwrap() {
        run(workspace.shell(&script).env("JOB_COMPLETION_INDEX", index.to_string()));
    }
    assert_eq!(
        workspace.verdict("orrery-sim merge test.toml shards/*.json", 0),
        workspace.verdict("orrery-sim run test.toml --seeds 5", 0)
    );
}
