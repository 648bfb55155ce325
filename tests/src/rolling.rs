//! Rolling restart under write load, exactly as docs/store/deploy.md describes: stop a node, start it, wait for
//! `orrery ring --wait`, and move on to the next. No other signal gates a step.

use std::{
    collections::{BTreeMap, BTreeSet},
    panic::{AssertUnwindSafe, catch_unwind, resume_unwind},
    sync::{
        Mutex,
        atomic::{AtomicBool, AtomicU64, Ordering},
    },
    thread,
    time::{Duration, Instant},
};

use redis::{Commands as _, Connection};
use rustix::process::Signal;
use serde_json::Value;

use crate::{
    cluster::Cluster,
    process::{eventually, orrery},
    rings::{fill, ring},
};

/// Number of keys per writer. It overwrites them in turn with increasing numbers.
const KEYS: u64 = 500;
/// How long a writer waits for a node before it fails over to the next.
const FAILOVER_TIMEOUT: Duration = Duration::from_secs(5);

/// The parameters of a rolling restart.
#[derive(Clone, Copy, Debug)]
pub struct Trial {
    /// The number of node restarts.
    pub rounds: usize,
    /// The number of clients that write throughout.
    pub writers: usize,
    /// The number of records to preload.
    pub records: usize,
    /// The timeout of `ring --wait`, in seconds.
    pub timeout_s: u64,
}

/// The result of a rolling restart.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Outcome {
    /// The number of acknowledged writes.
    pub acknowledged: u64,
    /// The number of keys that end up missing, or older than their last acknowledged write.
    pub lost: usize,
    /// The number of rounds in which `ring --wait` failed.
    pub wedged: usize,
    /// The absolute change in each member's slot count, summed over all members.
    pub moved: u64,
    /// The number of error replies to writes, by error code.
    pub refused: BTreeMap<String, u64>,
}

/// The results of the writers of [`with_writers`].
#[derive(Debug)]
pub struct Written {
    /// The last acknowledged value of each key.
    pub last: BTreeMap<String, u64>,
    /// The number of acknowledged writes.
    pub acknowledged: u64,
    /// The number of error replies, by error code.
    pub refused: BTreeMap<String, u64>,
}

/// The state that running writers share.
#[derive(Debug, Default)]
pub struct Progress {
    stop: AtomicBool,
    acknowledged: AtomicU64,
    refused: Mutex<BTreeMap<String, u64>>,
}

impl Progress {
    /// Waits until this many more writes are acknowledged.
    pub fn wait_for(&self, writes: u64) {
        let acknowledged = || self.acknowledged.load(Ordering::Relaxed);
        let goal = acknowledged() + writes;
        eventually("acknowledged writes", || (acknowledged() >= goal).then_some(()));
    }
}

/// Runs `act` while clients write through these nodes. Each client cycles through `keys` keys of its own, with
/// increasing values.
pub fn with_writers(
    nodes: &[String],
    writers: usize,
    keys: u64,
    act: impl FnOnce(&Progress),
) -> Written {
    let progress = Progress::default();
    let last = thread::scope(|scope| {
        let writers: Vec<_> = (0..writers)
            .map(|number| Writer { number, nodes, keys, progress: &progress })
            .map(|writer| scope.spawn(move || writer.run()))
            .collect();
        // The scope waits for the writers, so they must stop after a panic too.
        let outcome = catch_unwind(AssertUnwindSafe(|| act(&progress)));
        progress.stop.store(true, Ordering::Relaxed);
        outcome.unwrap_or_else(|panic| resume_unwind(panic));
        writers.into_iter().flat_map(|writer| writer.join().expect("no writer panics")).collect()
    });
    let refused = progress.refused.into_inner().expect("no writer panicked");
    Written { last, acknowledged: progress.acknowledged.into_inner(), refused }
}

struct Writer<'a> {
    number: usize,
    nodes: &'a [String],
    keys: u64,
    progress: &'a Progress,
}

