//! The server processes of a run. Each has its own host, and a data directory that outlives it.

mod outages;

use std::{
    collections::BTreeMap,
    net::{IpAddr, Ipv4Addr},
    path::{Path, PathBuf},
    sync::{
        Arc, Mutex,
        atomic::{AtomicBool, AtomicU32, Ordering},
    },
    time::Duration,
};

use harness::{violation::Violation, world::INVARIANT};
use kv::{
    core::{quorum::Level, types::NodeId},
    server::{
        Durability, Ended, FatalError, Settings, Start, config::connection_limits::Places, serve,
    },
};
use madsim::{
    runtime::{Handle, NodeHandle},
    time::sleep,
};
use pipes::{Network, end_process, watch};

use super::{bit_rot::has_records, coverage::Sometimes, eligibility::ring_stays, recorder::Notes};
use crate::{
    scenario::{self, Scenario},
    system::Happened,
};

const CLIENT_PORT: u16 = 7_000;
const PEER_PORT: u16 = 17_000;

/// The supervisor of a run's processes.
pub struct Cluster {
    network: Arc<Network>,
    notes: Arc<Notes>,
    /// The scenario's cluster configuration.
    setup: scenario::Cluster,
    /// The settings of the initial members, without their addresses.
    settings: Settings,
    clocks: Vec<i64>,
    folder: PathBuf,
    /// Whether every member keeps its id: the ring does not change, and no disk is corrupted.
    ring_stays: bool,
    processes: Processes,
    outages: Mutex<BTreeMap<u32, Outages>>,
}

/// The number of active faults that affect one node.
#[derive(Clone, Copy, Debug, Default)]
struct Outages {
    /// Faults that keep its process from starting.
    down: u32,
    /// Faults that pause it. A process that starts meanwhile starts paused.
    paused: u32,
}

type Processes = Arc<Mutex<BTreeMap<u32, Process>>>;

struct Process {
    settings: Settings,
    /// The member id, or zero before the process first serves.
    member: Arc<AtomicU32>,
    /// Whether the member has a pending leave, in which case it may refuse to restart.
    is_to_leave: Arc<AtomicBool>,
    /// The signal for a graceful shutdown.
    stop: Arc<watch::Sender<bool>>,
    runs: Option<NodeHandle>,
    starts: u32,
    /// Whether the process reported its exit. One that cannot write its journal exits without a report.
    has_said: Arc<AtomicBool>,
}

impl Process {
    fn new(settings: Settings) -> Self {
        let stop = Arc::new(watch::Sender::new(false));
        let (member, is_to_leave) = (Arc::default(), Arc::default());
        let has_said = Arc::default();
        Self { settings, member, is_to_leave, stop, runs: None, starts: 0, has_said }
    }

    /// Prepares for a start, which may use different settings than the last.
    fn begins(&mut self, setup: &scenario::Cluster, node: u32) {
        self.stop.send_replace(false);
        self.has_said.store(false, Ordering::Relaxed);
        self.starts += 1;
        self.settings.node = setup.config(node, self.starts);
    }
}

/// Returns the IP address of a node's host.
pub fn machine(node: u32) -> IpAddr {
    let [_, _, high, low] = node.to_be_bytes();
    IpAddr::V4(Ipv4Addr::new(10, 0, high, low))
}

/// Returns a node's client address.
pub fn client_of(node: u32) -> String {
    format!("{}:{CLIENT_PORT}", machine(node))
}

/// Returns a node's peer address.
pub fn peer_of(node: u32) -> String {
    format!("{}:{PEER_PORT}", machine(node))
}

/// Returns the node on a host, if any.
pub fn node_on(machine: IpAddr) -> Option<u32> {
    match machine {
        IpAddr::V4(address) => match address.octets() {
            [10, 0, high, low] => Some(u32::from_be_bytes([0, 0, high, low])),
            _ => None,
        },
        IpAddr::V6(_) => None,
    }
}

/// Builds the violation for a process that exited on its own.
fn unasked(node: u32) -> Violation {
    Violation::new(INVARIANT, format!("unexpected exit: n{node} stopped on its own"))
}

/// Makes a node's next process start with an empty data directory.
fn take_an_empty_folder(processes: &Processes, node: u32) {
    let mut processes = processes.lock().expect("the lock is not poisoned");
    let data = processes.get_mut(&node).and_then(|one| one.settings.data.as_mut());
    data.into_iter().for_each(|data| data.as_mut_os_string().push(".empty"));
}

