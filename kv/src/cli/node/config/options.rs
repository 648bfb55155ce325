//! The options of `orrery serve`. Each is a flag, a variable and a key of the configuration file.

use std::{net::IpAddr, path::PathBuf, time::Duration};

use clap::Args;

use super::security::SecurityArgs;
use crate::{
    cli::{
        args::AddressError,
        units::{duration_in, size_in},
    },
    core::{
        quorum::Level,
        ring::{Weight, Zone},
        types::{Limits, is_address},
    },
    log::LogFormat,
    server::Durability,
};

#[derive(Args)]
pub struct ServeArgs {
    /// TOML file whose keys are the names of these options. Variables such as ORRERY_MAX_MEMORY override it, and flags
    /// override both [default: the variable ORRERY_CONFIG]
    #[arg(long, value_name = "FILE")]
    pub config: Option<PathBuf>,
    /// Address to listen on for clients. Port 0 picks a free port.
    #[arg(long, value_name = "HOST:PORT", default_value = "127.0.0.1:7001", value_parser = listening_address)]
    pub client: String,
    /// Address at which clients reach this node, as published in the ring. Required if --client is a wildcard address,
    /// such as 0.0.0.0:7001 [default: --client]
    #[arg(long, value_name = "HOST:PORT", value_parser = advertised_address)]
    pub advertise_client: Option<String>,
    /// Address to listen on for peers.
    #[arg(long, value_name = "HOST:PORT", default_value = "127.0.0.1:17001", value_parser = peer_address)]
    pub peer: String,
    /// Address at which peers reach this node: its entry in --initial-cluster. Required if --peer is a wildcard
    /// address, such as 0.0.0.0:17001 [default: --peer]
    #[arg(long, value_name = "HOST:PORT", value_parser = advertised_address)]
    pub advertise_peer: Option<String>,
    /// Address at which to serve /metrics, /healthz, /readyz and a status page, with the TLS settings and the users of
    /// the client port [default: none]
    #[arg(long, value_name = "HOST:PORT", value_parser = listening_address)]
    pub http: Option<String>,
    /// Comma-separated peer addresses of all initial members. Must be the same on every node [default: this node alone]
    #[arg(long, value_name = "HOST:PORT,...", value_delimiter = ',', value_parser = peer_address)]
    pub initial_cluster: Vec<String>,
    /// Name that distinguishes this cluster from earlier ones at the same addresses, so that a node with an old data
    /// directory is rejected. Must be the same on every node.
    #[arg(long, value_name = "NAME", default_value = "", hide_default_value = true)]
    pub cluster_name: String,
    /// Join a running cluster as a new member, through these comma-separated peer addresses. Ignored by a node that is
    /// in --initial-cluster.
    #[arg(long, value_name = "HOST:PORT,...", value_delimiter = ',', value_parser = peer_address)]
    pub join: Vec<String>,
    /// Number of replicas of each key; in a smaller cluster, every member is a replica. Must be the same on every node
    /// [default: 3]
    #[arg(long, value_name = "COUNT", value_parser = clap::value_parser!(u16).range(1..=100))]
    pub replication: Option<u16>,
    /// Rack or availability zone of this node: up to 63 letters, digits, '-', '_' and '.', in any letter case. Replicas
    /// spread over zones. Applies when the node forms or joins a cluster; `orrery rebalance` changes it later [default: none]
    #[arg(long, value_name = "NAME")]
    pub zone: Option<Zone>,
    /// Join this existing zone until `orrery rebalance --configured`, so that several nodes can start a new zone together
    /// [default: none]
    #[arg(long, value_name = "NAME", requires = "zone")]
    pub interim_zone: Option<Zone>,
    /// Capacity of this node relative to the others in its zone, from 1 to 100. Applies like --zone [default: 1]
    #[arg(long, value_name = "NUMBER")]
    pub weight: Option<Weight>,
    /// Data directory, created if missing and locked while the node runs. A node that restarts with it remains the same
    /// member [default: orrery-data, or orrery-data-HOST-PORT (from the peer address) if another node is running in that]
    #[arg(long, value_name = "DIR")]
    pub data: Option<PathBuf>,
    /// Exit unless the data directory holds a member's data. Add this after a node's first start, so that an unmounted
    /// volume cannot make it start empty.
    #[arg(long)]
    pub require_data: bool,
    /// Let a MULTI block without WATCH name several keys. It is then atomic for each key, but not as a whole.
    #[arg(long)]
    pub non_atomic_multi: bool,
    /// With --cluster-clients and zones, list every member as a master. That spreads the requests of all clients, but
    /// zone-aware ones then find no replica in their zone. Set it on all nodes alike.
    #[arg(long)]
    pub cluster_masters_only: bool,
    /// Write nothing to disk. The node loses its data when it exits, and rejoins as a new member.
    #[arg(long, conflicts_with_all = ["data", "require_data", "durability", "accept_loss"])]
    pub in_memory: bool,
    /// When the journal is fsynced.
    #[arg(long, value_name = "MODE", value_enum, default_value_t)]
    pub durability: Durability,
    /// Start from a corrupt journal even if no other replica has the lost data.
    #[arg(long)]
    pub accept_loss: bool,
    /// Number of shards [default: 2 per worker, at most 64]
    #[arg(long, value_name = "COUNT", value_parser = clap::value_parser!(u16).range(1..=256))]
    pub shards: Option<u16>,
    /// Number of worker threads [default: cores - 1, at least 1]
    #[arg(long, value_name = "COUNT", value_parser = clap::value_parser!(u16).range(1..=1024))]
    pub workers: Option<u16>,
    /// Maximum number of client connections.
    #[arg(long, value_name = "COUNT", default_value_t = 10_000, value_parser = clap::value_parser!(u32).range(1..))]
    pub max_clients: u32,
    /// Memory limit for the buffers of all clients: incomplete commands and unread replies. Above it, the connections
    /// with the largest buffers are closed. One command, or the values of one reply, may use an eighth of it.
    #[arg(long, value_name = "SIZE", default_value = "256MiB", value_parser = size_in("1MiB", "1TiB", None))]
    pub max_client_memory: u64,
    /// Memory limit for records and hints, above which writes are rejected with OOM; 0 disables it [default: 3/4 of the
    /// available memory (RAM, cgroup limit or half of ulimit -v) minus 512 MiB, and at least 1/4]
    #[arg(long, value_name = "SIZE", value_parser = size_in("1MiB", "15EiB", Some("for no limit")))]
    pub max_memory: Option<u64>,
    #[command(flatten)]
    pub limits: LimitArgs,
    /// Default consistency level of reads: one, session, quorum, all or linearizable.
    #[arg(long, value_name = "LEVEL", default_value_t)]
    pub default_read: Level,
    /// Default consistency level of writes: one, session, quorum, all or linearizable.
    #[arg(long, value_name = "LEVEL", default_value_t)]
    pub default_write: Level,
    /// Report cluster mode in HELLO and INFO, for Redis Cluster clients. CLUSTER commands work either way.
    #[arg(long)]
    pub cluster_clients: bool,
    /// Allow FLUSHALL and FLUSHDB, which delete every key in the cluster.
    #[arg(long)]
    pub allow_flush: bool,
    /// Evict a member after it has been unreachable for this long, if at least --replication members remain; 0 disables
    /// automatic eviction.
    #[arg(long, value_name = "DURATION", default_value = "60s", value_parser = duration_in("1s", "1d", Some("for never")))]
    pub evict_after: Duration,
    /// Minimum time a tombstone is kept; 0 keeps tombstones forever.
    #[arg(long, value_name = "DURATION", default_value = "1d", value_parser = duration_in("1s", "365d", Some("for forever")))]
    pub gc_grace: Duration,
    /// A request that gets too few responses from replicas fails with TIMEOUT after at least this long, and less than
    /// twice as long.
    #[arg(long, value_name = "DURATION", default_value = "1s", value_parser = duration_in("50ms", "60s", None))]
    pub request_timeout: Duration,
    /// How far a version may be ahead of true time. A node whose clock is off by more than half of it rejects writes. Use
    /// the same value on every node.
    #[arg(long, value_name = "DURATION", default_value = "1s", value_parser = duration_in("100ms", "1h", None))]
    pub max_clock_drift: Duration,
    /// Format of the log on standard error.
    #[arg(long, value_name = "FORMAT", value_enum, default_value_t)]
    pub log_format: LogFormat,
    /// Add this offset to the wall clock, for tests and benchmarks.
    #[arg(long, hide = true, default_value_t = 0, allow_negative_numbers = true, value_parser = clap::value_parser!(i64).range(-1_000_000_000_000..=1_000_000_000_000))]
    pub clock_offset_ms: i64,
    /// Exit when standard input is closed, which means that the parent process is gone.
    #[arg(long, hide = true)]
    pub exit_with_stdin: bool,
    #[command(flatten)]
    pub security: SecurityArgs,
}

