//! Shards that a time budget or the death of their process ends, and that continue.

use std::{
    fs,
    path::{Path, PathBuf},
    process::ExitCode,
    sync::Mutex,
    time::Duration,
};

use harness::{
    Input, Io, NoMessage, Node, Sim, Spec as _, Violation,
    low_level::{
        shard::{self, Identity, ShardError},
        sweep::{Failed, Sweep, sweep},
    },
    sharding::{ShardEnd, ShardRun, distinct_failures},
    specs::Counter,
};
use tempfile::tempdir;

use super::{assert_same, error, identity, invented, seeds};

fn resumed(path: &Path, whole: &Sweep, time_limit: Option<Duration>) -> ShardRun {
    let shard = "1/1".parse().unwrap();
    ShardRun::new(path, shard, whole, &identity(), time_limit).unwrap().resume().unwrap()
}

#[test]
fn killed_shard_runs_only_its_unfinished_seeds() {
    let dir = tempdir().unwrap();
    let [path, killed] = ["1.json", "killed.json"].map(|name| dir.path().join(name));
    let whole = seeds(10, 20);

    // Seed 10 waits until the file with seed 11 is copied, so the copy has a gap.
    let run = |seed, keep_text| {
        if seed == 12 && !killed.exists() {
            fs::hard_link(&path, &killed).unwrap();
        }
        while seed == 10 && !killed.exists() {
            std::thread::sleep(Duration::from_millis(1));
        }
        invented(seed, keep_text)
    };
    resumed(&path, &whole, None).sweep(run, |_| {}).unwrap();
    let paths = [killed];
    assert!(error(&paths).contains("interrupted after 1 of 20 seeds"), "{}", error(&paths));

    fs::write(dir.path().join(".killed.json.0.tmp"), "a write that was cut off").unwrap();
    let ran = Mutex::new(Vec::new());
    let run = |seed, keep_text| {
        ran.lock().unwrap().push(seed);
        invented(seed, keep_text)
    };
    let (_, end) = resumed(&paths[0], &whole, None).sweep(run, |_| {}).unwrap();

    assert_eq!(end, ShardEnd::Complete);
    assert!(!ran.into_inner().unwrap().contains(&11));
    assert_same(&shard::merge(&paths).unwrap().swept, &sweep(&whole, invented, |_| {}).unwrap());
    assert_eq!(fs::read_dir(&dir).unwrap().count(), 2);
}

#[test]
fn spent_budget_finishes_a_shard_until_it_is_raised() {
    let dir = tempdir().unwrap();
    let paths = [dir.path().join("1.json")];
    let whole = seeds(0, 9);

    let (swept, end) =
        resumed(&paths[0], &whole, Some(Duration::ZERO)).sweep(invented, |_| {}).unwrap();
    assert_eq!((swept.seeds, end), (1, ShardEnd::OutOfTime));
    let merged = shard::merge(&paths).unwrap();
    assert_eq!((merged.swept.seeds, merged.sweep.seeds), (1, 9));
    assert_eq!(resumed(&paths[0], &whole, Some(Duration::ZERO)).finished().unwrap().1, end);

    let raised = resumed(&paths[0], &whole, Some(Duration::from_secs(600)));
    assert!(raised.finished().is_none());
    raised.sweep(invented, |_| {}).unwrap();

    let (swept, end) = resumed(&paths[0], &whole, None).finished().unwrap();
    assert_eq!(end, ShardEnd::Complete);
    assert_same(&swept, &sweep(&whole, invented, |_| {}).unwrap());
    assert!(fs::read_to_string(&paths[0]).unwrap().starts_with(r#"{"shard_format":1,"#));
}

#[test]
fn stored_file_of_version_2_continues() {
    let dir = tempdir().unwrap();
    let paths = [dir.path().join("1.json")];
    let whole = seeds(6, 5);
    fs::write(&paths[0], include_str!("version-2.json")).unwrap();
    assert_eq!(shard::merge(&paths).unwrap().swept.seeds, 1);

    resumed(&paths[0], &whole, None).sweep(invented, |_| {}).unwrap();
    assert_same(&shard::merge(&paths).unwrap().swept, &sweep(&whole, invented, |_| {}).unwrap());
}

#[test]
fn file_of_another_shard_sweep_or_build_is_not_resumed() {
    let dir = tempdir().unwrap();
    let path = dir.path().join("1.json");
    resumed(&path, &seeds(0, 4), None).sweep(invented, |_| {}).unwrap();

    let other_build = Identity { build: "xyz".into(), ..identity() };
    for (shard, whole, identity, expected) in [
        ("1/2", seeds(0, 4), identity(), "it holds shard 1/1, and not 1/2"),
        ("1/1", seeds(1, 4), identity(), "the first seed differs (0 and 1)"),
        ("1/1", seeds(0, 4), other_build, "the build differs (abc and xyz)"),
    ] {
        let run = ShardRun::new(&path, shard.parse().unwrap(), &whole, &identity, None).unwrap();
        let error = run.resume().err().unwrap();
        assert!(matches!(error, ShardError::NotResumable { .. }), "{error}");
        assert!(error.to_string().contains(expected), "{error}");
    }
}

#[test]
fn distinct_failures_keep_their_first_seed_and_their_count() {
    let failed = |(seed, property)| Failed { seed, violation: Violation::new(property, "") };
    let all = [(3, "order"), (5, "liveness"), (8, "order")].map(failed);
    let groups = distinct_failures(&all).into_iter().map(|(first, count)| (first.seed, count));
    assert_eq!(Vec::from_iter(groups), [(3, 2), (5, 1)]);
}

/// A counter that exists only in memory.
struct Server(Counter);

impl Node for Server {
    type Message = NoMessage;
    type Record = ();
    type Spec = Counter;

    fn start(_: &mut Io<Self>, _: Vec<()>) -> Self {
        Self(Counter::default())
    }

    fn step(&mut self, input: Input<Self>, io: &mut Io<Self>) {
        if let Input::Request(id, request) = input {
            io.reply(id, self.0.apply(&request));
        }
    }
}

#[test]
fn shard_with_a_budget_counts_aimed_runs_as_one_process_does() {
    let dir = tempdir().unwrap();
    let sim = Sim::<Server>::new().without_crashes().seeds(6).directory(dir.path());
    let run_shard = |index: u32| -> PathBuf {
        let path = dir.path().join(format!("{index}.json"));
        let shard = format!("{index}/2");
        let arguments = [
            "test",
            "--shard",
            &shard,
            "--out",
            path.to_str().unwrap(),
            "--resume",
            "--time",
            "1h",
        ];
        assert_eq!(sim.clone().main_with(arguments), ExitCode::SUCCESS);
        path
    };

    let merged = shard::merge(&[run_shard(1), run_shard(2)]).unwrap();
    assert_same(&merged.swept, &sim.run().unwrap().swept);
}

#[test]
#[cfg(target_os = "linux")]
fn command_line_in_a_test_leaves_signals_alone() {
    let dir = tempdir().unwrap();
    let sim = Sim::<Server>::new().without_crashes().directory(dir.path());
    assert_eq!(sim.main_with(["test", "--seeds", "1"]), ExitCode::SUCCESS);

    // Bit N - 1 stands for signal N.
    let status = fs::read_to_string("/proc/self/status").unwrap();
    let mask = status.lines().find_map(|line| line.strip_prefix("SigCgt:")).unwrap();
    assert_eq!(u64::from_str_radix(mask.trim(), 16).unwrap() & (1 << 1 | 1 << 14), 0);
}
