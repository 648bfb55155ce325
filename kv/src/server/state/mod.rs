//! Shared server state: [`ProcessState`] lives as long as the process, and [`Server`] for one membership.

pub(super) mod client_memory;
pub(super) mod connections;
pub(super) mod duplicates;
pub(super) mod memory_limit;
mod moves;
pub(super) mod peer_links;
pub(super) mod pending_joins;
pub(super) mod scripts;
pub(super) mod security;
pub(super) mod slot_map;
pub(super) mod status;

use std::{
    collections::BTreeSet,
    mem::replace,
    net::SocketAddr,
    sync::{Arc, Weak},
    time::{Duration, Instant, SystemTime},
};

use anyhow::Result;
use tokio::sync::{Notify, Semaphore};
use tracing::{info, warn};

use self::{
    client_memory::ClientMemory,
    connections::Connections,
    memory_limit::MemoryLimit,
    peer_links::Links,
    pending_joins::PendingJoins,
    scripts::Scripts,
    security::Security,
    slot_map::SlotMap,
    status::{Condition, Pressure, Status, Vitals},
};
use super::{
    config::{
        identity::{Identity, random},
        options::Options,
        ring_settings::RingSettings,
        settings::Settings,
    },
    host::{
        ports::{self, ServerNode, ServerPorts},
        timers::Timers,
    },
    platform::{wall_clock, watch},
    stats::{
        commands::CommandStats, histogram::Histogram, ops_per_sec::Rate, process, requests::Totals,
        slowlog::SlowLog,
    },
    storage::{
        data_dir::{DirLock, OpenJournal},
        journal_writer::Writer,
    },
};
use crate::{
    core::{
        ring::Change,
        types::{Epoch, NodeId},
    },
    node::{
        Node,
        durability::{group_commit::Commit, recovery::Recovered},
        pause::detector::PauseDetector,
        sync::locks::{
            Mutex,
            atomic::{AtomicBool, AtomicU64, AtomicUsize, Ordering},
        },
    },
    wire::Hello,
};

/// The epoch of a cluster's first ring.
pub const FIRST_RING: Epoch = Epoch(1);

/// Any peer that is dialing a newly started process connects and gets its reply within this time.
pub const RECONNECT_WINDOW: Duration = Duration::from_millis(1_500);

/// The state that all memberships of a process share: its client connections and their statistics.
pub struct ProcessState {
    pub settings: Settings,
    /// The limit on the dataset, in bytes. Zero: none.
    pub max_memory: u64,
    /// The address on which the process listens for clients.
    pub client_address: SocketAddr,
    /// The address on which it listens for peers.
    pub peer_address: SocketAddr,
    pub security: Security,
    /// The outcomes of the requests of all connections.
    pub outcomes: Totals,
    pub commands: CommandStats,
    /// The durations of the journal's fsyncs.
    pub fsyncs: Arc<Mutex<Histogram>>,
    /// The settings that a cluster must have for this process to join it.
    pub expected: RingSettings,
    /// Whether a MULTI block may name several keys.
    pub non_atomic_multi: bool,
    /// Commands per second.
    pub rate: Rate,
    /// The memory budget of the client connections.
    pub memory: Arc<ClientMemory>,
    pub connections: Connections,
    /// SLOWLOG and LATENCY.
    pub slowlog: SlowLog,
    pub(super) started: Instant,
    /// The wall clock at the start.
    #[allow(dead_code, reason = "only the HTTP endpoint reads it, and the simulation builds none")]
    pub started_at: SystemTime,
    /// The current membership, which may not be serving yet. Weak, because the server holds this state.
    pub(super) node: Mutex<Weak<Server>>,
    pub(super) open: AtomicUsize,
    pub(super) opened: AtomicU64,
    pub(super) rejected: AtomicU64,
    /// Permits for operators' connections beyond the client limit.
    pub(super) operators: Arc<Semaphore>,
    pub(super) is_closed: watch::Sender<bool>,
    /// Detects process pauses, even between memberships.
    pub(super) pause_detector: PauseDetector,
    pub(super) pauses: AtomicU64,
    /// Notified of each pause.
    pub(super) paused: Notify,
}

