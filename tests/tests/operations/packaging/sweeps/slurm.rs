//! The job array, on a real Slurm.

#![allow(clippy::print_stdout, reason = "the test runner captures the output")]

use std::process::Command;

use serde_json::Value;
use tests::{
    documents::root,
    engines::{QUICK_BUILD, run_cargo},
};

use super::{
    TEST, Workspace,
    cluster::{NODES, Slurm, wait_until},
};
use crate::packaging::tools::{deploy, run};

const SHARDS: u32 = 4;

/// Returns the command that submits a sweep, whose first word is a program of the workspace.
fn sbatch(slurm: &Slurm, workspace: &Workspace, flag: &str, sweep: &str) -> Command {
    let mut sbatch = slurm.command("sbatch");
    sbatch.args([flag, &format!("--array=1-{SHARDS}")]).arg(deploy("sweep/slurm.sh"));
    sbatch.arg("shards").args(format!("./{sweep}").split(' ')).current_dir(&workspace.0);
    sbatch
}

/// A sweep whose tasks are on a cluster.
struct Array<'a> {
    slurm: &'a Slurm,
    workspace: &'a Workspace,
    job: String,
}

impl<'a> Array<'a> {
    fn submit(slurm: &'a Slurm, workspace: &'a Workspace, sweep: &str) -> Self {
        let job = run(&mut sbatch(slurm, workspace, "--parsable", sweep)).trim().into();
        Self { slurm, workspace, job }
    }

    fn log(&self, task: u32) -> String {
        self.workspace.read(&format!("slurm-{}_{task}.out", self.job))
    }

    fn id(&self, task: u32) -> String {
        format!("{}_{task}", self.job)
    }

    /// Returns whether a task's file has some of its seeds, but not all.
    fn is_partial(&self, task: u32) -> bool {
        let file =
            serde_json::from_str::<Value>(&self.workspace.read(&format!("shards/{task}.json")));
        file.is_ok_and(|file| file["contents"]["remainder"].is_object())
    }

    fn wait_for_progress(&self, task: u32) {
        wait_until("a shard saves its progress", || {
            assert!(!self.slurm.is_idle(), "the shard was never partial:\n{}", self.log(task));
            self.is_partial(task)
        });
    }

    /// Requeues a task. If it is running, Slurm first sends SIGTERM to all its processes, as in a preemption.
    fn requeue(&self, task: u32) {
        run(self.slurm.command("scontrol").args(["requeue", &self.id(task)]));
    }

    /// Sends SIGKILL to the simulator of a task, and waits until Slurm has noticed.
    fn kill(&self, task: u32) {
        run(self.slurm.command("scancel").args(["--batch", "--signal=KILL", &self.id(task)]));
        wait_until("the killed task ends", || {
            let tasks = self.slurm.query("squeue", &["--array", "--format=%i"]);
            tasks.is_some_and(|tasks| tasks.lines().all(|other| other != self.id(task)))
        });
    }

    /// Waits for all tasks, and returns the first line of each of their attempts.
    fn finish(&self) -> Vec<String> {
        wait_until("the array ends", || self.slurm.is_idle());
        let logs: String = (1..=SHARDS).map(|task| self.log(task)).collect();
        logs.lines().filter(|line| line.contains(", restart ")).map(String::from).collect()
    }
}

/// Runs a sweep as an array in which one task is killed and another preempted, and compares its merge with one process.
fn assert_array_equals_one_process(slurm: &Slurm, workspace: &Workspace, sweep: &str, merge: &str) {
    let array = Array::submit(slurm, workspace, sweep);

    array.wait_for_progress(1);
    array.kill(1);
    assert!(array.is_partial(1), "the kill came too late:\n{}", array.log(1));
    array.requeue(1);

    array.wait_for_progress(3);
    array.requeue(3);

    let attempts = array.finish();
    println!("{sweep}\n  {}", attempts.join("\n  "));
    assert!(array.log(3).contains("SIGTERM"), "the preemption came too late:\n{}", array.log(3));
    assert_eq!(attempts.iter().filter(|line| line.ends_with("restart 1")).count(), 2);
    for node in NODES {
        assert!(attempts.iter().any(|line| line.contains(node)), "{node} has had no task");
    }

    let merged = workspace.verdict(&format!("{merge} shards/*.json"), 0);
    assert_eq!(merged, workspace.verdict(sweep, 0));
    println!(
        "  merged, and as one process: {}; {} seeds, log hash {}",
        merged["verdict"], merged["seeds"], merged["log_hash"]
    );
}

