//! Each source of nondeterminism with and without the hooks, and the escapes that they report.

#![cfg(all(target_os = "linux", target_arch = "x86_64", target_env = "gnu"))]

use std::{
    collections::{BTreeSet, HashSet},
    path::PathBuf,
    sync::{Mutex, OnceLock},
    time::{Duration, Instant, SystemTime},
};

use harness::{Input, Io, Node, Sim};

/// A function whose result a node sends to its peers.
#[derive(Clone, Copy)]
struct Source(fn(&mut Io<Probe>) -> String);

struct Probe;

impl Node for Probe {
    type Message = String;
    type Record = ();
    type Spec = ();

    fn start(io: &mut Io<Self>, _: Vec<()>) -> Self {
        io.set_timer(0, Duration::from_millis(700));
        Self
    }

    fn step(&mut self, input: Input<Self>, io: &mut Io<Self>) {
        if let Input::Timer(_) = input {
            let Source(source) = *io.config::<Source>();
            let value = source(io);
            io.broadcast(value);
            io.set_timer(0, Duration::from_millis(700));
        }
    }
}

fn simulation(source: fn(&mut Io<Probe>) -> String) -> (Sim<Probe>, tempfile::TempDir) {
    let directory = tempfile::tempdir().unwrap();
    let sim = Sim::new().config(Source(source)).seeds(4).aimed_runs(2).directory(directory.path());
    (sim, directory)
}

type Case = (&'static str, fn(&mut Io<Probe>) -> String);

const SOURCES: [Case; 8] = [
    ("Instant", |_| format!("{:?}", Instant::now())),
    ("SystemTime", |_| format!("{:?}", SystemTime::now())),
    ("HashSet", |_| format!("{:?}", HashSet::<u32>::from_iter(0..20))),
    ("rand 0.8", |_| rand08::random::<u64>().to_string()),
    ("rand 0.9", |_| rand09::random::<u64>().to_string()),
    ("rand 0.10", |_| rand::random::<u64>().to_string()),
    ("getrandom", |_| getrandom::u64().unwrap().to_string()),
    ("uuid", |_| uuid::Uuid::new_v4().to_string()),
];

#[test]
fn each_source_repeats_only_with_hooks() {
    for (name, source) in SOURCES {
        let (sim, _directory) = simulation(source);
        let violation = sim.run().expect_err(name).violation;
        assert_eq!(violation.property, "determinism", "{name}");
        assert!(violation.what.contains("Sim::hooks"), "{name}: {violation}");

        let sim = sim.hooks(hooks::install());
        let [first, second] = [(); 2].map(|()| sim.run().expect(name).swept.hash);
        assert_eq!(first, second, "{name}");
    }
}

#[test]
fn random_numbers_differ_between_calls_nodes_and_runs() {
    static SEEN: Mutex<BTreeSet<u64>> = Mutex::new(BTreeSet::new());
    let (sim, _directory) = simulation(|_| {
        SEEN.lock().unwrap().insert(getrandom::u64().unwrap());
        String::new()
    });

    sim.hooks(hooks::install()).check();
    assert!(SEEN.lock().unwrap().len() > 100);
}

#[test]
fn each_node_reads_its_own_clocks() {
    let (sim, _directory) = simulation(|io| {
        assert_eq!(SystemTime::UNIX_EPOCH.elapsed().unwrap(), io.now());
        String::new()
    });

    let summary =
        sim.hooks(hooks::install()).clock_jumps(true).clock_drift(50_000).seeds(30).run().unwrap();
    assert!(summary.swept.tally.count(harness::low_level::tally::Topic::Fault, "clock jump") > 0);
}

#[test]
fn other_threads_stay_real() {
    let (sim, _directory) = simulation(|_| {
        let real = std::thread::spawn(SystemTime::now).join().unwrap();
        assert!(real > SystemTime::now() + Duration::from_secs(86_400));
        String::new()
    });

    let before = Instant::now();
    sim.hooks(hooks::install()).allows_real_io().check();
    assert!(Instant::now() > before);
    assert_ne!(getrandom::u64().unwrap(), getrandom::u64().unwrap());
}

#[test]
fn escapes_fail_unless_allowed_and_are_then_listed() {
    let escapes: [Case; 7] = [
        ("changes the real file", |io| {
            format!("{:?}", std::fs::write(&*io.config::<PathBuf>(), "1"))
        }),
        ("opens a real socket", |_| {
            std::os::unix::net::UnixDatagram::unbound().is_ok().to_string()
        }),
        ("starts a real thread", |_| std::thread::spawn(String::new).join().unwrap()),
        ("starts a real process", |_| {
            std::process::Command::new("true").status().is_ok().to_string()
        }),
        ("opens a real socket", |_| std::os::unix::net::UnixStream::pair().is_ok().to_string()),
        ("changes the real file", |io| {
            format!("{:?}", std::fs::remove_dir(&*io.config::<PathBuf>()))
        }),
        ("changes the real file", |io| {
            let directory = io.config::<PathBuf>().with_file_name("tree");
            let _ = std::os::unix::fs::symlink("a", directory);
            String::new()
        }),
    ];

    for (expected, escape) in escapes {
        let (sim, directory) = simulation(escape);
        let sim = sim.config(directory.path().join("counter")).hooks(hooks::install());

        let failure = sim.clone().directory(directory.path().join("failure")).run().unwrap_err();
        assert_eq!(failure.violation.property, "escape");
        assert!(failure.violation.what.contains(expected), "{failure}");
        assert!(failure.violation.what.contains("harness::fs"), "{failure}");

        let summary = sim.allows_real_io().run().unwrap();
        assert!(summary.not_checked.iter().any(|gap| gap.contains(expected)), "{summary}");
    }
}

#[test]
fn failure_with_hooks_has_its_messages_in_the_story() {
    let (sim, _directory) = simulation(|io| {
        assert!(io.uptime() < Duration::from_secs(1), "the second timer");
        format!("token {}", rand::random::<u32>())
    });

    let failure = sim.hooks(hooks::install()).run().unwrap_err();
    assert!(failure.story.as_ref().unwrap().contains("  \"token "), "{failure}");
}

#[test]
fn real_file_in_a_static_and_real_reads_are_listed() {
    static LOG: OnceLock<std::fs::File> = OnceLock::new();
    let (sim, directory) = simulation(|io| {
        let path = io.config::<PathBuf>();
        LOG.get_or_init(|| std::fs::File::create(&*path).unwrap());
        format!("{} {}", path.with_file_name("absent").exists(), std::fs::read_dir("/usr").is_ok())
    });

    let summary = sim.config(directory.path().join("log")).hooks(hooks::install()).run().unwrap();
    for expected in ["changes the real file", "absent", "reads the real file \"/usr\""] {
        assert!(summary.not_checked.iter().any(|gap| gap.contains(expected)), "{summary}");
    }
}

#[test]
fn escape_is_reported_before_the_panic_that_it_causes() {
    struct Opener;

    impl Node for Opener {
        type Message = ();
        type Record = ();
        type Spec = ();

        fn start(io: &mut Io<Self>, _: Vec<()>) -> Self {
            std::fs::create_dir(&*io.config::<PathBuf>()).unwrap();
            Self
        }

        fn step(&mut self, _: Input<Self>, _: &mut Io<Self>) {}
    }

    let directory = tempfile::tempdir().unwrap();
    let sim = Sim::<Opener>::new().config(directory.path().join("db")).directory(directory.path());

    let failure = sim.hooks(hooks::install()).run().unwrap_err();
    assert_eq!(failure.violation.property, "escape", "{failure}");
}
