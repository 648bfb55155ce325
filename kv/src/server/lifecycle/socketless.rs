//! A single in-memory node without sockets, for testing clients and for fuzzing.

use std::{net::SocketAddr, panic::RefUnwindSafe, sync::Arc};

use anyhow::Result;
use tokio::io::{DuplexStream, duplex};

use crate::{
    core::{
        quorum::Level,
        ring::{RING_SIZE, Ring},
        time::Timestamp,
        types::NodeId,
    },
    log::DroppedLines,
    node::config::NodeConfig,
    server::{
        config::{
            connection_limits::ConnectionLimits,
            identity::Identity,
            options::Options,
            settings::{Durability, Settings, Start},
        },
        host::{ports::WallClock, timers::Timers},
        session::{Session, admission::Admission},
        state::{ProcessState, Server, security::Security},
    },
};

/// Capacity of each direction of a connection, in bytes.
const STREAM_BUFFER_BYTES: usize = 64 * 1024;

/// A single in-memory node that speaks the Redis protocol over in-process streams. It opens no sockets or files, and
/// allows FLUSHALL.
pub struct SocketlessNode(Arc<Server>);

impl SocketlessNode {
    /// Starts a node on the caller's tokio runtime. It serves immediately.
    ///
    /// # Errors
    ///
    /// The limits in `config` are invalid.
    ///
    /// # Panics
    ///
    /// There is no current tokio runtime.
    pub fn start(config: NodeConfig) -> Result<Self> {
        let nodes = 1;
        let replication = 1;
        let (server, timers) = first_of(nodes, replication, config)?;
        Ok(Self::spawn(server, timers))
    }

    /// Like [`SocketlessNode::start`], for fuzzing commands on keys. Values expire by `clock`, whose steps must stay below
    /// [`NodeConfig::pause_after`]. A ring with few `slots` starts faster, but listings and CLUSTER need [`RING_SIZE`].
    ///
    /// # Errors
    ///
    /// The limits in `config` or the number of slots are invalid.
    pub fn start_with_clock(
        config: NodeConfig,
        slots: u16,
        clock: impl Fn() -> Timestamp + Send + Sync + RefUnwindSafe + 'static,
    ) -> Result<Self> {
        let nodes = 1;
        let replication = 1;
        let (server, timers) = create(nodes, replication, config, slots, Some(Arc::new(clock)))?;
        Ok(Self::spawn(server, timers))
    }

    fn spawn(server: Arc<Server>, timers: Arc<Timers>) -> Self {
        tokio::spawn(timers.run(server.node.clone()));
        Self(server)
    }

    /// Opens a connection, which behaves like one to a server's client port.
    pub fn connect(&self) -> DuplexStream {
        connect(&self.0)
    }
}

impl Drop for SocketlessNode {
    fn drop(&mut self) {
        // Detach the node from the process state, which open sessions keep alive.
        self.0.process.close();
    }
}

/// Creates the first node of a cluster whose other nodes do not exist.
pub(crate) fn first_of(
    nodes: u16,
    replication: usize,
    config: NodeConfig,
) -> Result<(Arc<Server>, Arc<Timers>)> {
    create(nodes, replication, config, RING_SIZE, None)
}

/// Creates the first of `nodes` members, already serving. The caller runs its timers.
fn create(
    nodes: u16,
    replication: usize,
    config: NodeConfig,
    slots: u16,
    clock: Option<WallClock>,
) -> Result<(Arc<Server>, Arc<Timers>)> {
    // All addresses here are placeholders: nothing binds or dials them.
    let members: Vec<String> = (1..=nodes).map(|n| format!("host{n}:1")).collect();
    let ring = Ring::form(&members, replication, slots)?.with_limits(config.limits)?;
    let ring = Arc::new(ring.with_conditional_writes());

    let settings = Settings {
        client: String::new(),
        peer: members[0].clone(),
        advertise_client: "host1:2".into(),
        advertise_peer: members[0].clone(),
        start: Start::Form { members, replication, name: String::new() },
        data: None,
        durability: Durability::Always,
        accept_loss: false,
        places: ConnectionLimits { clients: 1, operators: 1, greetings: 1 },
        lost_lines: DroppedLines::default(),
        most_client_memory: 64 * 1024 * 1024,
        default_read: Level::default(),
        default_write: Level::default(),
        cluster_clients: false,
        allow_flush: true,
        node: config,
        clock_offset_ms: 0,
    };

    let options = Options { trusted_network: true, ..Options::default() };
    let unbound = SocketAddr::from(([127, 0, 0, 1], 0));
    let security = Security::load(&options, &settings)?;
    let mut process = ProcessState::new(settings, &options, security, unbound, unbound);
    process.clock = clock;
    let process = Arc::new(process);

    let identity = Identity { ring, me: NodeId(1), instance: 1 };
    let journal = None;
    let (server, timers, _) = Server::new(process.clone(), identity, journal)?;
    server.set_serves(true);
    process.set_node(Some(server.clone()));
    Ok((server, timers))
}

/// Spawns a session on an in-process stream, and returns the client's end of it.
pub(crate) fn connect(server: &Arc<Server>) -> DuplexStream {
    let (client, mut io) = duplex(STREAM_BUFFER_BYTES);
    let mut session = Session::new(server.process.clone(), Admission::Client);
    tokio::spawn(async move { session.serve(&mut io).await });
    client
}
