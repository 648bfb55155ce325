//! What a failure says, and what a pass admits.

use std::{
    collections::BTreeMap,
    sync::{
        Arc, Mutex,
        atomic::{AtomicBool, AtomicU64, Ordering},
    },
    time::Duration,
};

use harness::{
    Input, Io, Node, NodeId, Sim, Spec as _,
    specs::{Counter, CounterRequest},
};

use super::{assert_fails, assert_story, model, sim};

const PERIOD: Duration = Duration::from_millis(100);

/// Panics when it is dropped after its lock has been poisoned.
struct Registration(Arc<Mutex<()>>);

impl Drop for Registration {
    fn drop(&mut self) {
        drop(self.0.lock().unwrap());
    }
}

/// A node that makes the mistake which its flag names, at its first timer.
struct Clumsy {
    lock: Arc<Mutex<()>>,
    _registration: Registration,
    uptime: Duration,
}

static RUNS: AtomicU64 = AtomicU64::new(0);
static IS_INITIALIZED: AtomicBool = AtomicBool::new(false);

impl Node for Clumsy {
    type Message = u64;
    type Record = u64;
    type Spec = ();

    fn start(io: &mut Io<Self>, _: Vec<u64>) -> Self {
        io.set_timer(0, PERIOD);
        let lock = Arc::<Mutex<()>>::default();
        Self { _registration: Registration(lock.clone()), lock, uptime: Duration::ZERO }
    }

    fn step(&mut self, input: Input<Self>, io: &mut Io<Self>) {
        self.uptime = io.uptime();
        let Input::Timer(_) = input else { return };
        io.set_timer(0, PERIOD);

        if io.has_flag("poison") {
            let _held = self.lock.lock();
            panic!("the real bug");
        } else if io.has_flag("abort") {
            let _registration = Registration(self.lock.clone());
            let _held = self.lock.lock();
            panic!("the real bug");
        } else if io.has_flag("two bugs") {
            assert!(io.random().random_bool(0.99), "the first bug");
            assert!(io.random().random_bool(0.99), "the second bug");
        } else if io.has_flag("varying record") {
            let run = RUNS.fetch_add(1, Ordering::Relaxed);
            io.append(run);
            io.send(io.id() % 3 + 1, run);
        } else if io.has_flag("varying message") {
            io.send(io.id() % 3 + 1, RUNS.fetch_add(1, Ordering::Relaxed));
        } else if io.has_flag("varying once") && !IS_INITIALIZED.swap(true, Ordering::Relaxed) {
            io.send(io.id() % 3 + 1, 77);
        }
    }

    /// It hides the content, in which runs differ.
    fn describe(_: &u64) -> Option<String> {
        Some("a number".into())
    }
}

#[test]
fn first_panic_has_its_line_and_a_shrunk_story() {
    let result = sim::<Clumsy>(|sim| sim.flag("poison"));
    let failure = assert_story(result, "invariant", "panicked: the real bug");
    assert!(failure.violation.what.contains("findings.rs:"));
    assert!(!failure.story.unwrap().contains(" fault "));
}

/// The test program must also be able to exit afterwards.
#[test]
fn panic_that_would_abort_the_process_gets_a_verdict() {
    let result = sim::<Clumsy>(|sim| sim.flag("abort").seeds(1));
    let failure = assert_fails(result, "invariant", "n1 panicked: the real bug");
    assert_eq!(failure.seed, Some(0));
    assert!(failure.story.is_some());
}

/// Each of these redirects the standard error for a moment.
#[test]
#[cfg(target_os = "linux")]
fn concurrent_panics_that_would_abort_leave_the_standard_error_as_it_was() {
    let standard_error = || {
        let _lock = std::io::stderr().lock();
        std::fs::read_link("/proc/self/fd/2").unwrap()
    };
    let before = standard_error();

    std::thread::scope(|scope| {
        for _ in 0..16 {
            scope.spawn(|| sim::<Clumsy>(|sim| sim.flag("abort").seeds(2)).unwrap_err());
        }
    });
    assert_eq!(standard_error(), before);
}

