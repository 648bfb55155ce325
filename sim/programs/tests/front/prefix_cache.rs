//! The prefix cache changes no log and no verdict, and leaves no process behind.

use std::{
    fs,
    process::Stdio,
    sync::{Arc, Mutex},
    time::{Duration, Instant},
};

use harness::{
    Failure, RequestId, Role, Spec, Summary, Violation,
    guest::{Guest, Hosted, Machine, Phase, ProgramTraits},
};

use super::command::{Directory, can_run, is_progress};

/// Two processes with two threads each, which count in their own memory and in a file that both have mapped.
const SERVER: &str = r#"import _thread, mmap, os, time
file = os.open("counter", os.O_RDWR | os.O_CREAT)
os.ftruncate(file, 4096)
shared = mmap.mmap(file, 4096)
ticks = os.open("ticks", os.O_WRONLY | os.O_CREAT | os.O_APPEND)
os.fork()

def count():
    for own in range(1000):
        shared[0] = (shared[0] + 1) % 256
        os.write(ticks, b"%d %d %d\n" % (own, shared[0], os.urandom(1)[0]))
        time.sleep(0.3)

_thread.start_new_thread(count, ())
count()
"#;

/// The tool saves without an fsync.
const TEST: &str = r#"role = [{ name = "node", command = ["/usr/bin/python3", "-S", "{here}/server.py"] }]
workload = { name = "set", requests = 6, warm_up = "1s" }
client.tool.requests.add = ["sh", "-c", "echo $0, >> set", "{value}"]
client.tool.requests.read = ["sh", "-c", "all=$(cat set | tr -d '\\n\\000'); echo [${all%,}]"]
"#;

fn directory(faults: &str) -> Option<Directory> {
    let directory = can_run(&["/usr/bin/python3"]).then(Directory::new)?;

    // Python lists this directory, and must not see the cache appear.
    std::fs::create_dir(directory.path("cache")).unwrap();
    directory.write("test.toml", format!("{TEST}{faults}"));
    directory.write("server.py", SERVER);
    Some(directory)
}

const WITHOUT_POWER_FAILURES: &str = "faults.power_failure_nodes = 0";

#[test]
fn sweep_has_the_same_logs_without_the_cache() {
    let Some(directory) = directory(WITHOUT_POWER_FAILURES) else { return };
    let [cached, cold] = ["--jobs=3", "--no-prefix-cache"].map(|flag| {
        directory.run(&format!("run test.toml --from 13 --seeds 5 --json {flag}")).exits_with(0)
    });

    assert_eq!(cached.stderr, "");
    assert_eq!(cached.json()["log_hash"].as_str().unwrap(), cold.json()["log_hash"]);
}

#[test]
#[ignore = "takes ten seconds or more; run by `cargo verify --long`"]
fn long_each_run_of_shrinking_equals_its_cold_start() {
    let Some(directory) = directory("") else { return };
    let output = directory
        .command("run test.toml --seeds 20")
        .env("HARNESS_CHECK_CACHE", "1")
        .output()
        .unwrap();

    let errors = String::from_utf8_lossy(&output.stderr);
    let is_expected = |line: &str| line.contains("regressions/test/progress/") || is_progress(line);
    assert!(errors.lines().all(is_expected), "{errors}");

    let story = String::from_utf8_lossy(&output.stdout);
    assert!(story.contains("1 operation, 1 fault"), "{story}");
}

#[test]
#[ignore = "takes ten seconds or more; run by `cargo verify --long`"]
fn long_family_shares_its_boot_and_nothing_later() {
    let Some(directory) = directory(WITHOUT_POWER_FAILURES) else { return };
    let [first, sibling, stranger] = [0, 2, 18].map(|seed| {
        directory.run(&format!("replay test.toml --seed {seed} --files {seed}")).exits_with(0);
        Vec::from_iter(directory.read(&format!("{seed}/node/ticks")).lines().map(str::to_owned))
    });

    // Each of the four threads ticks four times in the warm-up. The last number of a line is random.
    assert_eq!(first[..16], sibling[..16]);
    assert_ne!(first[..16], stranger[..16]);
    let later = |lines: &[String]| {
        let mut numbers = Vec::from_iter(
            lines[16..20].iter().map(|line| line.rsplit(' ').next().unwrap().to_owned()),
        );
        numbers.sort();
        numbers
    };
    assert_ne!(later(&first), later(&sibling));
}

