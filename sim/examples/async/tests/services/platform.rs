//! The simulated platform does what a real one may do, and nothing that it cannot.

use std::{
    cell::{Cell, RefCell},
    collections::BTreeSet,
    io::ErrorKind,
    rc::Rc,
    time::Duration,
};

use harness::{
    Sim,
    service::{Async, Env, Refusal, Service, Stream},
};
use tokio::{
    io::{AsyncReadExt as _, AsyncWriteExt as _},
    sync::oneshot,
    task::spawn_local,
    time::{Instant, sleep, sleep_until},
};

use crate::{failure, without_faults};

const PORT: u16 = 7;
/// The name of the assertion with which a probe reports what it looks for.
const OBSERVED: &str = "observed";

fn ms(count: u64) -> Duration {
    Duration::from_millis(count)
}

/// A node that runs the probe which its flag names.
struct Probe {
    env: Env<Self>,
    /// The end of this node's lease.
    lease: Rc<Cell<Option<Instant>>>,
    /// The seeds that this node has drawn, in all its processes.
    seeds: Vec<u64>,
    is_waiting: Rc<Cell<bool>>,
}

impl Service for Probe {
    type Call = ();
    type Answer = ();
    type Record = u64;
    type Spec = ();

    async fn start(env: Env<Self>, recovered: Vec<u64>) -> Self {
        let mut probe =
            Self { env, lease: Rc::default(), seeds: Vec::new(), is_waiting: Rc::default() };
        let env = probe.env.clone();

        if env.has_flag("seeds") {
            let seed = env.seed();
            env.append(seed);
            probe.seeds = [recovered, vec![seed]].concat();
        } else if env.has_flag("pairs of records") {
            env.sometimes(OBSERVED, recovered.len() % 2 == 1);
            spawn_local(append_pairs(env));
        } else if env.has_flag("lease") {
            spawn_local(hold_lease(env, probe.lease.clone()));
        } else if env.has_flag("silent peer") {
            spawn_local(wait_for_silent_peer(env, probe.is_waiting.clone()));
        } else {
            spawn_local(run_probe(env));
        }
        probe
    }

    async fn request(&self, (): ()) -> Result<(), Refusal> {
        Ok(())
    }
}

async fn run_probe(env: Env<Probe>) {
    if env.has_flag("timers") {
        check_timers(&env).await;
    } else if env.has_flag("own stream") {
        time_own_stream(&env).await;
    } else if env.has_flag("race") {
        race(&env).await;
    } else if env.has_flag("long timer") {
        // The short timer hides the long one from tokio's next deadline.
        spawn_local(sleep(Duration::from_secs(3_000)));
        loop {
            sleep(ms(100)).await;
        }
    } else if env.id() == 1 {
        serve_halves(&env).await;
    } else {
        fetch_halves(&env).await;
    }
}

async fn append_pairs(env: Env<Probe>) {
    loop {
        env.append(0);
        env.append(1);
        env.sync().await;
        sleep(ms(50)).await;
    }
}

/// Holds a lease from the node's turn on. No step marks its end.
async fn hold_lease(env: Env<Probe>, lease: Rc<Cell<Option<Instant>>>) {
    sleep(ms(1_000 * u64::from(env.id()))).await;
    lease.set(Some(Instant::now() + ms(500)));
}

async fn wait_for_silent_peer(env: Env<Probe>, is_waiting: Rc<Cell<bool>>) {
    if env.id() == 1 {
        let mut listener = env.listen(PORT).unwrap();
        let mut streams = Vec::new();
        while let Ok(stream) = listener.accept().await {
            streams.push(stream);
        }
    } else if let Ok(mut stream) = env.connect(1, PORT).await {
        is_waiting.set(true);
        let _ = stream.read_u8().await;
        is_waiting.set(false);
    }
}

async fn check_timers(env: &Env<Probe>) {
    let deadline = Instant::now() + ms(20);
    sleep_until(deadline).await;
    assert!(Instant::now() > deadline, "a timer fires after its deadline");

    let began = Instant::now();
    sleep(Duration::ZERO).await;
    env.sometimes(OBSERVED, Instant::now() > began);
}

async fn time_own_stream(env: &Env<Probe>) {
    let mut listener = env.listen(PORT).unwrap();
    let mut client = env.connect(env.id(), PORT).await.unwrap();
    let mut server = listener.accept().await.unwrap();

    // More exchanges than one step may have.
    let began = Instant::now();
    for _ in 0..6_000 {
        client.write_u8(0).await.unwrap();
        server.read_u8().await.unwrap();
    }
    env.sometimes(OBSERVED, Instant::now() > began);
}

