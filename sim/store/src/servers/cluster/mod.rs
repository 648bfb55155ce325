//! The server processes of a run. Each has its own host, and a data directory that outlives it.
//!
//! A `node` is the number of a host, counted from 1. A `member` is the id under which its process serves in the ring.
//! That id is zero until the process first serves, and changes if the node rejoins.

pub(super) mod addresses;
mod hosts;
mod journals;
mod outages;
mod process;
pub(super) mod refusals;
mod rollout;
mod stray_files;

use std::{
    collections::BTreeMap,
    path::PathBuf,
    sync::{Arc, Mutex, atomic::Ordering},
};

use kv::server::{Durability, Settings, Start, config::connection_limits::ConnectionLimits};
use madsim::runtime::Handle;
use pipes::Network;

pub use self::addresses::{Server, client_address, machine, node_on, peer_address};
pub use self::rollout::Release;
use self::{
    process::{Process, ProcessRun, Processes, unexpected_exit},
    rollout::Hosts,
};
use super::{
    checks::{durability::Ledger, links},
    coverage::Sometimes,
    eligibility::ring_stays,
    recorder::Recorder,
};
use crate::{
    checklist::Lifecycle,
    scenario::{self, Scenario, Storage},
    system::Happened,
};

/// The supervisor of a run's processes.
pub struct Cluster {
    pub network: Arc<Network>,
    recorder: Arc<Recorder>,
    /// The scenario's cluster configuration.
    setup: scenario::Cluster,
    /// The settings of the initial members, without their addresses.
    settings: Settings,
    /// The offset of each node's clock, starting with node 1.
    clock_offsets_ms: Vec<i64>,
    /// The parent of the nodes' data directories.
    dir: PathBuf,
    /// Whether every member keeps its id: the ring does not change, and no disk is corrupted.
    ring_stays: bool,
    processes: Processes,
    /// The active faults, by node.
    outages: Mutex<BTreeMap<u32, Outages>>,
    /// The durable entries of each journal.
    ledger: Mutex<Ledger>,
    hosts: Mutex<Hosts>,
}

/// The number of active faults that affect one node.
#[derive(Clone, Copy, Debug, Default)]
struct Outages {
    /// Faults that keep its process from starting.
    down: u32,
    /// Faults that pause it. A process that starts meanwhile starts paused.
    paused: u32,
    /// The pause in progress, if it has stopped a member.
    pause: Option<OngoingPause>,
    /// Whether its journal was corrupted.
    is_corrupted: bool,
}

/// A pause of a member, and its start in microseconds of the run.
#[derive(Clone, Copy, Debug)]
struct OngoingPause {
    member: u32,
    began_us: u64,
}

/// Returns the settings of a scenario's initial members, without their addresses.
fn initial_settings(setup: &scenario::Cluster) -> Settings {
    let members = (1..=setup.nodes).map(peer_address).collect();
    let server = setup.tuning.server;
    let runbook = setup.tuning.runbook.as_ref();

    Settings {
        client: String::new(),
        peer: String::new(),
        advertise_client: String::new(),
        advertise_peer: String::new(),
        start: Start::Form { members, replication: setup.replication, name: String::new() },
        data: None,
        durability: match server.storage {
            Storage::Always | Storage::Memory => Durability::Always,
            Storage::Interval => Durability::Interval,
            Storage::Unsynced => Durability::None,
        },
        accept_loss: server.accept_loss,
        places: ConnectionLimits {
            clients: runbook.and_then(|it| it.max_clients).unwrap_or(1_000),
            operators: 4,
            greetings: 64,
        },
        most_client_memory: runbook.and_then(|it| it.max_client_memory).unwrap_or(64 << 20),
        lost_lines: kv::log::DroppedLines::default(),
        default_read: server.default_read,
        default_write: server.default_write,
        cluster_clients: server.cluster_clients,
        allow_flush: server.allow_flush,
        node: setup.config.clone(),
        clock_offset_ms: 0,
    }
}