#[test]
fn panic_in_an_invariant_has_a_story() {
    let is_young = |nodes: &[&Clumsy]| nodes[2].uptime < Duration::MAX;
    let result = sim::<Clumsy>(|sim| sim.always("young", is_young));
    assert_story(result, "invariant", "a check panicked after a step of n1");
}

#[test]
#[ignore = "slow without optimization; run by `cargo verify --all`"]
fn blocking_callback_gets_a_verdict() {
    fn block(_: &[&Clumsy]) -> bool {
        loop {
            std::thread::park();
        }
    }

    for is_goal in [false, true] {
        let result = sim::<Clumsy>(|sim| {
            let sim = sim.step_timeout(Duration::from_secs(1)).seeds(1);
            if is_goal { sim.eventually("blocks", block) } else { sim.always("blocks", block) }
        });
        assert_eq!(assert_fails(result, "runaway", "an invariant, a goal").seed, Some(0));
    }
}

/// A node whose messages cannot be described.
struct Inscrutable;

impl Node for Inscrutable {
    type Message = ();
    type Record = ();
    type Spec = ();

    fn start(io: &mut Io<Self>, _: Vec<()>) -> Self {
        io.broadcast(());
        Self
    }

    fn step(&mut self, _: Input<Self>, _: &mut Io<Self>) {}

    fn describe((): &()) -> Option<String> {
        panic!("only stories need this")
    }
}

#[test]
fn panic_in_describe_does_not_change_the_verdict() {
    sim::<Inscrutable>(|sim| sim.seeds(3)).unwrap();
}

#[test]
#[ignore = "slow without optimization; run by `cargo verify --all`"]
fn keep_going_lists_each_distinct_failure_once() {
    let directory = tempfile::tempdir().unwrap();
    let sim = Sim::<Clumsy>::new().flag("two bugs").seeds(30).shrink_for(Duration::ZERO);
    let sim = sim.directory(directory.path());

    // The later runs meet the failures again, as regressions.
    for _ in 0..2 {
        let failure = sim.clone().keep_going(true).run().unwrap_err();
        assert_eq!(failure.others.len(), 1, "{failure}");
        let text = failure.to_string();
        assert!(text.contains("the first bug"), "{text}");
        assert!(text.contains("the second bug"), "{text}");
    }
    assert!(sim.run().unwrap_err().others.is_empty());
}

#[test]
fn determinism_failure_names_the_first_difference() {
    for (flag, difference) in [
        ("varying record", " appends "),
        ("varying message", "#1 is "),
        ("varying once", "a number"),
    ] {
        assert_fails(sim::<Clumsy>(|sim| sim.flag(flag).seeds(1)), "determinism", difference);
    }
}

#[test]
fn convergence_failure_says_since_when() {
    let is_young =
        |nodes: &[&Clumsy]| nodes.iter().all(|node| node.uptime < Duration::from_secs(2));
    let result = sim::<Clumsy>(|sim| {
        sim.eventually("young", is_young).shrink_for(Duration::ZERO).without_crashes().seeds(1)
    });
    assert_fails(result, "convergence", "at every poll since 2.");
}

#[test]
fn pass_admits_a_single_cluster_size() {
    let admits = |sizes| {
        let summary = sim::<Clumsy>(|sim| sim.nodes(sizes).seeds(1)).unwrap();
        summary.not_checked.iter().any(|gap| gap.contains("`nodes`"))
    };
    assert!(admits(3..=3));
    assert!(!admits(3..=5));
}

/// A node that sends heartbeats with their send times, and expels a peer for good after a long silence.
struct Gossip {
    /// The tag of the current expiry timer of each peer that has not been expelled.
    peers: BTreeMap<NodeId, u64>,
    timers: u64,
}

const HEARTBEAT: u64 = 0;
const EXPIRY: Duration = Duration::from_secs(15);
const MAX_LATENCY: Duration = Duration::from_millis(5);
/// The time at which the faults heal, on the wall clock.
const HEALED: Duration = Duration::from_secs(1_700_000_004);