/// Describes a process's exit deterministically: without a backtrace or the path of the run's directory.
fn how_it_ended(ended: &anyhow::Result<Ended>, data: Option<&Path>) -> String {
    let how = ended.as_ref().map_or_else(|why| format!("{why:#}"), |how| format!("{how:?}"));
    let folder = data.and_then(Path::parent).map(|folder| folder.display().to_string());
    folder.map_or(how.clone(), |folder| how.replace(&folder, "DATA"))
}

/// One run of a process, from start to exit.
struct Life {
    node: u32,
    ring_stays: bool,
    settings: Settings,
    member: Arc<AtomicU32>,
    is_to_leave: Arc<AtomicBool>,
    has_said: Arc<AtomicBool>,
    stop: watch::Receiver<bool>,
    notes: Arc<Notes>,
    processes: Processes,
}

impl Life {
    async fn live(self) {
        let (node, notes, mut stop) = (self.node, &self.notes, self.stop.clone());
        let ready = |_, id: NodeId| {
            notes.say(format!("n{node} serves as {id}"));
            let before = self.member.swap(id.0, Ordering::Relaxed);
            if self.ring_stays && before != 0 && before != id.0 {
                let what = format!("identity changed: n{node} restarted with its data but as {id}");
                notes.violated(Violation::new(INVARIANT, what));
            }
        };
        let stopped = async move { drop(stop.wait_for(|stop| *stop).await) };
        // The runtime drops the previous process's tasks, and so closes its files, a moment after it exits.
        sleep(Duration::from_millis(1)).await;
        let ended = serve(self.settings.clone(), stopped, ready).await;
        self.judge(ended);
        end_process();
    }

    /// Checks that the process had a valid reason to exit.
    fn judge(&self, ended: anyhow::Result<Ended>) {
        let (node, notes, data) = (self.node, &self.notes, self.settings.data.as_deref());
        let how = how_it_ended(&ended, data);
        notes.say(format!("n{node} exited: {how}"));
        notes.narrate("node", format!("n{node} exits: {how}"));
        self.has_said.store(true, Ordering::Relaxed);
        let is_to_leave = self.is_to_leave.load(Ordering::Relaxed);
        let fatal = ended.as_ref().err().and_then(|error| error.downcast_ref().copied());
        match ended {
            Ok(Ended::Drained) if *self.stop.borrow() => {}
            // The join was aborted. The process may be replacing a member that lost its disk, so it is restarted.
            Ok(Ended::Cancelled) if !self.ring_stays => {}
            Ok(Ended::Drained | Ended::Cancelled) => notes.violated(unasked(node)),
            Ok(Ended::Left) if !is_to_leave => notes.violated(unasked(node)),
            // The process reported a disk fault, and restarts once there is space.
            Err(_) if pipes::disk().had_faults => notes.sometimes(Sometimes::EndedWithItsDisk),
            // The joiner was silent for too long, and its error advises a restart.
            Err(_) if fatal == Some(FatalError::JoinCancelled) => {}
            Err(_) if needs_an_empty_folder(fatal, data) => {
                take_an_empty_folder(&self.processes, node);
            }
            Err(_) if !is_to_leave || !matches!(fatal, Some(FatalError::LeftCluster(_))) => {
                let what = format!("unexpected exit: n{node} failed: {how}");
                notes.violated(Violation::new(INVARIANT, what));
            }
            // The member left and does not return.
            _ => {
                notes.sometimes(Sometimes::Ended);
                self.processes.lock().expect("the lock is not poisoned").remove(&node);
            }
        }
    }
}

impl Cluster {
    /// Creates a cluster with no running nodes.
    pub fn new(
        scenario: &Scenario,
        network: Arc<Network>,
        notes: Arc<Notes>,
        folder: PathBuf,
    ) -> Self {
        let first = (1..=scenario.cluster.nodes).map(peer_of);
        let replication = scenario.cluster.replication;
        let settings = Settings {
            client: String::new(),
            peer: String::new(),
            advertise_client: String::new(),
            advertise_peer: String::new(),
            start: Start::Form { members: first.collect(), replication, name: String::new() },
            data: None,
            durability: Durability::Always,
            accept_loss: false,
            places: Places { clients: 1_000, operators: 4, greetings: 64 },
            most_client_memory: 64 << 20,
            lost_lines: kv::log::Lost::default(),
            default_read: Level::Quorum,
            default_write: Level::Quorum,
            cluster_clients: false,
            allow_flush: false,
            node: scenario.cluster.config.clone(),
            clock_offset_ms: 0,
        };
        let clocks = scenario.cluster.clocks.iter().map(|clock| clock.offset_us / 1_000).collect();
        let (setup, processes, outages) =
            (scenario.cluster.clone(), Arc::default(), Mutex::default());
        let ring_stays = ring_stays(scenario);
        Self { network, notes, setup, settings, clocks, folder, ring_stays, processes, outages }
    }

