//! What a server is told, and how it ends.

use std::{fmt, net::SocketAddr, path::PathBuf};

use super::{connection_limits::Places, identity};
use crate::{
    core::{quorum::Level, ring::ClusterId},
    log::Lost,
    node::config::NodeConfig,
    wire::Join,
};

/// What a process says of its ring while it has none.
pub const NO_PLACE_YET: &str = "this process is not a member of a ring yet; ask a member, or retry";

/// What a server is told.
#[derive(Clone, Debug)]
pub struct Settings {
    /// Where it listens for clients.
    pub client: String,
    /// Where it listens for peers.
    pub peer: String,
    /// Where clients are told to connect. Port 0 stands for the one that was free.
    pub advertise_client: String,
    /// Where peers connect: this node's address in the ring.
    pub advertise_peer: String,
    /// How it comes to be a member.
    pub start: Start,
    /// Where its journal is. None: it keeps nothing.
    pub data: Option<PathBuf>,
    /// What an acknowledgement waits for.
    pub durability: Durability,
    /// Whether it goes on though what is damaged is nowhere else.
    pub accept_loss: bool,
    /// How many connections there may be at a time.
    pub places: Places,
    /// Bytes that all client connections together may hold.
    pub most_client_memory: usize,
    /// Lines of the log that were lost.
    pub lost_lines: Lost,
    /// The level of reads where a connection does not choose.
    pub default_read: Level,
    /// The level of writes where a connection does not choose.
    pub default_write: Level,
    /// HELLO and INFO say that this is a cluster: what clients look at that choose by themselves how to ask.
    pub cluster_clients: bool,
    /// FLUSHALL and FLUSHDB delete all keys, and are not refused.
    pub allow_flush: bool,
    /// The node's settings.
    pub node: NodeConfig,
    /// For tests and trials: how far the wall clock that the node goes by is ahead of the machine's.
    pub clock_offset_ms: i64,
}

impl Settings {
    /// What `orrery serve --in-memory` does by default, for a node at these addresses that is alone. Whoever wants
    /// something else changes it.
    pub fn new(client: impl Into<String>, peer: impl Into<String>) -> Self {
        let (client, peer) = (client.into(), peer.into());
        Self {
            advertise_client: client.clone(),
            advertise_peer: peer.clone(),
            start: Start::Form {
                members: vec![peer.clone()],
                replication: USUAL_REPLICATION,
                name: String::new(),
            },
            client,
            peer,
            data: None,
            durability: Durability::default(),
            accept_loss: false,
            places: Places { clients: 10_000, operators: 16, greetings: 64 },
            most_client_memory: 256 * 1024 * 1024,
            lost_lines: Lost::default(),
            default_read: Level::Quorum,
            default_write: Level::Quorum,
            cluster_clients: false,
            allow_flush: false,
            node: NodeConfig { seed: identity::secret_seed(), ..NodeConfig::default() },
            clock_offset_ms: 0,
        }
    }

    /// What a process that wants a place says of itself: each time it is a new one.
    pub(crate) fn join(&self, client: String, cluster: Option<ClusterId>) -> Join {
        let (address, instance) = (self.advertise_peer.clone(), identity::random());
        Join { cluster, address, client, instance }
    }

    /// What clients are told that ask whether this is a cluster.
    pub(crate) fn mode(&self) -> &'static str {
        if self.cluster_clients { "cluster" } else { "standalone" }
    }

    /// Where clients are told to connect, once the port is known.
    pub(crate) fn told_to_clients(&self, listens: SocketAddr) -> String {
        match self.advertise_client.strip_suffix(":0") {
            Some(host) => format!("{host}:{}", listens.port()),
            None => self.advertise_client.clone(),
        }
    }
}

/// What an acknowledgement waits for.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, clap::ValueEnum, strum::IntoStaticStr)]
#[strum(serialize_all = "lowercase")]
pub enum Durability {
    /// For the disk: acknowledged writes survive a power cut.
    #[default]
    Always,
    /// For nothing: what was acknowledged in the last 100 ms may be lost in a power cut, and what was acknowledged in
    /// the last few milliseconds when the process is killed.
    Interval,
    /// For nothing. Only what cleaning needs is synced: the system decides when to write.
    None,
}

impl fmt::Display for Durability {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(self.into())
    }
}

/// On how many members each key is, where nobody says so.
pub const USUAL_REPLICATION: usize = 3;

/// How a server comes to be a member.
#[derive(Clone, Debug)]
pub enum Start {
    /// A new cluster is formed.
    Form {
        /// The members of the first ring, the same on each node.
        members: Vec<String>,
        /// R.
        replication: usize,
        /// What tells the cluster from one that had the same members. May be empty.
        name: String,
    },
    /// It joins one that runs.
    Join {
        /// The peer addresses of some of its members.
        members: Vec<String>,
    },
}

/// How a server ended.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Ended {
    /// It was asked to.
    Drained,
    /// It left the ring: the others have all that it held.
    Left,
    /// Its join was given up by the members.
    Cancelled,
}
