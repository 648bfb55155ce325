//! Server settings, and the reasons for which a server exits.

use std::{fmt, net::SocketAddr, path::PathBuf};

use super::{connection_limits::ConnectionLimits, identity};
use crate::{
    core::{quorum::Level, ring::ClusterId},
    log::DroppedLines,
    node::config::NodeConfig,
    wire::Join,
};

/// The error text of `RING` commands while the process is not in a ring. The command line matches it.
pub const NOT_A_MEMBER_YET: &str =
    "this process is not a member of a ring yet; ask a member, or retry";
/// The error text of a rebalance that does not fit in memory yet. On this error, the command line waits and retries.
pub(crate) const STILL_DROPPING_SLOTS: &str =
    "members are still dropping the slots of the last change";

/// The settings of a server.
///
/// Start from [`Settings::new`], and override the fields you need. Each field states the default that it gets there.
/// Addresses have the form `host:port`.
#[derive(Clone, Debug)]
pub struct Settings {
    /// The address to listen on for clients. Port 0 picks a free port.
    pub client: String,
    /// The address to listen on for peers. It needs a fixed port.
    pub peer: String,
    /// The client address published in the ring. Port 0 stands for the port actually bound. Default: the initial value
    /// of `client`.
    pub advertise_client: String,
    /// The address at which peers connect, which identifies this node in the ring. Default: the initial value of
    /// `peer`.
    pub advertise_peer: String,
    /// Whether to bootstrap a cluster or to join one. Ignored if the data directory already holds a member. Default: a
    /// new cluster of this node alone.
    pub start: Start,
    /// The data directory, which is created if missing. Default: `None`, which keeps records in memory only.
    pub data: Option<PathBuf>,
    /// When the journal is fsynced. Has no effect without `data`. Default: [`Durability::Always`].
    pub durability: Durability,
    /// Whether to start from a corrupt journal even if no other member holds the lost data. Default: false.
    pub accept_loss: bool,
    /// Limits on concurrent connections. Default: 10,000 clients, 16 operators and 64 pending peer handshakes.
    ///
    /// [`EmbeddedServer`](crate::server::EmbeddedServer) treats `clients` as a maximum, and derives all three from the
    /// open-file limit.
    pub places: ConnectionLimits,
    /// Maximum bytes buffered for all client connections together. Above it, the largest connections are closed. One
    /// command or reply may use an eighth of it. Default: 256 MiB.
    pub most_client_memory: usize,
    /// The counter that INFO reports as `log_lines_dropped`. Default: one that stays at zero.
    pub lost_lines: DroppedLines,
    /// The consistency level of reads, unless a connection sets its own. Default: [`Level::Linearizable`].
    pub default_read: Level,
    /// The consistency level of writes, unless a connection sets its own. Default: [`Level::Linearizable`].
    pub default_write: Level,
    /// Whether HELLO and INFO report cluster mode, for clients that detect it that way. Default: false.
    pub cluster_clients: bool,
    /// Whether to allow FLUSHALL and FLUSHDB, which delete all keys of the cluster. Default: false.
    pub allow_flush: bool,
    /// Shards, timeouts and size limits. Default: [`NodeConfig::default`] with a random seed.
    pub node: NodeConfig,
    /// Milliseconds added to the system's wall clock, to test clock skew. Default: 0.
    pub clock_offset_ms: i64,
}

impl Settings {
    /// Returns the settings of a single in-memory node that listens on these addresses, with the defaults of `orrery
    /// serve --in-memory`.
    pub fn new(client: impl Into<String>, peer: impl Into<String>) -> Self {
        let client = client.into();
        let peer = peer.into();

        Self {
            advertise_client: client.clone(),
            advertise_peer: peer.clone(),
            start: Start::Form {
                members: vec![peer.clone()],
                replication: DEFAULT_REPLICATION,
                name: String::new(),
            },
            client,
            peer,
            data: None,
            durability: Durability::default(),
            accept_loss: false,
            places: ConnectionLimits { clients: 10_000, operators: 16, greetings: 64 },
            most_client_memory: 256 * 1024 * 1024,
            lost_lines: DroppedLines::default(),
            default_read: Level::default(),
            default_write: Level::default(),
            cluster_clients: false,
            allow_flush: false,
            node: NodeConfig { seed: identity::secret_seed(), ..NodeConfig::default() },
            clock_offset_ms: 0,
        }
    }

    /// Builds a join request, with a new instance id each time. `client` is the advertised client address, and `cluster`
    /// is the only cluster that the process may join, or `None` if any will do.
    pub(crate) fn join_request(&self, client: String, cluster: Option<ClusterId>) -> Join {
        let address = self.advertise_peer.clone();
        let instance = identity::random();
        Join { cluster, address, client, instance }
    }

    /// Returns the mode that HELLO and INFO report.
    pub(crate) fn mode(&self) -> &'static str {
        if self.cluster_clients { "cluster" } else { "standalone" }
    }

    /// Returns the advertised client address, with port 0 replaced by the bound port.
    pub(crate) fn advertised_client_address(&self, bound: SocketAddr) -> String {
        match self.advertise_client.strip_suffix(":0") {
            Some(host) => format!("{host}:{}", bound.port()),
            None => self.advertise_client.clone(),
        }
    }
}

/// When the journal is fsynced. Ring changes are fsynced in every mode.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, clap::ValueEnum, strum::IntoStaticStr)]
#[strum(serialize_all = "lowercase")]
pub enum Durability {
    /// Before each write is acknowledged; acknowledged writes survive a power failure.
    #[default]
    Always,
    /// Every 100 ms; a power failure can lose the writes since then, and killing the process those of the last few
    /// milliseconds.
    Interval,
    /// Only as compaction needs it; otherwise the OS decides when to write.
    None,
}

impl fmt::Display for Durability {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(self.into())
    }
}

/// The default replication factor: the number of members that store each key.
pub const DEFAULT_REPLICATION: usize = 3;

/// How a server without data becomes a member.
#[derive(Clone, Debug)]
pub enum Start {
    /// Bootstrap a new cluster. Every initial member must use the same values.
    Form {
        /// The peer addresses of all initial members, including this node's [`Settings::advertise_peer`].
        members: Vec<String>,
        /// The replication factor: the number of members that store each key.
        replication: usize,
        /// A name that distinguishes the cluster from an earlier one with the same members. May be empty.
        name: String,
    },
    /// Join a running cluster as a new member.
    Join {
        /// The peer addresses of one or more of its members.
        members: Vec<String>,
    },
}

/// The reason why a server exited without an error.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Ended {
    /// It was stopped by its caller, and has drained its client connections.
    Drained,
    /// It left the cluster. It has handed over its records, unless the handover stalled for 30 seconds.
    Left,
    /// The cluster cancelled its join.
    Cancelled,
}
