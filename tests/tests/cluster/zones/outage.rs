//! The loss of a zone under load, automatic eviction within a zone, and traffic between zones.

#![allow(clippy::print_stdout, reason = "the test runner captures the output")]

use std::{
    collections::BTreeSet,
    sync::atomic::{AtomicBool, AtomicUsize, Ordering::SeqCst},
    thread::{self, sleep},
    time::Duration,
};

use tests::{
    cluster::Cluster,
    process::{Process, eventually, orrery},
    rings::{ask, assert_filled, fill, ring, wait_for_members, wait_until_ready},
    session::Session,
};

use super::{column, grow, start};

const EVICT_SOON: [&str; 2] = ["--evict-after", "4s"];
/// Longer than it takes the members to evict one that is down.
const OUTAGE: Duration = Duration::from_secs(7);
const COUNTERS: usize = 8;

/// The shared state of the clients of one outage.
#[derive(Default)]
struct Load {
    rounds: AtomicUsize,
    is_detected: AtomicBool,
    is_over: AtomicBool,
}

/// A client's observations.
#[derive(Default)]
struct Observed {
    written: Vec<String>,
    /// The counter and the result of each increment; `None` if its outcome is unknown.
    increments: Vec<(usize, Option<usize>)>,
    /// The errors of requests that began after the outage was detected.
    errors: Vec<String>,
}

impl Load {
    fn client(&self, mut session: Session) -> Observed {
        let mut observed = Observed::default();
        while !self.is_over.load(SeqCst) {
            let round = self.rounds.fetch_add(1, SeqCst);
            let must_succeed = self.is_detected.load(SeqCst);
            let key = format!("key{round}");
            let counter = round % COUNTERS;
            let replies =
                session.pipeline(&format!("SET {key} {key}\nGET {key}\nINCR count{counter}"));
            let count = replies[2].parse().ok();
            if must_succeed && (replies[..2] != ["OK", &key] || count.is_none()) {
                observed.errors.push(replies.join(", "));
            }
            observed.written.extend((replies[0] == "OK").then_some(key));
            observed.increments.push((counter, count));
            sleep(Duration::from_millis(25));
        }
        observed
    }

    fn wait_for_rounds(&self, count: usize) {
        let goal = self.rounds.load(SeqCst) + count;
        eventually("requests", || (self.rounds.load(SeqCst) >= goal).then_some(()));
    }
}

/// Ends the load when it is dropped, so that a failure does not leave the clients running.
struct Running<'a>(&'a Load);

impl Drop for Running<'_> {
    fn drop(&mut self) {
        self.0.is_over.store(true, SeqCst);
    }
}

fn wait_until_down(cluster: &Cluster, observer: u16, nodes: &[u16]) {
    eventually("the zone is down", || {
        let ring = ring(observer, cluster)?;
        nodes
            .iter()
            .all(|node| ring["members"][usize::from(*node)]["seems"] == "down")
            .then_some(())
    });
}

/// Kills a zone while clients use the other nodes, and restarts it.
fn outage(cluster: &mut Cluster, (lost, others): (&[u16], &[u16]), load: &Load) -> Vec<Observed> {
    let sessions = Vec::from_iter(others.iter().map(|node| cluster.session(*node)));
    let observed = thread::scope(|scope| {
        let running = Running(load);
        let clients =
            Vec::from_iter(sessions.into_iter().map(|it| scope.spawn(|| load.client(it))));
        load.wait_for_rounds(100);
        for node in lost.iter() {
            cluster.nodes[usize::from(*node)].kill_without_waiting();
        }
        for node in others.iter() {
            wait_until_down(cluster, *node, lost);
        }
        load.is_detected.store(true, SeqCst);
        sleep(OUTAGE);
        load.wait_for_rounds(100);
        drop(running);
        Vec::from_iter(clients.into_iter().map(|client| client.join().unwrap()))
    });
    for node in lost {
        cluster.nodes[usize::from(*node)].wait();
        cluster.nodes[usize::from(*node)] = start(cluster, *node, &EVICT_SOON);
    }
    for node in lost {
        assert_eq!(
            wait_until_ready(&mut cluster.nodes[usize::from(*node)]),
            format!("n{}", node + 1)
        );
        ask(cluster, *node, &["ring", "--wait"]);
    }
    observed
}