impl Cluster {
    /// Creates a cluster with no running nodes.
    pub fn new(
        scenario: &Scenario,
        network: Arc<Network>,
        recorder: Arc<Recorder>,
        dir: PathBuf,
    ) -> Self {
        let setup = &scenario.cluster;
        links::install(&setup.tuning, recorder.clone());

        Self {
            settings: initial_settings(setup),
            network,
            recorder,
            setup: setup.clone(),
            clock_offsets_ms: setup.clocks.iter().map(|clock| clock.offset_us / 1_000).collect(),
            dir,
            ring_stays: ring_stays(scenario),
            processes: Arc::default(),
            outages: Mutex::default(),
            ledger: Mutex::default(),
            hosts: Mutex::default(),
        }
    }

    /// Locks the table of processes, which is keyed by node, for one access.
    fn with<T>(&self, change: impl FnOnce(&mut BTreeMap<u32, Process>) -> T) -> T {
        change(&mut self.processes.lock().expect("the lock is not poisoned"))
    }

    /// Adds and starts an initial member.
    pub fn add_founder(&self, node: u32) {
        self.add_with(node, self.settings.start.clone());
    }

    /// Adds and starts a node that joins through the initial members.
    pub fn add_joiner(&self, node: u32) {
        let (Start::Form { members, .. } | Start::Join { members }) = &self.settings.start;
        self.add_with(node, Start::Join { members: members.clone() });
    }

    /// Adds and starts a node that joins through these nodes.
    pub fn add_through(&self, node: u32, seeds: &[u32]) {
        let members = seeds.iter().copied().map(peer_address).collect();
        self.add_with(node, Start::Join { members });
    }

    /// Sets up a new node's host and disk, and starts its process.
    fn add_with(&self, node: u32, start: Start) {
        let client = client_address(node);
        let peer = peer_address(node);
        let has_disk = self.setup.tuning.server.storage != Storage::Memory;
        let settings = Settings {
            client: client.clone(),
            peer: peer.clone(),
            advertise_client: client,
            advertise_peer: peer,
            start,
            data: has_disk.then(|| self.dir.join(format!("n{node}"))),
            clock_offset_ms: self.clock_offsets_ms.get(node as usize - 1).copied().unwrap_or(0),
            ..self.settings.clone()
        };

        self.provision(node);
        let process = Process::new(settings);
        self.with(|processes| processes.insert(node, process));

        // The scenario may let some fsyncs fail, each with a chance of one in `one_in`. By default none fails.
        let (failures, one_in) =
            self.setup.journal.map_or((0, 1), |journal| journal.failing_syncs());
        self.network.change_disk(machine(node), |disk| {
            disk.failures = failures;
            disk.fails_one_in = one_in;
        });
        self.start(node);
    }

    /// Starts a node, unless it is running or a fault keeps it down.
    pub fn start(&self, node: u32) {
        let outages = self.outages(node, |outages| *outages);
        if outages.down > 0 {
            return;
        }

        // Whether the previous process exited by itself, and whether it did so without reporting a reason.
        let mut had_exited = false;
        let mut was_silent = false;
        let started = self.with(|processes| {
            let process = processes.get_mut(&node)?;
            // A kill takes the handle, so this process either still runs or has exited by itself.
            if let Some(before) = &process.handle {
                if self.network.runs(before) {
                    return None;
                }
                had_exited = true;
                was_silent = !process.has_reported_exit.load(Ordering::Relaxed);
            }

            let handle = self.network.start(machine(node));
            process.handle = Some(handle.clone());
            process.prepare_start(&self.setup, node);
            let process_run = ProcessRun {
                node,
                ring_stays: self.ring_stays,
                settings: process.settings.clone(),
                options: self.options(node),
                member: process.member.clone(),
                is_to_leave: process.is_to_leave.clone(),
                has_reported_exit: process.has_reported_exit.clone(),
                stop: process.stop.subscribe(),
                recorder: self.recorder.clone(),
                processes: self.processes.clone(),
            };
            Some((handle, process_run))
        });
        let Some((handle, process_run)) = started else { return };

        self.count_start(&process_run, had_exited);
        if self.setup.tuning.stray_files
            && let Some(data) = &process_run.settings.data
        {
            stray_files::add(data).expect("the files of a node can be written");
        }
        self.check_silent_exit(node, was_silent);

        self.recorder.log(format!("n{node} starts"));
        self.recorder.close_journal(node);
        self.recorder.record(Happened::Started(node));

        if outages.paused > 0 {
            Handle::current().pause(handle.id());
        }
        // Dropping the task's handle detaches it, so the process keeps running.
        drop(handle.spawn(process_run.run()));
    }