/// Wakes two tasks, one after the other, and observes whether the second runs first.
async fn race(env: &Env<Probe>) {
    let order = Rc::new(RefCell::new(Vec::new()));
    let senders = [1, 2].map(|number| {
        let (sender, receiver) = oneshot::channel();
        let order = order.clone();
        spawn_local(async move {
            receiver.await.unwrap();
            order.borrow_mut().push(number);
        });
        sender
    });

    sleep(ms(100)).await;
    for sender in senders {
        sender.send(()).unwrap();
    }
    sleep(ms(100)).await;
    env.sometimes(OBSERVED, *order.borrow() == [2, 1]);
}

/// Sends each client two halves of an answer, 300 ms apart.
async fn serve_halves(env: &Env<Probe>) {
    let mut listener = env.listen(PORT).unwrap();
    while let Ok(mut stream) = listener.accept().await {
        spawn_local(async move {
            stream.write_all(b"first half").await?;
            sleep(ms(300)).await;
            stream.write_all(b"second half").await
        });
    }
}

async fn fetch_halves(env: &Env<Probe>) {
    loop {
        match env.connect(1, PORT).await {
            Ok(stream) => read_halves(env, stream).await,
            Err(error) => {
                let is_refused = error.kind() == ErrorKind::ConnectionRefused;
                env.sometimes(OBSERVED, env.has_flag("refusal") & is_refused);
            }
        }
        sleep(ms(50)).await;
    }
}

async fn read_halves(env: &Env<Probe>, mut stream: Stream) {
    let first = stream.read(&mut [0; 100]).await.unwrap_or(0);
    let rest = stream.read_to_end(&mut Vec::new()).await.map_err(|error| error.kind());

    let is_short = (1..b"first half".len()).contains(&first);
    let has_ended_early = rest.is_ok_and(|rest| first + rest == b"first half".len());
    let is_reset = rest == Err(ErrorKind::ConnectionReset);
    let observations =
        [("short read", is_short), ("early end", has_ended_early), ("reset", is_reset)];
    for (flag, is_observed) in observations {
        env.sometimes(OBSERVED, env.has_flag(flag) & is_observed);
    }
    env.has_flag("refusal");
}

fn probe(flag: &'static str) -> Sim<Async<Probe>> {
    Sim::new().nodes(2..=2).seeds(15).flag(flag)
}

/// Asserts that a sweep makes the probe's observation, and that `fault` is its only cause.
#[track_caller]
fn assert_caused_by(sim: Sim<Async<Probe>>, fault: &'static str) {
    let sim = sim.reaches(OBSERVED);
    sim.check();
    assert_eq!(failure(sim.without_fault(fault)).violation.property, "coverage");
}

#[test]
fn fragmentation_makes_reads_short() {
    assert_caused_by(probe("short read"), "fragmentation");
}

#[test]
fn process_crash_ends_streams_cleanly() {
    assert_caused_by(probe("early end").without_fault("stream reset"), "process crash");
}

#[test]
fn process_crash_refuses_connections() {
    assert_caused_by(probe("refusal"), "process crash");
}

#[test]
fn stream_reset_breaks_streams_between_live_nodes() {
    assert_caused_by(probe("reset").without_crashes(), "stream reset");
}

#[test]
fn torn_log_keeps_a_part_of_one_step() {
    assert_caused_by(probe("pairs of records"), "torn log");
}

#[test]
fn task_reordering_lets_a_later_task_run_first() {
    assert_caused_by(probe("race"), "task reordering");
}

#[test]
fn timers_fire_late_and_zero_sleeps_take_time() {
    without_faults::<Async<Probe>>().flag("timers").reaches(OBSERVED).seeds(1).check();
}

#[test]
fn stream_to_the_own_node_takes_time() {
    without_faults::<Async<Probe>>()
        .nodes(1..=1)
        .flag("own stream")
        .reaches(OBSERVED)
        .seeds(1)
        .check();
}

#[test]
fn seeds_differ_between_nodes_and_restarts() {
    let are_distinct = |nodes: &[&Async<Probe>]| {
        let mut seen = BTreeSet::new();
        nodes
            .iter()
            .filter_map(|node| node.service())
            .flat_map(|it| &it.seeds)
            .all(|it| seen.insert(it))
    };
    probe("seeds").seeds(50).always("seeds are distinct", are_distinct).check();
}

