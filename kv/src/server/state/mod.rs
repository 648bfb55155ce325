//! Shared server state: [`ProcessState`] lives as long as the process, and [`Server`] for one *membership*: the time
//! that the process spends as one member of one cluster.

mod largest_value;
mod placement;
pub(super) mod scripts;
pub(super) mod security;
pub(super) mod slot_map;
pub(super) mod write_budget;

use std::{
    net::SocketAddr,
    path::{Path, PathBuf},
    sync::{Arc, Weak},
    time::{Duration, Instant, SystemTime},
};

use anyhow::Result;
use tokio::sync::Semaphore;

use self::{
    largest_value::LargestValue,
    scripts::Scripts,
    security::Security,
    slot_map::SlotMap,
    write_budget::{stalled_write_budget_bytes, write_budget_bytes},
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
    platform::{blocking, wall_clock, watch},
    shared::{
        clients::{
            connections::Connections, limit::ConnectionLimit, memory::ClientMemory,
            pause_counter::PauseCounter,
        },
        member_events::{EventSender, MemberEvents},
        memory_limit::{self, reclaim_and_count},
        peers::{lineage::Lineage, links::Links, pending_joins::PendingJoins},
        serving::ServingState,
        status::{Pressure, Profile, Vitals},
    },
    stats::{
        commands::CommandStats, histogram::Histogram, ops_per_sec::Rate, process, requests::Totals,
        slowlog::SlowLog,
    },
    storage::{
        data_dir::{DirLock, OpenJournal},
        first_limits,
        journal_writer::Writer,
        peer_instances,
    },
};
use crate::{
    core::types::{Epoch, Limits, NodeId},
    node::{
        Node,
        durability::{group_commit::Commit, recovery::Recovered},
        sync::{
            atomic::{AtomicBool, Ordering, Statistic},
            ordered::OrderedMutex,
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
    pub fsyncs: Arc<OrderedMutex<Histogram>>,
    /// The settings that a cluster must have for this process to join it.
    pub expected: RingSettings,
    /// The options that peers receive.
    pub profile: Profile,
    /// Whether a MULTI block may name several keys.
    pub non_atomic_multi: bool,
    /// Whether the slot map lists every member as a master, even with zones.
    pub cluster_masters_only: bool,
    /// Commands per second.
    pub rate: Rate,
    /// The memory budget of the client connections.
    pub memory: Arc<ClientMemory>,
    pub connections: Connections,
    /// SLOWLOG and LATENCY.
    pub slowlog: SlowLog,
    pub(super) started: Instant,
    /// The wall clock at the start.
    pub started_at: SystemTime,
    /// The node's wall clock, if it is not the system's.
    pub(super) clock: Option<ports::WallClock>,
    /// The current membership, which may not be serving yet. Weak, because the server holds this state.
    pub(super) node: OrderedMutex<Weak<Server>>,
    /// The numbers of client connections ever opened, and rejected at the limit.
    pub(super) opened: Statistic,
    pub(super) rejected: Statistic,
    pub(super) clients: ConnectionLimit,
    /// The operators' connections, beyond the client limit.
    pub(super) operators: ConnectionLimit,
    pub(super) is_closed: watch::Sender<bool>,
    pub(super) pauses: PauseCounter,
}

impl ProcessState {
    /// Creates the state of a process without connections.
    pub fn new(
        settings: Settings,
        options: &Options,
        security: Security,
        client_address: SocketAddr,
        peer_address: SocketAddr,
    ) -> Self {
        let started = Instant::now();
        let max_memory = options
            .max_memory
            .unwrap_or_else(|| process::available_memory().map_or(0, memory_limit::default_limit));
        let profile = Profile {
            zone: options.zone.clone(),
            interim_zone: options.interim_zone.clone(),
            weight: options.weight,
            max_memory,
            max_client_memory: settings.most_client_memory as u64,
        };

        Self {
            pauses: PauseCounter::new(settings.node.pause_after, ports::clocks(started)),
            clients: ConnectionLimit::new(settings.places.clients),
            operators: ConnectionLimit::new(settings.places.operators),
            memory: ClientMemory::new(settings.most_client_memory),
            connections: Connections::default(),
            slowlog: SlowLog::default(),
            max_memory,
            profile,
            settings,
            client_address,
            peer_address,
            security,
            outcomes: Totals::default(),
            commands: CommandStats::default(),
            fsyncs: Arc::default(),
            expected: options.expected,
            non_atomic_multi: options.non_atomic_multi,
            cluster_masters_only: options.cluster_masters_only,
            rate: Rate::default(),
            started,
            started_at: wall_clock(),
            clock: None,
            node: OrderedMutex::default(),
            opened: Statistic::new(0),
            rejected: Statistic::new(0),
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
        let opened = self.opened.load(Ordering::Relaxed);
        let rejected = self.rejected.load(Ordering::Relaxed);
        (self.clients.open() + self.operators.open(), opened, rejected)
    }

    /// Checks the clocks for a new pause, and returns the number of pauses detected so far.
    pub fn poll_pauses(&self) -> u64 {
        self.pauses.poll(
            || ports::clocks(self.started),
            |length| self.slowlog.event("pause", length.duration()),
        )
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
    writer: OrderedMutex<Option<Writer>>,
    pub(super) settings: Settings,
    pub(super) process: Arc<ProcessState>,
    pub(super) serving: ServingState,
    /// The advertised client address.
    pub(super) client: String,
    pub(super) links: Arc<Links>,
    /// The directory in which the peers' instance ids are persisted, unless the node is in-memory.
    member_dir: Option<PathBuf>,
    /// The limits with which the cluster was formed, if this member knows them.
    pub(super) first_limits: Option<Limits>,
    pub(super) scripts: Scripts,
    pub(super) largest_value: LargestValue,
    /// One permit for each byte of [`write_budget_bytes`].
    pub(super) write_budget: Arc<Semaphore>,
    /// A quarter of that, for the writes that lack the replicas for their level. They hold their share until they time out.
    pub(super) stalled_write_budget: Arc<Semaphore>,
    /// Weak, so that a task that outlives this server does not keep the directory locked.
    directory: Weak<DirLock>,
    /// The load and lag that peers receive.
    pub(super) vitals: watch::Sender<Vitals>,
    /// Whether the node has been ready. It does not have to catch up again.
    pub(super) has_caught_up: AtomicBool,
    /// Whether this node has formed its cluster with a zone or a weight that is not in effect yet.
    pub(super) awaits_placement: AtomicBool,
    /// The bytes sent to members in other zones.
    pub(super) cross_zone_bytes: Statistic,
    /// The cached slot map for cluster clients.
    pub(super) slot_map: OrderedMutex<Option<Arc<SlotMap>>>,
    pub(super) started: Instant,
    pub(super) pending_joins: PendingJoins,
    /// Signals the result of each dial, fencing, and `RING JOIN`.
    pub(super) events: EventSender,
    /// Set to stop all tasks of this membership.
    pub(super) is_stopped: watch::Sender<bool>,
}

impl Server {
    /// Starts a node, without any sockets yet. Also returns its timers, and a receiver of its membership events.
    pub(super) fn new(
        process: Arc<ProcessState>,
        Identity { ring, me, instance }: Identity,
        mut open_journal: Option<OpenJournal>,
    ) -> Result<(Arc<Self>, Arc<Timers>, watch::Receiver<MemberEvents>)> {
        let timers = Arc::new(Timers::default());
        let settings = process.settings.clone();
        let member_dir = open_journal.as_ref().map(|journal| journal.dir.clone());
        let was_evicted = open_journal.as_ref().is_some_and(|journal| journal.was_evicted);
        let directory =
            open_journal.as_ref().map_or_else(Weak::new, |journal| Arc::downgrade(&journal.lock));
        let commit = if open_journal.is_some() { Some(Arc::new(Commit::default())) } else { None };

        // This handshake is a template: each link fills in its own `to`.
        let cluster = ring.cluster();
        let address = settings.advertise_peer.clone();
        let client = settings.advertised_client_address(process.client_address);
        let hello = Hello { cluster, from: me, to: me, instance, address, client: client.clone() };
        let links = load_links(hello, member_dir.as_deref());

        let journal = commit.clone().map(|commit| (commit, settings.durability));
        let offset = settings.clock_offset_ms;
        let ports =
            ServerPorts::new(me, ring.clone(), timers.clone(), offset, journal, was_evicted)
                .with_clock(process.clock.clone());

        // The node takes the recovered state, and the writer the rest of the journal.
        let recovered = match &mut open_journal {
            Some(journal) => std::mem::take(&mut journal.recovered),
            None => Recovered::default(),
        };
        let recovered = recovered.with_nonce(random());
        let awaits_placement =
            placement::begin_initial_placement(&process.profile, &ring, me, open_journal.as_ref());
        let first_limits = first_limits::load_or_store(&ring, member_dir.as_deref());
        let node = Arc::new(Node::start(me, &settings.node, ring, recovered, ports));

        let mut writer = None;
        if let Some(OpenJournal { log, pending, lock, .. }) = open_journal
            && let Some(commit) = commit
        {
            let fsyncs = process.fsyncs.clone();
            let durability = settings.durability;
            writer = Some(Writer::start(log, pending, lock, commit, &node, durability, fsyncs)?);
        }

        let (events, receiver) = EventSender::new();
        let server = Self {
            node,
            writer: OrderedMutex::new(writer),
            settings,
            serving: ServingState::new(process.max_memory),
            vitals: watch::Sender::new(Vitals::default()),
            has_caught_up: AtomicBool::new(false),
            awaits_placement: AtomicBool::new(awaits_placement),
            cross_zone_bytes: Statistic::new(0),
            process,
            client,
            links,
            member_dir,
            first_limits,
            scripts: Scripts::new(),
            largest_value: LargestValue::default(),
            write_budget: Arc::new(Semaphore::new(write_budget_bytes())),
            stalled_write_budget: Arc::new(Semaphore::new(stalled_write_budget_bytes())),
            directory,
            slot_map: OrderedMutex::default(),
            started: Instant::now(),
            pending_joins: PendingJoins::default(),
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
        self.serving.serves()
    }

    /// Starts or stops serving clients. It first refreshes the measurements on which the limits of sessions depend.
    pub(super) fn set_serves(&self, serves: bool) {
        self.count_memory();
        self.measure_values();
        self.serving.set_serves(serves);
    }

    /// Updates the largest value from this node's records and the peers' reports.
    pub(super) fn measure_values(&self) {
        let mut largest = memory_limit::largest_record(&self.node);
        for peer in self.links.connected_peers() {
            let reported = self.links.vitals(peer).map_or(0, |vitals| vitals.largest_record);
            largest = largest.max(reported);
        }
        self.largest_value.measured(largest);
    }

    /// Accounts for input that may have grown the dataset.
    #[inline]
    pub(super) fn charge_memory(&self, bytes: usize) {
        self.serving
            .charge_memory(bytes, || reclaim_and_count(&self.node, self.serving.max_memory()));
    }

    /// Compares the dataset with its limit, and reports a change to the peers and to the log.
    pub(super) fn count_memory(&self) -> Pressure {
        self.serving.count_memory(|| reclaim_and_count(&self.node, self.serving.max_memory()))
    }

    /// Returns whether the dataset was above its limit at the last count.
    #[inline]
    pub(super) fn is_full(&self) -> bool {
        self.serving.is_full()
    }

    /// Returns whether this node or a connected peer is above its memory limit.
    #[inline]
    pub(super) fn is_any_member_full(&self) -> bool {
        self.is_full() || self.links.is_any_full()
    }

    /// Checks that conditional writes are enabled, and that the members' settings allow them. The error is the reason
    /// why they are refused.
    #[inline]
    pub(super) fn check_conditional_writes(&self) -> Result<(), &'static str> {
        if !self.node.has_conditional_writes() {
            Err(
                "conditional writes are not enabled yet; `orrery upgrade` waits until the members have agreed on them",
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

    /// Returns the options of a member, unless it is not connected.
    pub(super) fn profile_of(&self, member: NodeId) -> Option<Profile> {
        if member == self.node.id() {
            Some(self.process.profile.clone())
        } else {
            self.links.profile(member)
        }
    }

    /// Returns whether the data directory was lost, so that nothing more can be acknowledged.
    pub(super) fn has_lost_directory(&self) -> bool {
        self.directory.upgrade().is_some_and(|lock| lock.check().is_err())
    }

    /// Persists the instances that [`Links::admit`] has seen for the first time. Call it before a link is used.
    pub(super) async fn save_instances(&self) {
        if let Some(dir) = self.member_dir.clone()
            && self.links.has_unsaved()
        {
            let links = self.links.clone();
            let save = move |peer, instance| peer_instances::save(&dir, peer, instance);
            blocking(move || links.save_instances(save)).await;
        }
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

    /// Returns whether the cluster may have grown without this process knowing.
    ///
    /// A sole initial member that restarts without its data has no peer to dial, and would serve as a member that it no
    /// longer is. Its former peers, if any, know its address, and reject it when they reconnect.
    pub(super) fn may_have_grown(&self) -> bool {
        let ring = self.node.ring();
        if ring.epoch() != FIRST_RING || ring.members().len() != 1 {
            return false;
        }

        let has_waited = fires!(RECONNECT_WINDOW, self.started.elapsed() >= RECONNECT_WINDOW);
        let has_known_peers = || !self.node.ports().directory().peers().is_empty();
        !has_waited || has_known_peers()
    }
}

/// With a member directory, loads the peers' instance ids from it, and records this start in its lineage.
fn load_links(hello: Hello, member_dir: Option<&Path>) -> Arc<Links> {
    let lineage = member_dir.map_or_else(Lineage::first, Lineage::record_start);
    let instances = member_dir.map(peer_instances::read).unwrap_or_default();
    Arc::new(Links::new(hello, lineage, instances))
}