impl ProcessState {
    /// Creates the state of a process without connections.
    pub fn new(
        settings: Settings,
        options: &Options,
        security: Security,
        [client_address, peer_address]: [SocketAddr; 2],
    ) -> Self {
        let operators = Arc::new(Semaphore::new(settings.places.operators));
        let started = Instant::now();
        Self {
            pause_detector: PauseDetector::new(settings.node.pause_after, ports::clocks(started)),
            pauses: AtomicU64::new(0),
            paused: Notify::new(),
            memory: ClientMemory::new(settings.most_client_memory),
            connections: Connections::default(),
            slowlog: SlowLog::default(),
            max_memory: options.max_memory.unwrap_or_else(|| {
                process::available_memory().map_or(0, memory_limit::default_limit)
            }),
            settings,
            client_address,
            peer_address,
            security,
            outcomes: Totals::default(),
            commands: CommandStats::default(),
            fsyncs: Arc::default(),
            expected: options.expected,
            non_atomic_multi: options.non_atomic_multi,
            rate: Rate::default(),
            started,
            started_at: wall_clock(),
            node: Mutex::default(),
            open: AtomicUsize::new(0),
            opened: AtomicU64::new(0),
            rejected: AtomicU64::new(0),
            operators,
            is_closed: watch::Sender::new(false),
        }
    }

    /// Returns the current membership, which may not be serving yet.
    pub fn node(&self) -> Option<Arc<Server>> {
        self.node.lock().upgrade()
    }

    /// Returns the current membership if it is serving.
    pub fn serving(&self) -> Option<Arc<Server>> {
        self.node().filter(|server| server.serves())
    }

    /// Sets or clears the current membership.
    pub fn set_node(&self, server: Option<Arc<Server>>) {
        *self.node.lock() = server.map_or_else(Weak::new, |server| Arc::downgrade(&server));
    }

    /// Describes the protection that this process lacks, if it listens beyond loopback.
    pub fn exposure(&self) -> Option<String> {
        self.security.exposure(self.client_address, self.peer_address)
    }

    /// Returns the time since the process started.
    pub fn uptime(&self) -> Duration {
        self.started.elapsed()
    }

    /// Returns the numbers of connections: currently open, opened in total, and rejected at the client limit.
    pub fn counts(&self) -> (usize, u64, u64) {
        let [opened, rejected] = [&self.opened, &self.rejected].map(|c| c.load(Ordering::Relaxed));
        (self.open.load(Ordering::Relaxed), opened, rejected)
    }

    /// Returns the number of pauses detected so far.
    pub fn pauses(&self) -> u64 {
        self.pauses.load(Ordering::Acquire)
    }

    /// Checks the clocks for a new pause, and returns the number of pauses detected so far.
    pub fn poll_pauses(&self) -> u64 {
        self.pause_detector.check(
            || ports::clocks(self.started),
            |length| {
                self.slowlog.event("pause", length.duration());
                self.pauses.fetch_add(1, Ordering::AcqRel);
                self.paused.notify_one();
            },
        );
        self.pauses()
    }

    /// Allocates a connection id that is unique within this process.
    pub fn next_connection_id(&self) -> u64 {
        self.opened.fetch_add(1, Ordering::Relaxed) + 1
    }

    /// Stops accepting connections, and closes those that are waiting for a node.
    pub fn close(&self) {
        self.set_node(None);
        self.is_closed.send_replace(true);
    }
}

/// The state of one membership of the process.
pub struct Server {
    pub(super) node: Arc<ServerNode>,
    /// The journal writer, unless the node is in-memory.
    writer: Mutex<Option<Writer>>,
    pub(super) settings: Settings,
    pub(super) process: Arc<ProcessState>,
    pub(super) serves: AtomicBool,
    /// The advertised client address.
    pub(super) client: String,
    pub(super) links: Links,
    pub(super) scripts: Scripts,
    /// Weak, so that a task that outlives this server does not keep the directory locked.
    directory: Weak<DirLock>,
    /// The status that peers receive.
    pub(super) status: watch::Sender<Status>,
    /// The load and lag that peers receive.
    pub(super) vitals: watch::Sender<Vitals>,
    /// Whether the node has been ready. It does not have to catch up again.
    pub(super) has_caught_up: AtomicBool,
    memory: MemoryLimit,
    /// Whether the dataset is above its limit. Every write reads this, so it is kept beside `status`.
    is_full: AtomicBool,
    /// The cached slot map for cluster clients.
    pub(super) slot_map: Mutex<Option<Arc<SlotMap>>>,
    pub(super) started: Instant,
    pub(super) pending_joins: PendingJoins,
    /// The error of the last `RING JOIN`.
    pub(super) join_error: Mutex<Option<String>>,
    /// Signals the result of each dial, fencing, and `RING JOIN`.
    pub(super) events: watch::Sender<MemberEvents>,
    /// Set to stop all tasks of this membership.
    pub(super) is_stopped: watch::Sender<bool>,
}