#[test]
fn invariants_see_the_simulated_clocks() {
    let holders = |nodes: &[&Async<Probe>]| {
        let leases = nodes.iter().filter_map(|node| node.service()?.lease.get());
        leases.filter(|until| Instant::now() < *until).count()
    };
    let agree_on_the_time = |nodes: &[&Async<Probe>]| {
        BTreeSet::from_iter(nodes.iter().filter_map(|node| Some(node.service()?.env.now()))).len()
            <= 1
    };

    without_faults()
        .flag("lease")
        .seeds(3)
        .always("at most one lease", move |nodes| holders(nodes) <= 1)
        .always("the wall clocks agree", agree_on_the_time)
        .sometimes("a lease is held", move |nodes| holders(nodes) == 1)
        .check();
}

#[test]
fn read_from_a_peer_that_lost_power_waits_forever_without_keepalive() {
    let directory = tempfile::tempdir().unwrap();
    let is_idle = |node: &&Async<Probe>| node.service().is_some_and(|it| !it.is_waiting.get());
    let sim = probe("silent peer").directory(directory.path());
    let sim = sim.eventually("no read waits", move |nodes| nodes.iter().all(is_idle));
    let replay = |without_keepalive: bool| {
        let path = directory.path().join("scenario");
        let text = format!(
            "(version: 1, seed: 0,
              cluster: (nodes: 2, revision: 5, without_keepalive: {without_keepalive}, sync_us: (1, 1), client_timeout_us: 500000),
              network: (usual: (latency_us: (100, 100), loss: 0, duplicate: 0, reorder: 0), links: []),
              operations: [], faults: [(at_ms: 100, for_ms: 10, kind: Crash([1]))], heal_at_ms: 1000, converge_within_ms: 1000)"
        );
        std::fs::write(&path, text).unwrap();
        sim.replay(path)
    };

    replay(false).unwrap();
    assert_eq!(replay(true).unwrap_err().violation.property, "convergence");
}

#[test]
fn pass_lists_keepalive_unless_it_is_off() {
    let lists_keepalive = |sim: Sim<Async<Probe>>| {
        sim.seeds(2).run().unwrap().not_checked.iter().any(|gap| gap.contains("`keepalive`"))
    };
    assert!(lists_keepalive(probe("silent peer")));
    assert!(!lists_keepalive(probe("silent peer").keepalive(false)));
    assert!(!lists_keepalive(probe("seeds")), "it has no streams");
}

#[test]
fn pass_lists_a_timer_that_no_fault_outlasts() {
    let summary = probe("long timer").seeds(2).run().unwrap().to_string();
    assert!(summary.contains("an outage that outlasts the nodes' timers"), "{summary}");
}

#[test]
fn story_and_report_hide_acknowledgements_and_probes() {
    let directory = tempfile::tempdir().unwrap();
    let sim = probe("short read").eventually("never", |_| false).liveness(Some(ms(1_000)));
    let failure = sim.shrink_for(ms(200)).directory(directory.path()).run().unwrap_err();

    let report = std::fs::read_to_string(failure.report.as_ref().unwrap()).unwrap();
    for text in [failure.story.as_ref().unwrap(), &report] {
        assert!(text.contains("first half"), "{text}");
        assert!(!text.contains("Segment"), "{text}");
    }
}

/// Tokio hashes its seed with std's default hasher, which may change with the toolchain. Saved scenarios would then take other
/// branches.
#[test]
fn seeded_select_is_the_same_with_this_toolchain() {
    let seed = tokio::runtime::RngSeed::from_bytes(b"seed");
    let runtime = tokio::runtime::Builder::new_current_thread().rng_seed(seed).build().unwrap();
    let choose = || async {
        tokio::select! {
            () = async {} => 'a',
            () = async {} => 'b',
        }
    };
    let branches: String = runtime.block_on(async {
        let mut branches = String::new();
        for _ in 0..24 {
            branches.push(choose().await);
        }
        branches
    });
    assert_eq!(branches, "aaaaababbbbbabaaabbaabab");
}

#[test]
fn keepalive_probes_do_not_keep_a_cluster_from_going_quiet() {
    without_faults::<Async<Probe>>().flag("silent peer").goes_quiet(ms(3_000)).seeds(2).check();
}
