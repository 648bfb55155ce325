//! The processes of a run: whole servers, each on a machine of its own, with a folder that outlives it.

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
    server::{Durability, Ended, Settings, Start, config::connection_limits::Places, serve},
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

/// The processes of a run.
pub struct Cluster {
    network: Arc<Network>,
    notes: Arc<Notes>,
    /// What the scenario says of them.
    setup: scenario::Cluster,
    /// Of the first nodes, but for their addresses.
    settings: Settings,
    clocks: Vec<i64>,
    folder: PathBuf,
    /// Nothing makes a member another one: the ring stays, and no disk is damaged.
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
    /// The member that it is. Zero: it is none yet.
    member: Arc<AtomicU32>,
    /// Somebody asked it to leave: its process may refuse to start again.
    is_to_leave: Arc<AtomicBool>,
    /// Its process is told to end in order.
    stop: Arc<watch::Sender<bool>>,
    runs: Option<NodeHandle>,
    starts: u32,
    /// It was told how its process ended: one whose journal cannot be written ends without a word.
    has_said: Arc<AtomicBool>,
}

impl Process {
    fn new(settings: Settings) -> Self {
        let stop = Arc::new(watch::Sender::new(false));
        let (member, is_to_leave) = (Arc::default(), Arc::default());
        let has_said = Arc::default();
        Self { settings, member, is_to_leave, stop, runs: None, starts: 0, has_said }
    }

    /// It is about to start, perhaps with other settings than before.
    fn begins(&mut self, setup: &scenario::Cluster, node: u32) {
        self.stop.send_replace(false);
        self.has_said.store(false, Ordering::Relaxed);
        self.starts += 1;
        self.settings.node = setup.config(node, self.starts);
    }
}

/// The machine of a node.
pub fn machine(node: u32) -> IpAddr {
    let [_, _, high, low] = node.to_be_bytes();
    IpAddr::V4(Ipv4Addr::new(10, 0, high, low))
}

/// Where the server on a node's machine listens for clients.
pub fn client_of(node: u32) -> String {
    format!("{}:{CLIENT_PORT}", machine(node))
}

/// Where it listens for peers.
pub fn peer_of(node: u32) -> String {
    format!("{}:{PEER_PORT}", machine(node))
}

/// The node on a machine, if one is there.
pub fn node_on(machine: IpAddr) -> Option<u32> {
    match machine {
        IpAddr::V4(address) => match address.octets() {
            [10, 0, high, low] => Some(u32::from_be_bytes([0, 0, high, low])),
            _ => None,
        },
        IpAddr::V6(_) => None,
    }
}

/// A process ended by itself.
fn unasked(node: u32) -> Violation {
    Violation::new(INVARIANT, format!("the process of n{node} ended, and nobody asked it to"))
}

/// The next process of a node begins with nothing.
fn take_an_empty_folder(processes: &Processes, node: u32) {
    let mut processes = processes.lock().expect("nobody panics while it is held");
    let data = processes.get_mut(&node).and_then(|one| one.settings.data.as_mut());
    data.into_iter().for_each(|data| data.as_mut_os_string().push(".empty"));
}

/// How a process ended, as all processes of the simulation say it: without a backtrace, and without the folder of the run.
fn how_it_ended(ended: &anyhow::Result<Ended>, data: Option<&Path>) -> String {
    let how = ended.as_ref().map_or_else(|why| format!("{why:#}"), |how| format!("{how:?}"));
    let folder = data.and_then(Path::parent).map(|folder| folder.display().to_string());
    folder.map_or(how.clone(), |folder| how.replace(&folder, "DATA"))
}

/// A process from its start to its end.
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
                let what = format!("n{node} came back with its data as {id}");
                notes.violated(Violation::new(INVARIANT, what));
            }
        };
        let stopped = async move { drop(stop.wait_for(|stop| *stop).await) };
        // The runtime drops the tasks of the last process a moment after its end, and only then its files are closed.
        sleep(Duration::from_millis(1)).await;
        let ended = serve(self.settings.clone(), stopped, ready).await;
        self.judge(ended);
        end_process();
    }

    /// Whether it may have ended so.
    fn judge(&self, ended: anyhow::Result<Ended>) {
        let (node, notes, data) = (self.node, &self.notes, self.settings.data.as_deref());
        let how = how_it_ended(&ended, data);
        notes.say(format!("n{node} ended: {how}"));
        notes.narrate("node", format!("n{node} exits: {how}"));
        self.has_said.store(true, Ordering::Relaxed);
        let is_to_leave = self.is_to_leave.load(Ordering::Relaxed);
        match ended {
            Ok(Ended::Drained) if *self.stop.borrow() => {}
            // Its join was given up. It may be there in place of a member whose disk is lost: it is started again.
            Ok(Ended::Cancelled) if !self.ring_stays => {}
            Ok(Ended::Drained | Ended::Cancelled) => notes.violated(unasked(node)),
            Ok(Ended::Left) if !is_to_leave => notes.violated(unasked(node)),
            // It says so, and starts again where there is room.
            Err(_) if pipes::disk().had_faults => notes.sometimes(Sometimes::EndedWithItsDisk),
            // It was silent for too long, and says what to do.
            Err(why) if format!("{why:#}").contains("start it again to try anew") => {}
            Err(why) if needs_an_empty_folder(&why, data) => {
                take_an_empty_folder(&self.processes, node);
            }
            Err(_) if !is_to_leave || !how.contains("has left its cluster") => {
                let what = format!("the process of n{node} ended: {how}");
                notes.violated(Violation::new(INVARIANT, what));
            }
            // It left: it does not come back.
            _ => {
                notes.sometimes(Sometimes::Ended);
                self.processes.lock().expect("nobody panics while it is held").remove(&node);
            }
        }
    }
}