#[derive(Clone, Debug, Default)]
pub(super) struct MemberEvents {
    /// The reachable peers that know another process as this member.
    pub(super) refused_by: BTreeSet<NodeId>,
    /// A peer that has seen another process run from a copy of this data directory.
    pub(super) fenced_by: Option<NodeId>,
    /// The peer address through which to join another cluster.
    pub(super) join: Option<String>,
}

impl Server {
    /// Starts a node, without any sockets yet. Also returns its timers, and a receiver of its membership events.
    pub(super) fn new(
        process: Arc<ProcessState>,
        Identity { ring, me, instance }: Identity,
        open_journal: Option<OpenJournal>,
    ) -> Result<(Arc<Self>, Arc<Timers>, watch::Receiver<MemberEvents>)> {
        let timers = Arc::new(Timers::default());
        let settings = process.settings.clone();
        let commit = open_journal.is_some().then(|| Arc::new(Commit::default()));
        let journal = commit.clone().map(|commit| (commit, settings.durability));
        let offset = settings.clock_offset_ms;
        let was_evicted = open_journal.as_ref().is_some_and(|journal| journal.was_evicted);
        let ports =
            ServerPorts::new(me, ring.clone(), timers.clone(), offset, journal, was_evicted);
        let client = settings.advertised_client_address(process.client_address);
        let directory =
            open_journal.as_ref().map_or_else(Weak::new, |journal| Arc::downgrade(&journal.lock));
        let (cluster, from, to, address) =
            (ring.cluster(), me, me, settings.advertise_peer.clone());
        let hello = Hello { cluster, from, to, instance, address, client: client.clone() };
        let links = Links::new(hello, open_journal.as_ref().map(|journal| journal.dir.clone()));
        let (recovered, writer_parts) = match open_journal {
            Some(OpenJournal { recovered, log, pending, lock, .. }) => {
                (recovered, Some((log, pending, lock)))
            }
            None => (Recovered::default(), None),
        };
        let recovered = recovered.with_nonce(random());
        let node = Arc::new(Node::start(me, &settings.node, ring, recovered, ports));
        let writer = commit.zip(writer_parts).map(|(commit, (log, pending, lock))| {
            let fsyncs = process.fsyncs.clone();
            Writer::start(log, pending, lock, commit, &node, settings.durability, fsyncs)
        });
        let (events, receiver) = watch::channel(MemberEvents::default());
        let server = Self {
            node,
            writer: Mutex::new(writer.transpose()?),
            settings,
            status: watch::Sender::new(Status::LOADING),
            vitals: watch::Sender::new(Vitals::default()),
            has_caught_up: AtomicBool::new(false),
            memory: MemoryLimit::new(process.max_memory),
            is_full: AtomicBool::new(false),
            process,
            serves: AtomicBool::new(false),
            client,
            links,
            scripts: Scripts::new(),
            directory,
            slot_map: Mutex::default(),
            started: Instant::now(),
            pending_joins: PendingJoins::default(),
            join_error: Mutex::default(),
            events,
            is_stopped: watch::Sender::new(false),
        };
        Ok((Arc::new(server), timers, receiver))
    }

    /// Ends this membership: stops its tasks, then flushes and closes the journal.
    pub(super) async fn end(&self) {
        self.process.set_node(None);
        self.is_stopped.send_replace(true);
        let writer = self.writer.lock().take();
        if let Some(writer) = writer {
            writer.close().await;
        }
    }

    /// Returns whether the node is serving clients.
    pub(super) fn serves(&self) -> bool {
        self.serves.load(Ordering::Acquire)
    }

    pub(super) fn set_serves(&self, serves: bool) {
        self.count_memory();
        self.serves.store(serves, Ordering::Release);
        self.set_condition(if serves { Condition::Ok } else { Condition::Loading });
    }

    /// Reports this node's condition to its peers.
    pub(super) fn set_condition(&self, condition: Condition) {
        self.status
            .send_if_modified(|status| replace(&mut status.condition, condition) != condition);
    }

    /// Accounts for input that may have grown the dataset.
    #[inline]
    pub(super) fn charge_memory(&self, bytes: usize) {
        if self.memory.charge(bytes) {
            self.count_memory();
        }
    }

