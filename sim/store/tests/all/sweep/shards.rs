//! Sharded sweeps through the `sim` executable, and the recipes of the manual.

use std::{
    fs,
    io::Write as _,
    os::unix::fs::symlink,
    path::Path,
    process::{Command, Output},
};

use serde_json::Value;
use sim::runner::World;
use sim_engine::{
    Violation,
    low_level::{
        shard,
        sweep::{Failed, Sweep, SweepResult},
    },
};
use source_checks::documents;
use tempfile::{TempDir, tempdir};

const SIM: &str = env!("CARGO_BIN_EXE_sim");

/// A temporary directory that stands in for the checkout, with the executable in its usual place and on the `PATH`.
struct Checkout(TempDir);

impl Checkout {
    fn new() -> Self {
        let dir = tempdir().unwrap();
        let release = dir.path().join("target/sim/release");
        fs::create_dir_all(&release).unwrap();
        symlink(SIM, release.join("sim")).unwrap();
        Self(dir)
    }

    fn path(&self) -> &Path {
        self.0.path()
    }

    fn shell(&self, script: &str) -> Output {
        let dir = self.path();
        let path = std::env::var("PATH").unwrap();
        let mut command = Command::new("sh");
        command.args(["-ec", script]).current_dir(dir);
        command.env("PATH", format!("{}/target/sim/release:{path}", dir.display()));
        command.env("CARGO_MANIFEST_DIR", dir.join("sim/store")).env("HOME", dir);
        command.output().unwrap()
    }

    /// Runs a script that must exit with `code`, and returns its standard output followed by its standard error.
    fn exits(&self, code: i32, script: &str) -> String {
        let output = self.shell(script);
        let text = String::from_utf8([output.stdout, output.stderr].concat()).unwrap();
        assert_eq!(output.status.code(), Some(code), "{script}\n{text}");
        text
    }

    /// Returns the JSON report of a command that must pass, without its timings.
    fn report(&self, command: &str) -> Value {
        let output = self.shell(&format!("{command} --json"));
        assert!(output.status.success(), "{command}: {output:?}");
        let mut report: Value = serde_json::from_slice(&output.stdout).unwrap();
        for timing in ["cpu_seconds", "wall_seconds"] {
            report.as_object_mut().unwrap().remove(timing).unwrap();
        }
        report
    }

    /// Writes `1.json` and `2.json`: the shards of a 400-seed sweep with `flags`, whose results `fill` supplies.
    fn write_shards(&self, flags: &str, fill: impl Fn(usize, &mut SweepResult)) {
        self.exits(0, &format!("sim --seeds 1 {flags} --shard 1/1 --out real"));
        let real = shard::merge(&[self.path().join("real")]).unwrap();
        let whole = Sweep { seeds: 400, ..real.sweep };
        for index in 1..=2 {
            let mut swept = SweepResult { seeds: 200, ..SweepResult::default() };
            fill(index, &mut swept);
            let path = self.path().join(format!("{index}.json"));
            let part = format!("{index}/2");
            shard::write(path, part.parse().unwrap(), &whole, &real.identity, &swept).unwrap();
        }
    }
}

fn assert_four_shards_equal_one_sweep(flags: &str) {
    let checkout = Checkout::new();
    checkout
        .exits(0, &format!("for i in 1 2 3 4; do sim {flags} --shard $i/4 --out $i.json; done"));
    let merged = checkout.report("sim merge 3.json 1.json 4.json 2.json");
    assert_eq!(merged, checkout.report(&format!("sim {flags}")));
    assert!(merged["checks"]["P0"].as_u64().unwrap() > 0, "{merged}");
}

#[test]
fn four_merged_shards_give_the_report_of_one_sweep() {
    assert_four_shards_equal_one_sweep("--from 5 --seeds 10");
    assert_four_shards_equal_one_sweep("--seeds 3 --nodes 3 --ops 60 --level quorum");
}

#[cfg(madsim)]
#[test]
fn full_server_shards_give_the_report_of_one_sweep() {
    assert_four_shards_equal_one_sweep("--seeds 4 --world full");
}

