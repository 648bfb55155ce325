//! Shared server state: [`ProcessState`] lives as long as the process, and [`Server`] for one membership.

pub(super) mod client_memory;
pub(super) mod connections;
pub(super) mod duplicates;
pub(super) mod memory_limit;
pub(super) mod peer_links;
pub(super) mod pending_joins;
pub(super) mod slot_map;
pub(super) mod status;

use std::{
    collections::BTreeSet,
    mem::replace,
    net::SocketAddr,
    sync::{Arc, Weak},
    time::{Duration, Instant},
};

use anyhow::Result;
use tokio::sync::{Notify, Semaphore};
use tracing::{info, warn};

use self::{
    client_memory::ClientMemory,
    connections::Connections,
    memory_limit::MemoryLimit,
    peer_links::Links,
    pending_joins::Waiting,
    slot_map::View,
    status::{Condition, Pressure, Status},
};
use super::{
    config::{
        identity::{Identity, random},
        options::Options,
        settings::Settings,
    },
    host::{
        ports::{self, ServerNode, ServerPorts},
        timers::Timers,
    },
    platform::watch,
    stats::{ops_per_sec::Rate, process, requests::Totals, slowlog::Slow},
    storage::{
        data_dir::{DirLock, Kept},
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
        pause::detector::Pulse,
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
pub const COME_BACK: Duration = Duration::from_millis(1_500);

/// The state that all memberships of a process share: its client connections and their statistics.
pub struct Door {
    pub settings: Settings,
    /// The limit on the dataset, in bytes. Zero: none.
    pub max_memory: u64,
    /// The address on which the process listens for clients.
    pub client_address: SocketAddr,
    /// The outcomes of the requests of all connections.
    pub outcomes: Totals,
    /// Commands per second.
    pub rate: Rate,
    /// The memory budget of the client connections.
    pub memory: Arc<ClientMemory>,
    pub connections: Connections,
    /// SLOWLOG and LATENCY.
    pub slow: Slow,
    pub(super) started: Instant,
    /// The current membership, which may not be serving yet. Weak, because the server holds this state.
    pub(super) node: Mutex<Weak<Server>>,
    pub(super) open: AtomicUsize,
    pub(super) opened: AtomicU64,
    pub(super) rejected: AtomicU64,
    /// Permits for operators' connections beyond the client limit.
    pub(super) operators: Arc<Semaphore>,
    pub(super) is_closed: watch::Sender<bool>,
    /// Detects process pauses, even between memberships.
    pub(super) pulse: Pulse,
    pub(super) pauses: AtomicU64,
    /// Notified of each pause.
    pub(super) paused: Notify,
}

impl Door {
    /// Creates the state of a process without connections.
    pub fn new(settings: Settings, options: &Options, client_address: SocketAddr) -> Self {
        let operators = Arc::new(Semaphore::new(settings.places.operators));
        let started = Instant::now();
        Self {
            pulse: Pulse::new(settings.node.pause_after, ports::clocks(started)),
            pauses: AtomicU64::new(0),
            paused: Notify::new(),
            memory: ClientMemory::new(settings.most_client_memory),
            connections: Connections::default(),
            slow: Slow::default(),
            max_memory: options.max_memory.unwrap_or_else(|| {
                process::available_memory().map_or(0, memory_limit::default_limit)
            }),
            settings,
            client_address,
            outcomes: Totals::default(),
            rate: Rate::default(),
            started,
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
    pub fn look(&self) -> u64 {
        self.pulse.look(
            || ports::clocks(self.started),
            |length| {
                self.slow.event("pause", length.duration());
                self.pauses.fetch_add(1, Ordering::AcqRel);
                self.paused.notify_one();
            },
        );
        self.pauses()
    }

    /// Allocates a connection id that is unique within this process.
    pub fn number(&self) -> u64 {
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
    pub(super) door: Arc<Door>,
    pub(super) serves: AtomicBool,
    /// The advertised client address.
    pub(super) client: String,
    pub(super) links: Links,
    /// Weak, so that a task that outlives this server does not keep the directory locked.
    directory: Weak<DirLock>,
    /// The status that peers receive.
    pub(super) status: watch::Sender<Status>,
    memory: MemoryLimit,
    /// Whether the dataset is above its limit. Every write reads this, so it is kept beside `status`.
    is_full: AtomicBool,
    /// The cached slot map for cluster clients.
    pub(super) view: Mutex<Option<Arc<View>>>,
    pub(super) started: Instant,
    pub(super) waiting: Waiting,
    /// The error of the last `RING JOIN`.
    pub(super) join_error: Mutex<Option<String>>,
    /// Signals the result of each dial, fencing, and `RING JOIN`.
    pub(super) news: watch::Sender<News>,
    /// Set to stop all tasks of this membership.
    pub(super) is_over: watch::Sender<bool>,
}

#[derive(Clone, Debug, Default)]
pub(super) struct News {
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
        door: Arc<Door>,
        Identity { ring, me, instance }: Identity,
        kept: Option<Kept>,
    ) -> Result<(Arc<Self>, Arc<Timers>, watch::Receiver<News>)> {
        let timers = Arc::new(Timers::default());
        let settings = door.settings.clone();
        let commit = kept.is_some().then(|| Arc::new(Commit::default()));
        let journal = commit.clone().map(|commit| (commit, settings.durability));
        let offset = settings.clock_offset_ms;
        let was_evicted = kept.as_ref().is_some_and(|kept| kept.was_evicted);
        let ports =
            ServerPorts::new(me, ring.clone(), timers.clone(), offset, journal, was_evicted);
        let client = settings.told_to_clients(door.client_address);
        let directory = kept.as_ref().map_or_else(Weak::new, |kept| Arc::downgrade(&kept.lock));
        let address = settings.advertise_peer.clone();
        let (cluster, from, to) = (ring.cluster(), me, me);
        let hello = Hello { cluster, from, to, instance, address, client: client.clone() };
        let links = Links::new(hello, kept.as_ref().map(|kept| kept.folder.clone()));
        let (recovered, rest) = match kept {
            Some(Kept { recovered, log, pending, lock, .. }) => {
                (recovered, Some((log, pending, lock)))
            }
            None => (Recovered::default(), None),
        };
        let recovered = recovered.with_nonce(random());
        let node = Arc::new(Node::start(me, &settings.node, ring, recovered, ports));
        let writer = match (commit, rest) {
            (Some(commit), Some((log, pending, lock))) => {
                Some(Writer::start(log, pending, lock, commit, &node, settings.durability)?)
            }
            (_, None) | (None, _) => None,
        };
        let (news, heard) = watch::channel(News::default());
        let server = Self {
            node,
            writer: Mutex::new(writer),
            settings,
            status: watch::Sender::new(Status::LOADING),
            memory: MemoryLimit::new(door.max_memory),
            is_full: AtomicBool::new(false),
            door,
            serves: AtomicBool::new(false),
            client,
            links,
            directory,
            view: Mutex::default(),
            started: Instant::now(),
            waiting: Waiting::default(),
            join_error: Mutex::default(),
            news,
            is_over: watch::Sender::new(false),
        };
        Ok((Arc::new(server), timers, heard))
    }

    /// Ends this membership: stops its tasks, then flushes and closes the journal.
    pub(super) async fn end(&self) {
        self.door.set_node(None);
        self.is_over.send_replace(true);
        let writer = self.writer.lock().take();
        if let Some(writer) = writer {
            writer.end().await;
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
        let (used, max) = (memory_limit::dataset_bytes(&self.node), self.door.max_memory);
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

    /// Returns whether the data directory was lost, so that nothing more can be acknowledged.
    pub(super) fn has_lost_directory(&self) -> bool {
        self.directory.upgrade().is_some_and(|lock| lock.check().is_err())
    }

    /// Records that a peer has fenced this process as a duplicate.
    pub(super) fn fenced(&self, by: NodeId) {
        self.news.send_modify(|news| news.fenced_by = Some(by));
    }

    /// Spawns a task that stops when this membership ends.
    pub(super) fn spawn(&self, task: impl Future<Output = ()> + Send + 'static) {
        let mut is_over = self.is_over.subscribe();
        tokio::spawn(async move {
            tokio::select! {
                biased;
                _ = is_over.wait_for(|is_over| *is_over) => {}
                () = task => {}
            }
        });
    }

    /// Records whether a peer knows another process as this member.
    pub(super) fn refused(&self, by: NodeId, is_refused: bool) {
        self.news.send_modify(|news| {
            match is_refused {
                true => news.refused_by.insert(by),
                false => news.refused_by.remove(&by),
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
        let somebody_came = || !self.node.ports().directory().peers().is_empty();
        is_first && (self.started.elapsed() < COME_BACK || somebody_came())
    }

    /// Proposes a change, and returns true, unless this node is about to move to another cluster. A node that joined
    /// here would be left in a dead ring.
    pub(super) fn change_and_stay(&self, change: &Change) -> bool {
        // Hold the borrow during the proposal, so that a `RING JOIN` either precedes it or sees its effect.
        let news = self.news.borrow();
        let stays = news.join.is_none();
        if stays {
            self.node.change(change.clone());
        }
        stays
    }

    /// Makes this node abandon its single-member ring, and join the cluster of `member`.
    pub(super) fn join_others(&self, member: String) {
        *self.join_error.lock() = None;
        self.news.send_modify(|news| news.join = Some(member));
    }
}