/// Size limits of keys and values.
#[derive(Args)]
pub struct LimitArgs {
    /// Maximum key length: in characters for UTF-8, otherwise in bytes, and never more than 512 bytes. Applies when the
    /// cluster is created, and must be the same on every node; `orrery limits` raises it later.
    #[arg(long, value_name = "LENGTH", default_value_t = 50, value_parser = size_in("1", "512", None))]
    pub max_key: u64,
    /// Maximum value length, counted and applied like --max-key, and never more than 1 MiB.
    #[arg(long, value_name = "LENGTH", default_value_t = 200, value_parser = size_in("1", "1MiB", None))]
    pub max_value: u64,
}

impl LimitArgs {
    /// Returns these limits as arguments for a child process.
    pub fn arguments(&self) -> [String; 2] {
        [format!("--max-key={}", self.max_key), format!("--max-value={}", self.max_value)]
    }

    pub fn to_limits(&self) -> Limits {
        Limits { key: self.max_key as usize, value: self.max_value as usize }
    }
}

/// Parses a peer address: a host and a nonzero port.
fn peer_address(text: &str) -> Result<String, AddressError> {
    if is_address(text) { Ok(text.to_string()) } else { Err(AddressError::InvalidPeer) }
}

/// Parses an address to advertise, which must not be a wildcard.
fn advertised_address(text: &str) -> Result<String, AddressError> {
    if is_wildcard(text) { Err(AddressError::Wildcard) } else { peer_address(text) }
}

/// Returns whether the host is the unspecified address, `0.0.0.0` or `[::]`.
pub fn is_wildcard(address: &str) -> bool {
    let host = address.rsplit_once(':').map_or(address, |(host, _)| host);
    let host = host.trim_start_matches('[').trim_end_matches(']');
    host.parse::<IpAddr>().is_ok_and(|address| address.is_unspecified())
}

/// Parses a listen address, in which port 0 picks a free port.
fn listening_address(text: &str) -> Result<String, AddressError> {
    match text.strip_suffix(":0").filter(|host| is_address(&format!("{host}:1"))) {
        Some(_) => Ok(text.to_string()),
        None => crate::cli::args::client_address(text),
    }
}