#[test]
fn merge_judges_coverage_over_all_shards_together() {
    let checkout = Checkout::new();
    let gates = World::Node.gates(None);
    let cover_half = |index: usize, swept: &mut SweepResult| {
        for gate in gates.iter().skip(index - 1).step_by(2) {
            swept.tally.add(gate.topic, gate.any_of[0].clone());
        }
    };
    checkout.write_shards("", cover_half);
    assert!(checkout.exits(0, "sim merge *.json").contains("verdict: all properties held"));
    checkout.write_shards("", |_, swept| cover_half(1, swept));
    assert!(checkout.exits(1, "sim merge *.json").contains("verdict: not covered"));
}

#[test]
fn shard_of_a_large_sweep_does_not_judge_coverage() {
    let text = Checkout::new().exits(0, "sim --seeds 400 --shard 1/400 --out 1.json");
    assert!(text.contains("verdict: no seed of shard 1/400 failed"), "{text}");
}

#[test]
fn merge_prints_replay_commands_with_the_flags_of_the_shards() {
    let checkout = Checkout::new();
    for flags in ["--nodes 3 --replication 2 --ops 20 --level quorum", "--focused"] {
        checkout.write_shards(flags, |index, swept| {
            let violation = Violation::new("P3", "stale read");
            swept.failed.push(Failed { seed: index as u64 * 150, violation });
        });
        let text = checkout.exits(1, "sim merge *.json");
        assert!(text.contains(&format!("cargo sim replay --seed 300 {flags}\n")), "{text}");
        assert!(text.contains("verdict: 2 of 400 seeds failed"), "{text}");
    }
}

#[test]
fn merge_counts_and_shrinks_each_distinct_failure() {
    let checkout = Checkout::new();
    checkout.write_shards("--ops 20", |index, swept| {
        let failures: &[_] = if index == 1 { &[(7, "P3"), (9, "P1")] } else { &[(300, "P3")] };
        for (seed, property) in failures {
            swept.failed.push(Failed { seed: *seed, violation: Violation::new(*property, "bad") });
        }
    });

    let text = checkout.exits(1, "sim merge *.json");
    for (count, seed) in [(2, 7), (1, 9)] {
        let lines = format!("in {count} of 400 seeds: bad\n  cargo sim replay --seed {seed} ");
        assert!(text.contains(&lines), "{text}");
    }
    // The seeds do not really fail.
    assert_eq!(text.matches("nothing to shrink").count(), 2, "{text}");
}

#[test]
fn terminated_and_killed_shard_continues_to_the_report_of_one_sweep() {
    let checkout = Checkout::new();
    let sweep = "sim --seeds 8 --nodes 3 --ops 20 --jobs 1";
    let shard = format!("{sweep} --shard 1/1 --out 1.json --resume");

    // The log of one seed is a pipe, which holds the shard back until it has its signal.
    let signal_before_seed = |signal, seed: u64| {
        let previous = seed - 1;
        format!(
            "mkdir {signal}; mkfifo {signal}/seed-{seed}.log; {shard} --logs {signal} & shard=$!
             until [ -e {signal}/seed-{previous}.log ]; do kill -0 $shard; sleep 0.01; done
             kill -{signal} $shard
             cat > /dev/null 2>&1 < {signal}/seed-{seed}.log & reader=$!
             code=0; wait $shard || code=$?
             kill $reader || true; exit $code"
        )
    };

    let text = checkout.exits(143, &signal_before_seed("TERM", 2));
    assert!(text.contains("verdict: none: SIGTERM interrupted shard 1/1"), "{text}");
    checkout.exits(137, &signal_before_seed("KILL", 6));
    assert!(checkout.exits(2, "sim merge 1.json").contains("again with --resume"));
    assert!(checkout.exits(2, &format!("{shard} --level all")).contains("cannot resume 1.json"));

    checkout.exits(0, &shard);
    assert!(!checkout.exits(0, &shard).contains("simulating"));
    assert_eq!(checkout.report("sim merge 1.json"), checkout.report(sweep));
}

#[test]
fn merge_accepts_a_shard_that_its_time_budget_has_ended() {
    let checkout = Checkout::new();
    checkout.exits(0, "sim --seeds 900000 --ops 20 --shard 1/1 --out 1.json --time 1s");

    let report = checkout.report("sim merge 1.json");
    assert_eq!(report["planned_seeds"], 900_000);
    let line = format!("{} of 900000 seeds ran within the time budget", report["seeds"]);
    assert!(checkout.exits(0, "sim merge 1.json").contains(&line));
}