/// Loses the zones of `lost_zones`, one after the other.
fn assert_survives(zones: &str, lost_zones: &str) {
    let mut cluster = grow(zones, &EVICT_SOON);
    let mut all = Vec::new();
    let mut first_round = 0;
    let members = column(&cluster, 0, "id");
    let epoch = ring(0, &cluster).unwrap()["epoch"].clone();
    for zone in lost_zones.bytes() {
        let (lost, others): (Vec<u16>, Vec<u16>) =
            (0..zones.len() as u16).partition(|node| zones.as_bytes()[usize::from(*node)] == zone);
        let load = Load { rounds: first_round.into(), ..Load::default() };
        all.extend(outage(&mut cluster, (&lost, &others), &load));
        first_round = load.rounds.into_inner();
    }
    assert_eq!(Vec::from_iter(all.iter().flat_map(|it| &it.errors)), [""; 0]);
    assert_eq!(column(&cluster, 0, "id"), members, "no member is evicted after epoch {epoch}");
    let mut session = cluster.session(0);
    session.ask("CONSISTENCY READ ALL");
    for key in all.iter().flat_map(|it| &it.written) {
        session.wait_for(&format!("GET {key}"), key);
    }
    let increments = || all.iter().flat_map(|it| &it.increments);
    for counter in 0..COUNTERS {
        let results = Vec::from_iter(increments().filter(|it| it.0 == counter).map(|it| it.1));
        let acknowledged = BTreeSet::from_iter(results.iter().flatten());
        assert_eq!(acknowledged.len(), results.iter().flatten().count(), "a result repeats");
        let count: usize = session.ask(&format!("INCRBY count{counter} 0")).parse().unwrap();
        assert!((acknowledged.len()..=results.len()).contains(&count), "count{counter} is {count}");
    }
    let unknown = increments().filter(|it| it.1.is_none()).count();
    println!(
        "{zones}: {first_round} rounds, none failed after detection, {unknown} increments failed before"
    );
}

#[test]
fn six_nodes_survive_the_loss_of_a_zone() {
    assert_survives("aabbcc", "a");
}

#[test]
#[ignore = "repeats the test of six nodes; run by `cargo verify --long`"]
fn campaign_nine_nodes_survive_the_loss_of_each_zone() {
    assert_survives("baacbcabc", "abc");
}

#[test]
fn dead_member_is_evicted_into_its_zone_but_the_last_one_only_by_an_operator() {
    let mut cluster = grow("abcac", &EVICT_SOON);
    fill(&cluster, 0, 1_000);
    cluster.nodes[4].kill();
    wait_for_members(&cluster, 0, &["n1", "n2", "n3", "n4"]);
    cluster.nodes[2].kill();
    wait_until_down(&cluster, 0, &[2]);
    sleep(OUTAGE);
    assert_eq!(column(&cluster, 0, "id").len(), 4);
    let (code, _, notes) =
        orrery(&["evict", "--zone", "C", "--connect", &cluster.address(0).to_string()]);
    assert_eq!(code, Some(0), "{notes}");
    assert!(notes.contains("may NOT survive the loss of a zone"), "{notes}");
    wait_for_members(&cluster, 0, &["n1", "n2", "n4"]);
    assert_filled(&mut cluster.connect(1), 1_000);
}

#[test]
fn read_fetches_its_value_from_the_zone_of_its_coordinator() {
    const KEYS: usize = 100;
    let cluster = grow("abca", &["--max-value", "64KiB"]);
    let sent_across = || -> usize {
        let field = |node| {
            cluster
                .session(node)
                .ask("INFO node")
                .split_once("cross_zone_bytes_sent:")
                .unwrap()
                .1
                .lines()
                .next()
                .unwrap()
                .trim()
                .parse::<usize>()
        };
        (0..cluster.nodes.len() as u16).map(|node| field(node).unwrap()).sum()
    };
    // The first size travels in batches, and the second alone.
    for size in [2_000, 50_000] {
        let mut session = cluster.session(0);
        let value = "v".repeat(size);
        let start = sent_across();
        session.ask("CONSISTENCY WRITE ALL");
        for key in 0..KEYS {
            session.wait_for(&format!("SET key{key} {value}"), "OK");
        }
        eventually("the writes count", || (sent_across() - start >= 2 * KEYS * size).then_some(()));
        // On a busy machine a read may be hedged, which fetches from all replicas.
        eventually("reads that leave the values in their zone", || {
            let before = sent_across();
            for key in 0..KEYS {
                assert_eq!(session.ask(&format!("GET key{key}")), value);
            }
            (sent_across() - before < KEYS * size / 4).then_some(())
        });
    }
    for log in cluster.nodes.iter().map(Process::log) {
        assert!(!log.contains("ERROR"), "{log}");
    }
}