/// Returns the children of a process that run Python without a tracer.
pub(super) fn snapshots_of(parent: u32) -> Vec<String> {
    let threads = fs::read_dir(format!("/proc/{parent}/task")).into_iter().flatten().flatten();
    let children: String =
        threads.filter_map(|it| fs::read_to_string(it.path().join("children")).ok()).collect();

    let is_snapshot = |child: &&str| {
        let status = fs::read_to_string(format!("/proc/{child}/status")).unwrap_or_default();
        ["Name:\tpython3", "State:\tS", "TracerPid:\t0\n"].iter().all(|line| status.contains(line))
    };
    children.split_whitespace().filter(is_snapshot).map(str::to_owned).collect()
}

#[test]
fn no_snapshot_outlives_a_sweep_that_is_killed() {
    let Some(directory) = directory(WITHOUT_POWER_FAILURES) else { return };
    let mut sweep =
        directory.command("run test.toml --seeds 16").stdout(Stdio::null()).spawn().unwrap();
    let snapshot = loop {
        assert!(sweep.try_wait().unwrap().is_none(), "the sweep has taken no snapshot");
        match snapshots_of(sweep.id()).pop() {
            Some(snapshot) => break snapshot,
            None => std::thread::sleep(Duration::from_millis(10)),
        }
    };

    sweep.kill().unwrap();
    sweep.wait().unwrap();

    // A process that has ended has no command line.
    let deadline = Instant::now() + Duration::from_secs(60);
    while fs::read(format!("/proc/{snapshot}/cmdline")).is_ok_and(|line| !line.is_empty()) {
        assert!(Instant::now() < deadline, "the snapshot is still there");
        std::thread::sleep(Duration::from_millis(10));
    }
}

/// Decides from a start's phase, and from whether it has a cache, whether it fails.
type Flaw = Arc<dyn Fn(Phase, bool) -> bool + Send + Sync>;

/// A guest that stands for a program whose snapshots are wrong.
struct Inexact;

impl Guest for Inexact {
    type Spec = ();

    fn start(machine: &mut Machine<'_>) -> Result<Self, Violation> {
        let fails = machine.config::<Flaw>()(machine.phase(), machine.prefix_cache().is_some());
        if fails { Err(Violation::new("flaw", "it fails")) } else { Ok(Self) }
    }

    fn request(&mut self, _: RequestId, _: <() as Spec>::Request) {}

    fn run(&mut self, _: &mut Machine<'_>) -> Result<Option<Duration>, Violation> {
        Ok(None)
    }

    fn take_reply(&mut self) -> Option<(RequestId, Option<<() as Spec>::Response>)> {
        None
    }

    fn is_ready(&self) -> bool {
        true
    }

    fn kill(&mut self) {}
}

fn sweep_with(flaw: Flaw) -> Result<Summary, Box<Failure>> {
    let directory = Directory::new();
    let role = Role::<Hosted<Inexact>>::new("node", 1..=1)
        .program(ProgramTraits::default(), &programs::SEARCH)
        .config(flaw);
    let sim = programs::cluster().role(role).warm_up(Duration::from_secs(1)).seeds(500);
    sim.directory(directory.path("failures")).run()
}

#[test]
fn failure_of_cached_runs_alone_turns_the_cache_off() {
    let cached_boots = Arc::new(Mutex::new(0));
    let counter = cached_boots.clone();
    let summary = sweep_with(Arc::new(move |_, has_cache| {
        *counter.lock().unwrap() += usize::from(has_cache);
        has_cache
    }));

    let gaps = summary.unwrap().not_checked.join("\n");
    assert!(gaps.contains("a failure of flaw only with the prefix cache"), "{gaps}");
    let cores = std::thread::available_parallelism().unwrap().get();
    assert!((1..=cores).contains(&cached_boots.lock().unwrap()), "{cached_boots:?}");
}

#[test]
fn failure_that_cached_shrinking_misses_is_shrunk_cold() {
    // In a sweep only the boot has a cache, and in shrinking a restart has one too.
    let failure =
        sweep_with(Arc::new(|phase, has_cache| phase == Phase::Load && !has_cache)).unwrap_err();

    assert_eq!(failure.violation.property, "flaw");
    assert!(failure.violation.also.is_empty(), "{failure}");
    assert_eq!(failure.to_string().matches("  fault ").count(), 1, "{failure}");
}