    fn with<T>(&self, change: impl FnOnce(&mut BTreeMap<u32, Process>) -> T) -> T {
        change(&mut self.processes.lock().expect("the lock is not poisoned"))
    }

    /// Adds and starts a node: an initial member, or a joiner.
    pub fn add(&self, node: u32, joins: bool) {
        let (client, peer) = (client_of(node), peer_of(node));
        let (Start::Form { members, .. } | Start::Join { members }) = &self.settings.start;
        let start = match joins {
            true => Start::Join { members: members.clone() },
            false => self.settings.start.clone(),
        };
        let settings = Settings {
            client: client.clone(),
            peer: peer.clone(),
            advertise_client: client,
            advertise_peer: peer,
            start,
            data: Some(self.folder.join(format!("n{node}"))),
            clock_offset_ms: self.clocks.get(node as usize - 1).copied().unwrap_or(0),
            ..self.settings.clone()
        };
        let process = Process::new(settings);
        self.with(|processes| processes.insert(node, process));
        let failures = self.setup.journal.map_or((0, 1), |journal| journal.failing_syncs());
        self.network.change_disk(machine(node), |it| (it.failures, it.fails_one_in) = failures);
        self.start(node);
    }

    /// Starts a node, unless it is running or a fault keeps it down.
    pub fn start(&self, node: u32) {
        let outages = self.outages(node, |outages| *outages);
        if outages.down > 0 {
            return;
        }
        let (mut ended, mut was_silent) = (false, false);
        let started = self.with(|processes| {
            let process = processes.get_mut(&node)?;
            if let Some(before) = &process.runs {
                ended = !self.network.runs(before);
                if !ended {
                    return None;
                }
                was_silent = !process.has_said.load(Ordering::Relaxed);
            }
            let runs = self.network.start(machine(node));
            process.runs = Some(runs.clone());
            process.begins(&self.setup, node);
            let life = Life {
                node,
                ring_stays: self.ring_stays,
                settings: process.settings.clone(),
                member: process.member.clone(),
                is_to_leave: process.is_to_leave.clone(),
                has_said: process.has_said.clone(),
                stop: process.stop.subscribe(),
                notes: self.notes.clone(),
                processes: self.processes.clone(),
            };
            Some((runs, life))
        });
        let Some((runs, life)) = started else { return };
        if ended {
            self.notes.sometimes(Sometimes::StartedAgain);
        }
        self.judge_disk(node, was_silent);
        self.notes.say(format!("n{node} starts"));
        self.notes.tell(Happened::Started(node));
        if outages.paused > 0 {
            Handle::current().pause(runs.id());
        }
        drop(runs.spawn(life.live()));
    }

    /// Checks that a process that exited without a report had a full or failed disk.
    fn judge_disk(&self, node: u32, was_silent: bool) {
        let mut had_faults = false;
        self.network.change_disk(machine(node), |disk| {
            had_faults = std::mem::replace(&mut disk.had_faults, disk.is_full);
        });
        if was_silent && !had_faults {
            self.notes.violated(unasked(node));
        }
    }

    /// Restarts the members whose processes exited on their own, as a supervisor would.
    pub fn start_again(&self) {
        let ended = self.with(|processes| {
            let has_ended = |process: &Process| {
                process.member.load(Ordering::Relaxed) > 0
                    && !*process.stop.borrow()
                    && process.runs.as_ref().is_some_and(|runs| !self.network.runs(runs))
            };
            let ended = processes.iter().filter(|(_, process)| has_ended(process));
            ended.map(|(node, _)| *node).collect::<Vec<_>>()
        });
        ended.into_iter().for_each(|node| self.start(node));
    }