    /// Compares the dataset with its limit, and reports a change to the peers and to the log.
    pub(super) fn count_memory(&self) -> Pressure {
        let (used, max) = (memory_limit::dataset_bytes(&self.node), self.process.max_memory);
        let pressure = self.memory.counted(used);
        let (is_full, mut was_full) = (pressure >= Pressure::Full, false);
        self.status.send_if_modified(|status| {
            was_full = self.is_full.swap(is_full, Ordering::Relaxed);
            replace(&mut status.memory, pressure) != pressure
        });
        match (was_full, is_full) {
            (false, true) => warn!(used, max, "dataset is above --max-memory; rejecting writes"),
            (true, false) => info!(used, max, "dataset is below --max-memory; accepting writes"),
            (false, false) | (true, true) => {}
        }
        pressure
    }

    /// Returns whether the dataset was above its limit at the last count.
    #[inline]
    pub(super) fn is_full(&self) -> bool {
        self.is_full.load(Ordering::Relaxed)
    }

    /// Returns whether this node or a connected peer is above its memory limit.
    #[inline]
    pub(super) fn is_any_member_full(&self) -> bool {
        self.is_full() || self.links.is_any_full()
    }

    /// Checks that conditional writes are enabled, and that the members' settings allow them.
    ///
    /// # Errors
    ///
    /// The reason why they are refused.
    #[inline]
    pub(super) fn check_conditional_writes(&self) -> Result<(), &'static str> {
        if !self.node.has_conditional_writes() {
            Err(
                "conditional writes are not enabled; upgrade every member, then run `orrery upgrade`",
            )
        } else {
            self.check_gc_grace()
        }
    }

    /// Checks that the members' grace periods of tombstones allow conditional writes.
    pub(super) fn check_gc_grace(&self) -> Result<(), &'static str> {
        if !self.settings.node.allows_conditional_writes() {
            Err(
                "conditional writes need a --gc-grace of 0 or at least a minute, and four times the sum of twice the request timeout and the clock drift",
            )
        } else if self.links.has_other_gc_grace() {
            Err("conditional writes need the same --gc-grace on every member")
        } else {
            Ok(())
        }
    }

    /// Returns whether the data directory was lost, so that nothing more can be acknowledged.
    pub(super) fn has_lost_directory(&self) -> bool {
        self.directory.upgrade().is_some_and(|lock| lock.check().is_err())
    }

    /// Records that a peer has fenced this process as a duplicate.
    pub(super) fn fenced(&self, by: NodeId) {
        self.events.send_modify(|events| events.fenced_by = Some(by));
    }

    /// Spawns a task that stops when this membership ends.
    pub(super) fn spawn(&self, task: impl Future<Output = ()> + Send + 'static) {
        let mut is_stopped = self.is_stopped.subscribe();
        tokio::spawn(async move {
            tokio::select! {
                biased;
                _ = is_stopped.wait_for(|is_stopped| *is_stopped) => {}
                () = task => {}
            }
        });
    }

    /// Records whether a peer knows another process as this member.
    pub(super) fn set_rejected(&self, by: NodeId, is_refused: bool) {
        self.events.send_modify(|events| {
            match is_refused {
                true => events.refused_by.insert(by),
                false => events.refused_by.remove(&by),
            };
        });
    }

    /// Returns whether the cluster may have grown without this process knowing.
    ///
    /// A sole initial member that restarts without its data has no peer to dial, and would serve as a member that it no
    /// longer is. Its former peers, if any, know its address, and reject it when they reconnect.
    pub(super) fn may_have_grown(&self) -> bool {
        let ring = self.node.ring();
        let is_first = ring.epoch() == FIRST_RING && ring.members().len() == 1;
        let has_peers = || !self.node.ports().directory().peers().is_empty();
        is_first && (self.started.elapsed() < RECONNECT_WINDOW || has_peers())
    }

    /// Proposes a change, and returns true, unless this node is about to move to another cluster. A node that joined
    /// here would be left in a dead ring.
    pub(super) fn propose_unless_moving(&self, change: &Change) -> bool {
        // Hold the borrow during the proposal, so that a `RING JOIN` either precedes it or sees its effect.
        let events = self.events.borrow();
        let stays = events.join.is_none();
        if stays {
            self.node.change(change.clone());
        }
        stays
    }

    /// Makes this node abandon its single-member ring, and join the cluster of `member`.
    pub(super) fn join_other_cluster(&self, member: String) {
        *self.join_error.lock() = None;
        self.events.send_modify(|events| events.join = Some(member));
    }
}
