//! Determinism: a seed yields a byte-identical event log when rerun on the same thread, on a new thread, in a new
//! process, and as part of a sweep.

use std::{
    fs,
    path::{Path, PathBuf},
    process::Command,
    thread,
};

use sim::{
    generate::{self, Fixed},
    runner::nodes::run,
};
use sim_engine::low_level::log::first_difference;

/// The seeds of each sweep that two processes compare.
const COMPARED_SEEDS: u64 = 4;

fn log(seed: u64) -> String {
    run(&generate::scenario(seed, &Fixed::default()), true).text.unwrap()
}

/// Asserts that two logs are equal, reporting the first event that differs.
pub fn same(one: &str, other: &str, context: &str) {
    if let Some(difference) = first_difference(one, other) {
        panic!("{context}: {difference}");
    }
}

#[test]
fn logs_are_identical_across_threads_and_processes() {
    compare_threads_and_processes(6);
}

#[test]
#[ignore = "repeats a test at a larger size; run by `cargo verify --long`"]
fn determinism_campaign_of_nodes_passes() {
    compare_threads_and_processes(50);
}

fn compare_threads_and_processes(seeds: u64) {
    let dir = tempfile::tempdir().unwrap();
    let output = Command::new(env!("CARGO_BIN_EXE_sim"))
        .args(["--seeds", &seeds.to_string(), "--jobs", "3", "--logs"])
        .arg(dir.path())
        .output()
        .unwrap();
    assert!(output.status.success(), "{}", String::from_utf8_lossy(&output.stdout));
    for seed in 0..seeds {
        let first = log(seed);
        assert!(first.lines().count() > 20, "the log of seed {seed} is nearly empty");
        same(&first, &log(seed), &format!("seed {seed}, rerun on the same thread"));
        let fresh = thread::spawn(move || log(seed)).join().unwrap();
        same(&first, &fresh, &format!("seed {seed}, on a fresh thread"));
        let other = fs::read_to_string(dir.path().join(format!("seed-{seed}.log"))).unwrap();
        same(&first, &other, &format!("seed {seed}, in a sweep in another process"));
    }
}

#[test]
fn different_seeds_give_different_logs_and_hashes() {
    let verdict = |seed| run(&generate::scenario(seed, &Fixed::default()), true);
    let one = verdict(1);
    let other = verdict(2);
    assert_ne!(one.text, other.text);
    assert_ne!(one.hash, other.hash);
    // The hash covers the same events whether or not the text is kept.
    let without_text = run(&generate::scenario(1, &Fixed::default()), false);
    assert_eq!(without_text.hash, one.hash);
    assert_eq!(without_text.events, one.events);
}

#[test]
fn replay_log_matches_sweep_log() {
    let dir = tempfile::tempdir().unwrap();
    let path = dir.path().join("a.log");
    let replayed = Command::new(env!("CARGO_BIN_EXE_sim"))
        .args(["replay", "--seed", "7", "--log"])
        .arg(&path)
        .output()
        .unwrap();
    assert!(replayed.status.success(), "{}", String::from_utf8_lossy(&replayed.stdout));
    same(&fs::read_to_string(&path).unwrap(), &log(7), "seed 7, in a replay");
}

/// Runs `sim` in a directory, and returns its output. The other process differs in environment, limits and umask.
fn sim_in(dir: &Path, is_other: bool, args: &str) -> String {
    let mut command = Command::new("sh");
    let mut setup = "";
    if is_other {
        setup = "ulimit -n 250 && ulimit -s 4096 && umask 077 &&";
        command.env_clear().env("TMPDIR", dir).env("HOME", dir);
        command.envs([("TZ", "Asia/Tokyo"), ("HOSTNAME", "other"), ("RUST_LOG", "trace")]);
    }
    command.args(["-c", &format!("{setup} exec \"$0\" {args}"), env!("CARGO_BIN_EXE_sim")]);
    let output = command.current_dir(dir).output().unwrap();
    let text = String::from_utf8(output.stdout).unwrap();
    assert!(output.status.success(), "{args}: {text}{}", String::from_utf8_lossy(&output.stderr));
    text
}

/// Runs `sim --json` in two processes at once, the second with two jobs in place of `JOBS`. Asserts that they print the same
/// log hash, and write the same files. Returns the contents of those.
fn compare_processes(args: &str, files: &[String]) -> Vec<String> {
    let run = |jobs: usize| {
        let dir = tempfile::TempDir::with_prefix("dir".repeat(jobs)).unwrap();
        let args = format!("{args} --json").replace("JOBS", &jobs.to_string());
        let report: serde_json::Value =
            serde_json::from_str(&sim_in(dir.path(), jobs > 1, &args)).unwrap();
        let texts = files.iter().map(|name| fs::read_to_string(dir.path().join(name)).unwrap());
        (report["log_hash"].as_str().unwrap().to_string(), texts.collect::<Vec<_>>())
    };
    let ((hash, texts), (other_hash, other_texts)) = thread::scope(|scope| {
        let other = scope.spawn(|| run(2));
        (run(1), other.join().unwrap())
    });
    for (name, (one, other)) in files.iter().zip(texts.iter().zip(&other_texts)) {
        same(one, other, &format!("{name} of `sim {args}`"));
    }
    // For full servers, the hash also covers every byte on the network.
    assert_eq!(hash, other_hash, "the log hashes of `sim {args}` differ between processes");
    texts
}