    /// Restarts the joiners that exited before they became members. A joiner whose seed nodes have all gone is
    /// restarted with the current nodes as seeds.
    pub fn help_joiners(&self) {
        let stranded = self.with(|processes| {
            let there: Vec<String> = processes.keys().copied().map(peer_of).collect();
            let is_stranded = |process: &Process| match &process.settings.start {
                Start::Join { members } => members.iter().all(|member| !there.contains(member)),
                Start::Form { .. } => false,
            };
            let has_ended = |process: &Process| {
                process.runs.as_ref().is_some_and(|runs| !self.network.runs(runs))
            };
            let mut stranded = Vec::new();
            for (node, process) in processes.iter_mut() {
                if process.member.load(Ordering::Relaxed) > 0 {
                    continue;
                }
                if is_stranded(process) {
                    process.settings.start = Start::Join { members: there.clone() };
                    stranded.push(*node);
                } else if has_ended(process) {
                    stranded.push(*node);
                }
            }
            stranded
        });
        stranded.iter().for_each(|node| self.kill(*node));
        stranded.into_iter().for_each(|node| self.start(node));
    }

    /// Kills a node permanently. If `is_replaced`, its host returns with an empty disk.
    pub fn lose(&self, node: u32, is_replaced: bool) {
        self.kill(node);
        let lost = self.with(|processes| processes.remove(&node));
        let Some(lost) = lost else { return };
        self.notes.say(format!("n{node} fails permanently"));
        let fate = if is_replaced { "its disk is replaced" } else { "it never returns" };
        self.notes.narrate("change", format!("n{node} loses its disk; {fate}"));
        if is_replaced {
            // A different directory stands in for the new disk.
            let data = lost.settings.data.map(|data| data.with_extension("again"));
            let settings = Settings { data, ..lost.settings };
            let process = Process::new(settings);
            self.with(|processes| processes.insert(node, process));
            self.start(node);
        }
    }

    /// Kills a node and stops supervising it. Returns its settings, with which the caller starts it again.
    pub fn take(&self, node: u32) -> Settings {
        self.kill(node);
        self.with(|processes| processes.remove(&node)).expect("the node exists").settings
    }

    /// Records that the operator requested a node's leave.
    pub fn must_leave(&self, node: u32) {
        let is_to_leave = self.with(|processes| Some(processes.get(&node)?.is_to_leave.clone()));
        is_to_leave.inspect(|flag| flag.store(true, Ordering::Relaxed));
    }

    /// Records whether the cluster accepted a member's leave.
    pub fn may_leave(&self, member: u32, may: bool) {
        self.with(|processes| {
            let is_it = |process: &&Process| process.member.load(Ordering::Relaxed) == member;
            for process in processes.values().filter(is_it) {
                process.is_to_leave.store(may, Ordering::Relaxed);
            }
        });
    }

    /// Stops a node's fsync failures, and starts the node.
    pub fn heal(&self, node: u32) {
        self.network.change_disk(machine(node), |disk| disk.failures = 0);
        self.start(node);
    }

    /// Returns whether the ring stays unchanged throughout the run.
    pub fn ring_stays(&self) -> bool {
        self.ring_stays
    }

    /// Returns all supervised nodes.
    pub fn nodes(&self) -> Vec<u32> {
        self.with(|processes| processes.keys().copied().collect())
    }

    /// Returns a node's client address and member id, or `None` if the node does not exist or has not yet served.
    pub fn server(&self, node: u32) -> Option<(String, u32)> {
        let member =
            self.with(|processes| Some(processes.get(&node)?.member.load(Ordering::Relaxed)))?;
        (member > 0).then(|| (client_of(node), member))
    }

    /// Returns the node that last served under this member id.
    pub fn node_of(&self, member: u32) -> Option<u32> {
        self.with(|processes| {
            let is_it = |of: &Process| of.member.load(Ordering::Relaxed) == member;
            processes.iter().find(|(_, process)| is_it(process)).map(|(node, _)| *node)
        })
    }
}

/// Returns whether a process exited because its peers know another process under its member id, and an operator must
/// discard its data. That happens if it restarted without its disk and has written records since. Without records it
/// must continue on its own.
fn needs_an_empty_folder(fatal: Option<FatalError>, data: Option<&Path>) -> bool {
    matches!(fatal, Some(FatalError::IdTaken(_)))
        && data.is_some_and(|data| has_records(data).unwrap_or(true))
}