impl Gossip {
    fn renew(&mut self, peer: NodeId, io: &mut Io<Self>) {
        self.timers += 1;
        self.peers.insert(peer, self.timers);
        io.set_timer(self.timers, EXPIRY);
    }
}

impl Node for Gossip {
    type Message = Duration;
    type Record = ();
    type Spec = ();

    fn start(io: &mut Io<Self>, _: Vec<()>) -> Self {
        let mut node = Self { peers: BTreeMap::new(), timers: 0 };
        for peer in io.nodes() {
            node.renew(peer, io);
        }
        io.set_timer(HEARTBEAT, PERIOD);
        node
    }

    fn step(&mut self, input: Input<Self>, io: &mut Io<Self>) {
        match input {
            Input::Timer(HEARTBEAT) => {
                io.broadcast(io.now());
                io.set_timer(HEARTBEAT, 5 * PERIOD);
            }
            Input::Timer(tag) => self.peers.retain(|_, current| *current != tag),
            Input::Message(from, sent) => {
                if io.has_flag("measures latency") && sent > HEALED {
                    assert!(io.now() - sent <= MAX_LATENCY, "a healed network is too slow");
                }
                if self.peers.contains_key(&from) || io.has_flag("readmits") {
                    self.renew(from, io);
                }
            }
            Input::Request(..) | Input::Synced(_) => {}
        }
    }
}

fn gossip(sim: Sim<Gossip>) -> Sim<Gossip> {
    let is_whole = |nodes: &[&Gossip]| nodes.iter().all(|node| node.peers.len() == 3);
    sim.eventually("all are members", is_whole).seeds(20).shrink_for(Duration::ZERO)
}

#[test]
#[ignore = "slow without optimization; run by `cargo verify --all`"]
fn long_outage_outlasts_the_longest_timer() {
    assert_fails(sim(gossip), "convergence", "all are members");

    let admits_timers = |summary: harness::Summary| summary.to_string().contains("timers");
    assert!(!admits_timers(sim(|sim| gossip(sim).flag("readmits")).unwrap()));
    assert!(admits_timers(sim(|sim| gossip(sim).without_fault("long outage")).unwrap()));
}

#[test]
#[ignore = "slow without optimization; run by `cargo verify --all`"]
fn max_latency_holds_after_healing() {
    let measured = |sim| gossip(sim).flag("measures latency").without_fault("long outage");
    sim(|sim| measured(sim).max_latency(MAX_LATENCY)).unwrap();
}

/// A counter on n1, whose increments have random idempotency keys.
#[derive(Clone, PartialEq, Eq, Hash)]
struct Keyed(Vec<u64>);

impl Node for Keyed {
    type Message = ();
    type Record = u64;
    type Spec = Counter;

    fn start(_: &mut Io<Self>, recovered: Vec<u64>) -> Self {
        Self(recovered)
    }

    fn step(&mut self, input: Input<Self>, io: &mut Io<Self>) {
        let Input::Request(id, request) = input else { return };
        if io.id() != 1 || io.has_flag("slow to start") && io.now() < HEALED + PERIOD {
            return io.reject(id);
        }

        let key = io.random().random_range(0..u64::MAX);
        if !Counter::is_read_only(&request) && !self.0.contains(&key) {
            self.0.push(key);
            io.append(key);
        }
        io.reply_after_sync(id, self.0.len() as u64);
    }
}

#[test]
fn model_draws_other_numbers_for_each_request() {
    let increment = |model: harness::Model<Keyed>| model.request(1, CounterRequest::Increment);
    model(|model| increment(increment(model.nodes(1))).crashes(1)).unwrap();
}

#[test]
fn final_requests_do_not_count_against_vacuity() {
    let result = sim::<Keyed>(|sim| sim.flag("slow to start").without_crashes().seeds(30));
    assert_fails(result, "vacuity", "succeeds");
}

#[test]
fn pass_names_the_nodes_that_never_served() {
    let summary = sim::<Keyed>(|sim| sim.seeds(30)).unwrap();
    let gap = "whether every node serves after healing: n2 and n3 never did (`every_node_serves`)";
    assert!(summary.not_checked.contains(&gap.into()), "{summary}");
}