#[test]
fn merge_refuses_files_that_are_not_one_sweep() {
    let checkout = Checkout::new();
    checkout.exits(
        0,
        "for i in 1 2; do sim --seeds 2 --ops 20 --shard $i/2 --out $i.json; done
         sim --seeds 2 --ops 21 --shard 2/2 --out other.json
         head -c 100 2.json > cut.json
         sim --seeds 1 --ops 20 --shard 1/1 --out old.json",
    );
    let path = checkout.path().join("old.json");
    let mut old = shard::merge(std::slice::from_ref(&path)).unwrap();
    old.identity.build = "older".into();
    shard::write(path, "1/1".parse().unwrap(), &old.sweep, &old.identity, &old.swept).unwrap();
    for (files, expected) in [
        ("1.json", "missing: 2/2"),
        ("1.json 2.json 2.json", "shard 2/2 is repeated"),
        ("1.json cut.json", "cut.json is truncated"),
        ("1.json other.json", "the setting ops differs (21 and 20)"),
        ("old.json", "old.json comes from build older"),
    ] {
        let text = checkout.exits(2, &format!("sim merge {files}"));
        assert!(text.contains(expected), "{files}: {text}");
    }
}

#[test]
fn invalid_options_are_refused_before_any_seed_runs() {
    let checkout = Checkout::new();
    for (arguments, expected) in [
        ("--shard 0/4 --out a", "numbered from 1/4 to 4/4"),
        ("--shard 1/4", "--out"),
        ("--out a", "--shard"),
        ("--seeds 3 --resume", "--shard"),
        ("--shard 1/4 --out a --time 0", "at least 1s"),
        ("--sample --seeds 3", "cannot be used with"),
        ("--sample --mix 2", "cannot be used with"),
        ("--shard 1/4 --out a --fresh", "give every shard --from"),
        ("--shard 1/4 --out target", "not a regular file"),
        ("replay --seed 1 --log a --html a", "given twice"),
    ] {
        let text = checkout.exits(2, &format!("sim {arguments}"));
        assert!(text.contains(expected), "{arguments}: {text}");
        assert!(!text.contains("simulating"), "{arguments}: {text}");
    }
}

#[test]
fn manual_recipe_for_gnu_parallel_equals_one_sweep() {
    let checkout = Checkout::new();
    if !checkout.shell("parallel --version").stdout.starts_with(b"GNU parallel") {
        // Write to stderr directly, because the test runner captures the output of passing tests.
        let message = b"SKIPPED: the GNU parallel recipe, because parallel is not installed\n";
        return std::io::stderr().write_all(message).unwrap();
    }

    let page = documents::read("docs/design/verification.md");
    let (_, section) = page.split_once("## GNU parallel\n\n```sh\n").unwrap();
    let (recipe, _) = section.split_once("```").unwrap();
    let recipe = recipe.replace("cargo sim", "sim").replace("--seeds 4000", "--seeds 8");
    assert!(checkout.exits(0, &recipe).contains("verdict: all properties held"));
    assert_eq!(checkout.report("sim merge target/shards/*.json"), checkout.report("sim --seeds 8"));
}

#[test]
fn manual_job_for_kubernetes_runs_every_shard_exactly_once() {
    let manifest = documents::read("deploy/sweep/sim-job.yaml");
    let checkout = Checkout::new();
    let completions = manifest.lines().find_map(|line| line.strip_prefix("  completions: "));
    let (_, args) = manifest.split_once("- |\n").unwrap();
    let (script, _) = args.split_once("resources:").unwrap();
    let script = script.replace("--seeds 100000", "--seeds 5").replace("\"/shards/", "\"shards/");
    for index in 0..completions.unwrap().parse::<u32>().unwrap() {
        checkout.exits(0, &format!("JOB_COMPLETION_INDEX={index}\n{script}"));
    }
    assert_eq!(checkout.report("sim merge shards/*.json"), checkout.report("sim --seeds 5"));
}