    /// Counts the coverage events of a start.
    fn count_start(&self, process_run: &ProcessRun, had_exited: bool) {
        if had_exited {
            self.recorder.sometimes(Sometimes::StartedAgain);
        }

        if process_run.member.load(Ordering::Relaxed) > 0 {
            self.recorder.sometimes(Sometimes::Restarted);
            self.recorder.lifecycle(Lifecycle::Restart);
        } else {
            self.recorder.lifecycle(match process_run.settings.start {
                Start::Join { .. } => Lifecycle::Join,
                Start::Form { .. } => Lifecycle::EmptyDisk,
            });
        }
    }

    /// Returns whether a process has ended without being killed.
    fn has_exited(&self, process: &Process) -> bool {
        process.handle.as_ref().is_some_and(|handle| !self.network.runs(handle))
    }

    /// Checks that a process that exited without a report had a full or failed disk.
    fn check_silent_exit(&self, node: u32, was_silent: bool) {
        let mut had_faults = false;
        self.network.change_disk(machine(node), |disk| {
            had_faults = disk.had_faults;
            // A disk that is still full also excuses the next process.
            disk.had_faults = disk.is_full;
        });
        if was_silent && !had_faults {
            self.recorder.violated(unexpected_exit(node));
        }
    }

    /// Restarts the members whose processes exited on their own, as a supervisor would.
    pub fn restart_exited(&self) {
        let ended = self.with(|processes| {
            let mut ended = Vec::new();
            for (node, process) in processes {
                let was_terminated = *process.stop.borrow();
                if process.has_served() && !was_terminated && self.has_exited(process) {
                    ended.push(*node);
                }
            }
            ended
        });

        for node in ended {
            self.start(node);
        }
    }

    /// Restarts the joiners that exited before they became members. A joiner whose seed nodes have all gone is
    /// restarted with the current nodes as seeds.
    pub fn restart_joiners(&self) {
        let to_restart = self.with(|processes| {
            let seeds: Vec<String> =
                processes.values().map(|it| it.settings.peer.clone()).collect();
            // A joiner is stranded if none of the nodes through which it joins still exists.
            let is_stranded = |process: &Process| match &process.settings.start {
                Start::Join { members } => members.iter().all(|member| !seeds.contains(member)),
                Start::Form { .. } => false,
            };

            let mut to_restart = Vec::new();
            for (node, process) in processes {
                if process.has_served() {
                    continue;
                }
                if is_stranded(process) {
                    process.settings.start = Start::Join { members: seeds.clone() };
                    to_restart.push(*node);
                } else if self.has_exited(process) {
                    to_restart.push(*node);
                }
            }
            to_restart
        });

        for node in &to_restart {
            self.kill(*node);
        }
        for node in to_restart {
            self.start(node);
        }
    }

    /// Kills a node permanently. If `is_replaced`, its host returns with an empty disk.
    pub fn lose(&self, node: u32, is_replaced: bool) {
        self.kill(node);
        let lost = self.with(|processes| processes.remove(&node));
        let Some(lost) = lost else { return };

        self.recorder.log(format!("n{node} fails permanently"));
        let fate = if is_replaced { "its disk is replaced" } else { "it never returns" };
        self.recorder.narrate("change", format!("n{node} loses its disk; {fate}"));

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
        if let Some(is_to_leave) = is_to_leave {
            is_to_leave.store(true, Ordering::Relaxed);
        }
    }

    /// Records whether the cluster accepted a member's leave.
    pub fn may_leave(&self, member: u32, may: bool) {
        self.with(|processes| {
            let is_member = |process: &&Process| process.member.load(Ordering::Relaxed) == member;
            for process in processes.values().filter(is_member) {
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
    pub fn server(&self, node: u32) -> Option<Server> {
        let member =
            self.with(|processes| Some(processes.get(&node)?.member.load(Ordering::Relaxed)))?;
        (member > 0).then(|| Server { address: client_address(node), member })
    }

    /// Returns the node that last served under this member id.
    pub fn node_of(&self, member: u32) -> Option<u32> {
        self.with(|processes| {
            let is_member = |process: &Process| process.member.load(Ordering::Relaxed) == member;
            processes.iter().find(|(_, process)| is_member(process)).map(|(node, _)| *node)
        })
    }
}