impl Writer<'_> {
    /// Writes until stopped. Returns the last acknowledged value of each key.
    fn run(&self) -> BTreeMap<String, u64> {
        let mut current = None;
        let mut next = self.number;
        let mut last = BTreeMap::new();
        for number in 0.. {
            if self.progress.stop.load(Ordering::Relaxed) {
                break;
            }
            let Some(mut connection) = current.take().or_else(|| self.open(&mut next)) else {
                // Leave the CPU to the nodes before retrying.
                thread::yield_now();
                continue;
            };
            let key = format!("w{}-{}", self.number, number % self.keys);
            match connection.set::<_, _, ()>(&key, number) {
                Ok(()) => {
                    last.insert(key, number);
                    self.progress.acknowledged.fetch_add(1, Ordering::Relaxed);
                    current = Some(connection);
                }
                // The write is indeterminate. If it was applied, it only raised the key's value.
                Err(error) if error.is_io_error() || error.is_connection_dropped() => {}
                Err(error) => {
                    let code = error.code().unwrap_or("other").to_string();
                    *self
                        .progress
                        .refused
                        .lock()
                        .expect("no writer panics")
                        .entry(code)
                        .or_default() += 1;
                    current = Some(connection);
                }
            }
        }
        last
    }

    fn open(&self, next: &mut usize) -> Option<Connection> {
        let node = &self.nodes[*next % self.nodes.len()];
        *next += 1;
        open(node).ok()
    }
}

fn open(node: &str) -> redis::RedisResult<Connection> {
    let client = redis::Client::open(format!("redis://{node}"))?;
    let connection = client.get_connection_with_timeout(FAILOVER_TIMEOUT)?;
    connection.set_read_timeout(Some(FAILOVER_TIMEOUT))?;
    connection.set_write_timeout(Some(FAILOVER_TIMEOUT))?;
    Ok(connection)
}

/// Returns the number that each key holds.
fn read_all(connection: &mut Connection, keys: impl Iterator<Item = String>) -> Vec<Option<u64>> {
    let mut values = Vec::new();
    for keys in Vec::from_iter(keys).chunks(500) {
        let found: Vec<Option<u64>> = eventually("a reply", || connection.mget(keys).ok());
        assert_eq!(found.len(), keys.len());
        values.extend(found);
    }
    values
}

/// Returns the slot count of each member.
fn slots(cluster: &Cluster) -> BTreeMap<String, u64> {
    let ring = eventually("a ring", || ring(0, cluster));
    let members = ring["members"].as_array().expect("members").iter();
    let slot_count =
        |member: &Value| Some((member["id"].as_str()?.to_string(), member["slots"].as_u64()?));
    members.map(|member| slot_count(member).expect("a member")).collect()
}

fn moved(before: &BTreeMap<String, u64>, after: &BTreeMap<String, u64>) -> u64 {
    let ids: BTreeSet<&String> = before.keys().chain(after.keys()).collect();
    let count_in = |slots: &BTreeMap<String, u64>, id| slots.get(id).copied().unwrap_or(0);
    ids.into_iter().map(|id| count_in(before, id).abs_diff(count_in(after, id))).sum()
}

/// Restarts the nodes of a cluster in turn, `trial.rounds` times in total. Calls `on_round` after each restart with the
/// round number, the duration of `ring --wait`, and its standard error if it failed.
pub fn restart_all(
    cluster: &mut Cluster,
    trial: Trial,
    mut on_round: impl FnMut(usize, Duration, Option<&str>),
) -> Outcome {
    let nodes: Vec<String> = (0..cluster.size()).map(|n| cluster.address(n).to_string()).collect();
    fill(cluster, 0, trial.records);
    let before = slots(cluster);
    let mut wedged = 0;
    let Written { last, acknowledged, refused } = with_writers(&nodes, trial.writers, KEYS, |_| {
        for round in 0..trial.rounds {
            let node = u16::try_from(round % nodes.len()).expect("few nodes");
            let process = &mut cluster.nodes[usize::from(node)];
            process.signal(Signal::TERM);
            process.wait();
            cluster.nodes[usize::from(node)] = cluster.process(node);
            let start = Instant::now();
            let timeout = trial.timeout_s.to_string();
            let address = nodes[usize::from(node)].as_str();
            let (code, _, stderr) =
                orrery(&["ring", "--wait", "--timeout", &timeout, "--connect", address]);
            wedged += usize::from(code != Some(0));
            on_round(round, start.elapsed(), (code != Some(0)).then_some(stderr.as_str()));
        }
    });

    let mut connection = cluster.connect(0);
    let written = read_all(&mut connection, last.keys().cloned());
    let is_stale = |(found, number): &(Option<u64>, &u64)| found.is_none_or(|it| it < **number);
    let mut lost = written.into_iter().zip(last.values()).filter(is_stale).count();

    let preloaded = read_all(&mut connection, (0..trial.records).map(|it| format!("k{it}")));
    lost += (0..).zip(preloaded).filter(|(number, found)| *found != Some(*number)).count();

    Outcome { acknowledged, lost, wedged, moved: moved(&before, &slots(cluster)), refused }
}