#[test]
#[ignore = "needs Slurm; run by `cargo verify --long`"]
fn requeued_array_of_programs_merges_to_the_verdict_of_one_process() {
    let Some(slurm) = Slurm::start() else { return };
    let Some(workspace) = Workspace::of_programs(TEST) else { return };

    let sweep = "orrery-sim run test.toml --seeds 120";
    assert_array_equals_one_process(&slurm, &workspace, sweep, "orrery-sim merge test.toml");
}

#[test]
#[ignore = "needs Slurm; run by `cargo verify --long`"]
fn requeued_array_of_the_store_merges_to_the_verdict_of_one_process() {
    let Some(slurm) = Slurm::start() else { return };

    // This is the build of `cargo sim-quick`, whose few seeds leave time to interrupt a shard.
    run_cargo(&[&["build", "-p", "sim", "--bin", "sim"][..], &QUICK_BUILD].concat());
    let workspace = Workspace::new("sim", &root().join("target/sim/debug/sim"));
    assert_array_equals_one_process(&slurm, &workspace, "sim --seeds 40", "sim merge");
}

#[test]
#[ignore = "needs Slurm; run by `cargo verify --long`"]
fn failing_seeds_fail_the_array_and_its_merge() {
    // The node exits if it finds the directory of its first start.
    let test = r#"role = [{ name = "node", command = ["sh", "-c", "mkdir started && sync && exec sleep 999"] }]
assertions = true
budget.shrink_runs = 0"#;
    let Some(slurm) = Slurm::start() else { return };
    let Some(workspace) = Workspace::of_programs(test) else { return };

    let sweep = "orrery-sim run test.toml --seeds 8";
    let output = sbatch(&slurm, &workspace, "--wait", sweep).output().unwrap();
    assert_eq!(output.status.code(), Some(1), "{output:?}");

    let merged =
        workspace.verdict("orrery-sim merge test.toml shards/*.json --directory merged", 1);
    let single = workspace.verdict(&format!("{sweep} --keep-going --directory single"), 1);
    assert_eq!(merged["violation"]["property"], "exit");
    for field in ["violation", "seed", "failed_seeds", "swept_seeds"] {
        assert_eq!(merged[field], single[field], "{field}");
    }
}

#[test]
fn script_refuses_all_but_a_full_array() {
    let start = |arguments: &[&str], [min, max, count]: [&str; 3]| {
        let mut command = Command::new(deploy("sweep/slurm.sh"));
        command.args(arguments).env_clear().env("PATH", "/usr/bin:/bin");
        command.envs([("SLURMD_NODENAME", "node"), ("SLURM_CPUS_ON_NODE", "8")]);
        for (name, value) in [("ID", max), ("MIN", min), ("MAX", max), ("COUNT", count)] {
            command.env(format!("SLURM_ARRAY_TASK_{name}"), value);
        }
        command
    };
    let arguments = ["my shards", "printf", "%s,"];

    let flags = run(&mut start(&arguments, ["1", "4", "4"]));
    assert_eq!(flags, "--jobs,8,--shard,4/4,--out,my shards/4.json,--resume,");

    for (arguments, array, error) in [
        (&arguments[..1], ["1", "4", "4"], "usage"),
        (&arguments[..], ["", "", ""], "--array=1-N"),
        (&arguments[..], ["0", "3", "4"], "--array=1-N"),
        (&arguments[..], ["3", "3", "1"], "--array=1-N"),
        (&arguments[..], ["1", "7", "3"], "--array=1-N"),
    ] {
        let output = start(arguments, array).output().unwrap();
        assert_eq!(output.status.code(), Some(2), "{array:?}: {output:?}");
        assert!(String::from_utf8_lossy(&output.stderr).contains(error), "{output:?}");
    }
}
