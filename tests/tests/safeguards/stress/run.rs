//! The state that the clients of one mode share.

use std::{
    collections::BTreeMap,
    fmt,
    net::SocketAddr,
    sync::{
        Mutex,
        atomic::{AtomicBool, Ordering},
    },
    thread,
    time::{Duration, Instant},
};

use tests::{cluster::Cluster, process::Process};

pub const NODES: u16 = 3;
/// The pause of a client between its rounds, and after a failure.
pub const TICK: Duration = Duration::from_millis(50);

/// Something that must happen in every mode. It counts only once a node's reply has confirmed it.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Goal {
    Set,
    PipelinedSet,
    Incr,
    Script,
    CheckedRead,
    MaxClientMemory,
    MaxClients,
    MaxMemory,
    MaxSizes,
    FailedLogin,
    ThrottledLogin,
    Administration,
    ClientKill,
    Metrics,
    PeerReconnect,
}

/// Each goal, and how often it must be reached.
const GOALS: [(Goal, u64); 15] = [
    (Goal::Set, 20),
    (Goal::PipelinedSet, 200),
    (Goal::Incr, 10),
    (Goal::Script, 10),
    (Goal::CheckedRead, 200),
    (Goal::MaxClientMemory, 10),
    (Goal::MaxClients, 1),
    (Goal::MaxMemory, 1),
    (Goal::MaxSizes, 1),
    (Goal::FailedLogin, 1),
    (Goal::ThrottledLogin, 1),
    (Goal::Administration, 3),
    (Goal::ClientKill, 1),
    (Goal::Metrics, 1),
    (Goal::PeerReconnect, 2),
];

struct Progress {
    count: u64,
    latest: Instant,
}

pub struct Run {
    addresses: Vec<SocketAddr>,
    http_addresses: Vec<SocketAddr>,
    start: Instant,
    is_running: AtomicBool,
    progress: Mutex<BTreeMap<Goal, Progress>>,
}

impl Run {
    pub fn new(cluster: &Cluster) -> Self {
        let start = Instant::now();
        let progress = GOALS.map(|(goal, _)| (goal, Progress { count: 0, latest: start }));
        Self {
            addresses: (0..NODES).map(|node| cluster.address(node)).collect(),
            http_addresses: cluster.nodes.iter().map(Process::http_address).collect(),
            start,
            is_running: AtomicBool::new(true),
            progress: Mutex::new(progress.into()),
        }
    }

    pub fn address(&self, node: u16) -> SocketAddr {
        self.addresses[usize::from(node)]
    }

    pub fn http_address(&self, node: u16) -> SocketAddr {
        self.http_addresses[usize::from(node)]
    }

    pub fn is_running(&self) -> bool {
        self.is_running.load(Ordering::Relaxed)
    }

    pub fn stop(&self) {
        self.is_running.store(false, Ordering::Relaxed);
    }

    /// Calls `round` with one node after the other until the run stops. The writers make progress between two rounds, so
    /// that a client which blocks them cannot starve them, however slow the machine is.
    pub fn rotate(&self, mut round: impl FnMut(u16)) {
        for node in (0..NODES).cycle().take_while(|_| self.is_running()) {
            round(node);
            let resume = Instant::now() + 5 * TICK;
            while self.is_running() && !self.has_written_since(resume) {
                thread::sleep(TICK);
            }
        }
    }

    pub fn reach(&self, goal: Goal) {
        let mut all = self.progress.lock().unwrap();
        let progress = all.get_mut(&goal).expect("the goal is in GOALS");
        *progress = Progress { count: progress.count + 1, latest: Instant::now() };
    }

    /// Returns whether a write of each kind has been acknowledged after `time`.
    pub fn has_written_since(&self, time: Instant) -> bool {
        let progress = self.progress.lock().unwrap();
        let writes = [Goal::Set, Goal::PipelinedSet, Goal::Incr, Goal::Script];
        writes.iter().all(|goal| progress[goal].latest > time)
    }

    pub fn has_reached_all(&self) -> bool {
        let progress = self.progress.lock().unwrap();
        GOALS.iter().all(|(goal, count)| progress[goal].count >= *count)
    }

    pub fn not_reached_for(&self, time: Duration) -> Vec<Goal> {
        let progress = self.progress.lock().unwrap();
        progress.keys().copied().filter(|goal| progress[goal].latest.elapsed() > time).collect()
    }
}

impl fmt::Display for Run {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{:.1?}", self.start.elapsed())?;
        let progress = self.progress.lock().unwrap();
        progress.iter().try_for_each(|(goal, it)| write!(f, ", {goal:?} {}", it.count))
    }
}