/// Compares a plain and a focused sweep across processes, and returns their logs.
fn compare_sweeps(world: &str) -> Vec<String> {
    let logs = Vec::from_iter((0..COMPARED_SEEDS).map(|seed| format!("seed-{seed}.log")));
    let sweep = format!("--world {world} --seeds {COMPARED_SEEDS} --jobs JOBS --logs .");
    ["", "--focused"].map(|kind| compare_processes(&format!("{sweep} {kind}"), &logs)).concat()
}

#[test]
fn node_sweeps_are_identical_across_processes() {
    compare_sweeps("node");
    compare_processes("--aimed --seeds 4 --jobs JOBS --logs .", &["seed-3.log".into()]);
}

#[cfg(madsim)]
#[test]
fn full_server_sweeps_are_identical_across_processes() {
    compare_processes("--runbook --seeds 5 --jobs JOBS --logs .", &["seed-4.log".into()]);

    let logs = compare_sweeps("full").concat();
    for text in ["INFO # Server", " process_id:", " data_folder:", " maxmemory:", " used_cpu_user:"]
    {
        assert!(logs.contains(text), "no server replied with {text:?}");
    }
}

#[cfg(madsim)]
#[test]
fn every_drill_is_identical_across_processes() {
    use sim::{runner::World, scenario::Drill};
    use strum::VariantNames as _;

    let drill_of = |seed| World::Full.fit(generate::focus::scenario(seed)).cluster.drill;
    for name in Drill::VARIANTS {
        let seed = (0..1_000).find(|seed| drill_of(*seed).map(<&str>::from) == Some(name));
        let seed = seed.unwrap_or_else(|| panic!("no seed has the drill {name}"));
        // The timeline has the servers' own log lines, which the hash does not cover.
        let args = format!("replay --world full --focused --seed {seed} --log log --html timeline");
        let texts = compare_processes(&args, &["log".into(), "timeline".into()]);
        assert!(texts[0].contains("--- drill"), "seed {seed} did not run the drill {name}");
    }
}

/// Source text that reads the real process or host, or keeps state across runs. The runtime itself replaces `Instant` and
/// the seeds of hash maps.
const HOST_ACCESS: [&str; 22] = [
    "process::id",
    "std::process::{",
    "std::env",
    "env::var",
    "env::args",
    "current_dir(",
    "current_exe(",
    "temp_dir(",
    "available_parallelism",
    "thread::current",
    "rustix::process",
    "rustix::system",
    "getrlimit",
    "gethostname",
    "getrandom::",
    "SystemTime::now",
    "\"/proc",
    "\"/sys",
    ".ino()",
    ":p}",
    "as_ptr(",
    " static ",
];

/// The parts of `kv/src` that implement the platform, or that no simulation runs.
const UNCHECKED: [&str; 7] = ["server/platform", "simnet", "bin", "cli", "client", "log", "tls"];

/// The uses of [`HOST_ACCESS`] that cannot influence a run, in order.
const HARMLESS: [(&str, &str); 7] = [
    // A constant table.
    ("core/ring/slot.rs", " static "),
    // These two only compare for equality.
    ("core/shard/state/pulls.rs", "as_ptr("),
    ("journal/directory.rs", ".ino()"),
    // Thread-local, and set by each run.
    ("knobs.rs", " static "),
    // Built only under loom.
    ("node/sync/lock_sites.rs", " static "),
    // Thread-local, and empty between steps.
    ("node/sync/ordered.rs", " static "),
    // Read only for the cgroups that the platform reports.
    ("server/stats/process.rs", "\"/sys"),
];

/// Returns the files under a path in order, without tests.
fn source_files(path: &Path) -> Vec<PathBuf> {
    if path.file_stem().is_some_and(|name| name == "tests") {
        return Vec::new();
    }
    let Ok(entries) = fs::read_dir(path) else { return vec![path.into()] };
    let mut files = Vec::from_iter(entries.flat_map(|entry| source_files(&entry.unwrap().path())));
    files.sort();
    files
}

/// Two processes on one machine agree on its name, CPU count and memory, so comparing them cannot reveal such a leak.
#[test]
fn store_reads_its_host_only_through_the_platform() {
    let root = Path::new(env!("CARGO_MANIFEST_DIR")).join("../../kv/src");
    let files = source_files(&root);
    let mut found = Vec::new();
    for path in files.iter().filter(|path| path.extension().is_some_and(|it| it == "rs")) {
        let name = path.strip_prefix(&root).unwrap();
        if UNCHECKED.iter().any(|part| name.starts_with(part)) {
            continue;
        }
        let text = fs::read_to_string(path).unwrap();
        let lines = text.lines().map(str::trim).take_while(|line| *line != "mod tests {");
        let code = Vec::from_iter(lines.filter(|line| !line.starts_with("//"))).join(" ");
        let uses = HOST_ACCESS.into_iter().filter(|access| code.contains(access));
        found.extend(uses.map(|access| (name.to_str().unwrap(), access)));
    }
    assert_eq!(found, HARMLESS, "move the new access to kv/src/server/platform");
}