impl Cluster {
    /// A cluster that does not run yet.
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
        change(&mut self.processes.lock().expect("nobody panics while it is held"))
    }

    /// Adds a node: one of the first, or one that joins them.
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

    /// Starts a node, unless it runs or a fault keeps it down.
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

    /// A process that ended without a word has a disk that was full, or failed.
    fn judge_disk(&self, node: u32, was_silent: bool) {
        let mut had_faults = false;
        self.network.change_disk(machine(node), |disk| {
            had_faults = std::mem::replace(&mut disk.had_faults, disk.is_full);
        });
        if was_silent && !had_faults {
            self.notes.violated(unasked(node));
        }
    }

    /// Starts those whose processes ended by themselves: an operator sees to that.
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

    /// Who asks for a place, and was told of nobody but those who are gone, is started anew with those who are there. Who
    /// ended before it had one is started again.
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

    /// Kills a node for good. Where `is_replaced`, its machine comes back without what was on its disk.
    pub fn lose(&self, node: u32, is_replaced: bool) {
        self.kill(node);
        let lost = self.with(|processes| processes.remove(&node));
        let Some(lost) = lost else { return };
        self.notes.say(format!("n{node} is lost for good"));
        let fate = if is_replaced { "its disk is replaced" } else { "it never returns" };
        self.notes.narrate("change", format!("n{node} loses its disk; {fate}"));
        if is_replaced {
            // Its new disk is another folder.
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

    /// Somebody asks a node to leave.
    pub fn must_leave(&self, node: u32) {
        let is_to_leave = self.with(|processes| Some(processes.get(&node)?.is_to_leave.clone()));
        is_to_leave.inspect(|flag| flag.store(true, Ordering::Relaxed));
    }

    /// The others let a member go, or not.
    pub fn may_leave(&self, member: u32, may: bool) {
        self.with(|processes| {
            let is_it = |process: &&Process| process.member.load(Ordering::Relaxed) == member;
            for process in processes.values().filter(is_it) {
                process.is_to_leave.store(may, Ordering::Relaxed);
            }
        });
    }

    /// Ends the failures of a node's syncs, and starts the node.
    pub fn heal(&self, node: u32) {
        self.network.change_disk(machine(node), |disk| disk.failures = 0);
        self.start(node);
    }

    /// Whether nothing changes the ring.
    pub fn ring_stays(&self) -> bool {
        self.ring_stays
    }

    /// All nodes that there are.
    pub fn nodes(&self) -> Vec<u32> {
        self.with(|processes| processes.keys().copied().collect())
    }

    /// Where clients reach a node, and which member it is. None: there is no such node, or it has not served yet.
    pub fn server(&self, node: u32) -> Option<(String, u32)> {
        let member =
            self.with(|processes| Some(processes.get(&node)?.member.load(Ordering::Relaxed)))?;
        (member > 0).then(|| (client_of(node), member))
    }

    /// The node that is this member, if it runs as it.
    pub fn node_of(&self, member: u32) -> Option<u32> {
        self.with(|processes| {
            let is_it = |of: &Process| of.member.load(Ordering::Relaxed) == member;
            processes.iter().find(|(_, process)| is_it(process)).map(|(node, _)| *node)
        })
    }
}

/// Whether a process ended because others know another one as the member that it was, and an operator has to say that what
/// it holds may go: it came back without its disk, and has written records since. Without any it would have to go on.
fn needs_an_empty_folder(why: &anyhow::Error, data: Option<&Path>) -> bool {
    let says_so = format!("{why:#}").contains("or an empty one to join as a new");
    says_so && data.is_some_and(|data| has_records(data).unwrap_or(true))
}
