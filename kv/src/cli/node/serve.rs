//! `orrery serve`.

use std::{net::IpAddr, path::PathBuf, sync::Arc};

use anyhow::{Context as _, Result, bail};
use clap::Args;
use rustix::process::Signal;
use tokio::{
    signal::unix::{SignalKind, signal},
    sync::Notify,
};

use super::security::SecurityArgs;
use crate::{
    cli::args::AddressError,
    core::{
        quorum::Level,
        time::Micros,
        types::{Limits, MAX_KEY_BYTES, MAX_VALUE_BYTES, is_address},
    },
    log::{self, DroppedLines, NonBlockingWriter},
    node::config::NodeConfig,
    server::{
        self, DEFAULT_REPLICATION, Durability, Ended, Options, Settings, Start,
        config::connection_limits::ConnectionLimits,
    },
};

/// Tokio's `global_queue_interval`. When more sessions are ready than a worker's local queue holds (256), the rest wait
/// in the global queue. By default a worker polls that queue about every tenth tick, and with a thousand busy clients
/// some waited thirty times as long as others.
const GLOBAL_QUEUE_INTERVAL: u32 = 2;

/// Relative to the working directory.
const DEFAULT_DATA_DIR: &str = "orrery-data";

#[derive(Args)]
pub struct ServeArgs {
    /// Address to listen on for clients. Port 0 picks a free port.
    #[arg(long, value_name = "HOST:PORT", default_value = "127.0.0.1:7001", value_parser = listening_address)]
    client: String,
    /// Address at which clients reach this node, as published in the ring. Required if --client is a wildcard address,
    /// such as 0.0.0.0:7001 [default: --client]
    #[arg(long, value_name = "HOST:PORT", value_parser = advertised_address)]
    advertise_client: Option<String>,
    /// Address to listen on for peers.
    #[arg(long, value_name = "HOST:PORT", default_value = "127.0.0.1:17001", value_parser = peer_address)]
    peer: String,
    /// Address at which peers reach this node: its entry in --initial-cluster. Required if --peer is a wildcard
    /// address, such as 0.0.0.0:17001 [default: --peer]
    #[arg(long, value_name = "HOST:PORT", value_parser = advertised_address)]
    advertise_peer: Option<String>,
    /// Comma-separated peer addresses of all initial members. Must be the same on every node [default: this node alone]
    #[arg(long, value_name = "HOST:PORT,...", value_delimiter = ',', value_parser = peer_address)]
    initial_cluster: Vec<String>,
    /// Name that distinguishes this cluster from earlier ones at the same addresses, so that a node with an old data
    /// directory is rejected. Must be the same on every node.
    #[arg(long, value_name = "NAME", default_value = "", hide_default_value = true)]
    cluster_name: String,
    /// Join a running cluster as a new member, through these comma-separated peer addresses.
    #[arg(long, value_name = "HOST:PORT,...", value_delimiter = ',', value_parser = peer_address, conflicts_with_all = ["initial_cluster", "cluster_name", "replication", "max_key", "max_value"])]
    join: Vec<String>,
    /// Number of replicas of each key; in a smaller cluster, every member is a replica. Must be the same on every node
    /// [default: 3]
    #[arg(long, value_name = "COUNT", value_parser = clap::value_parser!(u16).range(1..=100))]
    replication: Option<u16>,
    /// Data directory, created if missing and locked while the node runs. A node that restarts with it remains the same
    /// member [default: orrery-data, or orrery-data-HOST-PORT (from the peer address) if that belongs to another node]
    #[arg(long, value_name = "DIR")]
    data: Option<PathBuf>,
    /// Exit unless the data directory holds a member's data. Add this after a node's first start, so that an unmounted
    /// volume cannot make it start empty.
    #[arg(long)]
    require_data: bool,
    /// Write nothing to disk. The node loses its data when it exits, and rejoins as a new member.
    #[arg(long, conflicts_with_all = ["data", "require_data", "durability", "accept_loss"])]
    in_memory: bool,
    /// When the journal is fsynced.
    #[arg(long, value_name = "MODE", value_enum, default_value_t)]
    durability: Durability,
    /// Start from a corrupt journal even if no other replica has the lost data.
    #[arg(long)]
    accept_loss: bool,
    /// Number of shards [default: 2 per worker, at most 64]
    #[arg(long, value_name = "COUNT", value_parser = clap::value_parser!(u16).range(1..=256))]
    shards: Option<u16>,
    /// Number of worker threads [default: cores - 1, at least 1]
    #[arg(long, value_name = "COUNT", value_parser = clap::value_parser!(u16).range(1..=1024))]
    workers: Option<u16>,
    /// Maximum number of client connections.
    #[arg(long, value_name = "COUNT", default_value_t = 10_000, value_parser = clap::value_parser!(u32).range(1..))]
    max_clients: u32,
    /// Memory limit for the buffers of all clients: incomplete commands and unread replies. Above it, the connections
    /// with the largest buffers are closed. One command, or the values of one reply, may use an eighth of it.
    #[arg(long, value_name = "BYTES", default_value_t = 256 * 1024 * 1024, value_parser = clap::value_parser!(u64).range(1024 * 1024..=1 << 40))]
    max_client_memory: u64,
    /// Memory limit for records and hints, above which writes are rejected with OOM; 0 disables it [default: 3/4 of the
    /// available memory (RAM, cgroup limit or half of ulimit -v) minus 512 MiB, and at least 1/4]
    #[arg(long, value_name = "BYTES", value_parser = max_memory)]
    max_memory: Option<u64>,
    #[command(flatten)]
    limits: LimitArgs,
    /// Default consistency level of reads: one, session, quorum, all or linearizable.
    #[arg(long, value_name = "LEVEL", default_value_t = Level::Quorum)]
    default_read: Level,
    /// Default consistency level of writes: one, session, quorum, all or linearizable.
    #[arg(long, value_name = "LEVEL", default_value_t = Level::Quorum)]
    default_write: Level,
    /// Report cluster mode in HELLO and INFO, for Redis Cluster clients. CLUSTER commands work either way.
    #[arg(long)]
    cluster_clients: bool,
    /// Allow FLUSHALL and FLUSHDB, which delete every key in the cluster.
    #[arg(long)]
    allow_flush: bool,
    /// Evict a member after it has been unreachable for this long, if at least --replication members remain; 0 disables
    /// automatic eviction.
    #[arg(long, value_name = "SECONDS", default_value_t = 60, value_parser = clap::value_parser!(u32).range(..=86_400))]
    evict_after: u32,
    /// Minimum time a tombstone is kept; 0 keeps tombstones forever.
    #[arg(long, value_name = "SECONDS", default_value_t = 86_400, value_parser = clap::value_parser!(u32).range(..=31_536_000))]
    gc_grace: u32,
    /// Add this offset to the wall clock, for tests and benchmarks.
    #[arg(long, hide = true, default_value_t = 0, allow_negative_numbers = true, value_parser = clap::value_parser!(i64).range(-1_000_000_000_000..=1_000_000_000_000))]
    clock_offset_ms: i64,
    /// Exit when standard input is closed, which means that the parent process is gone.
    #[arg(long, hide = true)]
    exit_with_stdin: bool,
    #[command(flatten)]
    security: SecurityArgs,
}

/// Size limits of keys and values.
#[derive(Args)]
pub struct LimitArgs {
    /// Maximum key length: in characters for UTF-8, otherwise in bytes, and never more than 512 bytes. Fixed when the
    /// cluster is created, and must be the same on every node.
    #[arg(long, value_name = "LENGTH", default_value_t = 50, value_parser = clap::value_parser!(u32).range(1..=MAX_KEY_BYTES as i64))]
    max_key: u32,
    /// Maximum value length, counted and fixed like --max-key, and never more than 1 MiB.
    #[arg(long, value_name = "LENGTH", default_value_t = 200, value_parser = clap::value_parser!(u32).range(1..=MAX_VALUE_BYTES as i64))]
    max_value: u32,
}

impl LimitArgs {
    /// Returns these limits as arguments for a child process.
    pub fn arguments(&self) -> [String; 2] {
        [format!("--max-key={}", self.max_key), format!("--max-value={}", self.max_value)]
    }

    /// Returns the maximum size of a value, in bytes.
    fn max_value_bytes(&self) -> u64 {
        // A UTF-8 character takes up to four bytes.
        (4 * u64::from(self.max_value)).min(MAX_VALUE_BYTES as u64)
    }
}

/// Parses `--max-memory`. Rejects small numbers, which were most likely meant in another unit.
fn max_memory(text: &str) -> Result<u64, &'static str> {
    let is_valid = |bytes: &u64| *bytes == 0 || *bytes >= 1 << 20;
    text.parse()
        .ok()
        .filter(is_valid)
        .ok_or("expected a number of bytes, at least 1048576, or 0 for no limit")
}

/// Parses a peer address: a host and a nonzero port.
fn peer_address(text: &str) -> Result<String, AddressError> {
    match is_address(text) {
        true => Ok(text.to_string()),
        false => Err(AddressError::InvalidPeer),
    }
}

/// Parses an address to advertise, which must not be a wildcard.
fn advertised_address(text: &str) -> Result<String, AddressError> {
    match is_wildcard(text) {
        true => Err(AddressError::Wildcard),
        false => peer_address(text),
    }
}

/// Returns whether the host is the unspecified address, `0.0.0.0` or `[::]`.
fn is_wildcard(address: &str) -> bool {
    let host = address.rsplit_once(':').map_or(address, |(host, _)| host);
    let host = host.trim_start_matches('[').trim_end_matches(']');
    host.parse::<IpAddr>().is_ok_and(|address| address.is_unspecified())
}

/// Returns the address to advertise: the configured one, or else the listen address. Exits if that is a wildcard.
fn advertised(
    configured: Option<String>,
    listen_address: &str,
    name: &str,
    audience: &str,
) -> String {
    match configured {
        Some(configured) => configured,
        None if is_wildcard(listen_address) => {
            crate::cli::args::exit_with_usage_error(format_args!(
                "--{name} {listen_address} is a wildcard address, which {audience} cannot connect to; \
             add --advertise-{name} HOST:PORT"
            ))
        }
        None => listen_address.to_string(),
    }
}

/// Parses a listen address, in which port 0 picks a free port.
fn listening_address(text: &str) -> Result<String, AddressError> {
    match text.strip_suffix(":0").filter(|host| is_address(&format!("{host}:1"))) {
        Some(_) => Ok(text.to_string()),
        None => crate::cli::args::client_address(text),
    }
}

/// Runs a node until it is stopped or leaves the cluster.
pub fn run(mut args: ServeArgs) -> Result<bool> {
    let peer = advertised(args.advertise_peer.clone(), &args.peer, "peer", "peers");
    let client = advertised(args.advertise_client.clone(), &args.client, "client", "clients");
    let lost_lines = log::start()?.dropped();
    log::abort_on_panic();
    // All nodes may share one `--join` list, which then includes this node.
    let is_joining = !args.join.is_empty();
    args.join.retain(|member| *member != peer);
    if is_joining && args.join.is_empty() {
        bail!("--join lists only this node's own address {peer}; give a member's peer address");
    }
    if args.client == args.peer {
        bail!("--client and --peer are both {}; they must use different ports", args.peer);
    }
    // A command may use an eighth of the client memory, and must fit the largest value plus some overhead.
    let needed = 8 * (args.limits.max_value_bytes() + 64 * 1024);
    if args.max_client_memory < needed {
        crate::cli::args::exit_with_usage_error(format_args!(
            "--max-client-memory {} is too small for --max-value {}; at least {needed} is required",
            args.max_client_memory, args.limits.max_value
        ));
    }
    let mut options = Options::default();
    (options.max_memory, options.require_data) = (args.max_memory, args.require_data);
    args.security.apply(&mut options)?;
    if args.data.is_none() && !args.in_memory {
        args.data = Some(options.pick_data_dir(DEFAULT_DATA_DIR.as_ref(), &peer)?);
    }
    let segments = args.data.as_deref().map_or(0, server::count_journal_files);
    let connection_limits = ConnectionLimits::in_this_process(args.max_clients as usize, segments)?;
    let workers = workers(&args);
    let exit_with_stdin = args.exit_with_stdin;
    let settings = settings(args, (client, peer.clone()), connection_limits, lost_lines);
    let output = NonBlockingWriter::to_standard_output()?;
    let runtime = tokio::runtime::Builder::new_multi_thread()
        .worker_threads(workers)
        .global_queue_interval(GLOBAL_QUEUE_INTERVAL)
        .enable_all()
        .build()
        .context("cannot start the async runtime")?;
    let exit = runtime.block_on(async {
        survive_signals(options.reload.clone()).context("cannot install signal handlers")?;
        let stop = stop(exit_with_stdin)?;
        server::serve_with(settings, options, stop, |address, node| {
            output.line(format!("ready client={address} peer={peer} node={node}").as_bytes());
        })
        .await
    });
    // Do not wait for threads that are blocked on standard input or a DNS lookup.
    runtime.shutdown_background();
    Ok(match exit? {
        Ended::Drained | Ended::Left => true,
        Ended::Cancelled => false,
    })
}

fn workers(args: &ServeArgs) -> usize {
    let cores = std::thread::available_parallelism().map_or(1, usize::from);
    args.workers.map_or(cores.saturating_sub(1).max(1), usize::from)
}

fn settings(
    args: ServeArgs,
    (advertise_client, advertise_peer): (String, String),
    connection_limits: ConnectionLimits,
    lost_lines: DroppedLines,
) -> Settings {
    // More shards mean fewer commands per lock acquisition, so the default is capped.
    let shards = (2 * workers(&args)).min(64) as u16;
    let members = match args.initial_cluster.is_empty() {
        true => vec![advertise_peer.clone()],
        false => args.initial_cluster,
    };
    let replication = args.replication.map_or(DEFAULT_REPLICATION, usize::from);
    let start = match args.join.is_empty() {
        true => Start::Form { members, replication, name: args.cluster_name },
        false => Start::Join { members: args.join },
    };
    let defaults = NodeConfig::default();
    let gc_grace = Micros::from_millis(u64::from(args.gc_grace) * 1_000);
    let node = NodeConfig {
        shards: args.shards.unwrap_or(shards),
        seed: server::secret_seed(),
        limits: Limits { key: args.limits.max_key as usize, value: args.limits.max_value as usize },
        evict_after: Micros::from_millis(u64::from(args.evict_after) * 1_000),
        gc_grace,
        // Replicas reject records below their GC horizon, so an older hint would be useless.
        hint_for: match gc_grace {
            Micros(0) => defaults.hint_for,
            gc_grace => defaults.hint_for.min(gc_grace),
        },
        ..defaults
    };
    Settings {
        client: args.client,
        peer: args.peer,
        advertise_client,
        advertise_peer,
        start,
        data: args.data,
        durability: args.durability,
        accept_loss: args.accept_loss,
        places: connection_limits,
        most_client_memory: usize::try_from(args.max_client_memory).unwrap_or(usize::MAX),
        lost_lines,
        default_read: args.default_read,
        default_write: args.default_write,
        cluster_clients: args.cluster_clients,
        allow_flush: args.allow_flush,
        node,
        clock_offset_ms: args.clock_offset_ms,
    }
}

/// Handles the signals that would otherwise kill a node by accident. SIGHUP notifies `reload`.
fn survive_signals(reload: Arc<Notify>) -> std::io::Result<()> {
    // The handler stays installed after the drop. A write beyond `ulimit -f` then fails with an error that names the
    // cause.
    drop(signal(SignalKind::from_raw(Signal::XFSZ.as_raw()))?);
    // Sent by log rotation, `systemctl reload` and a terminal that closes.
    let mut hangup = signal(SignalKind::hangup())?;
    tokio::spawn(async move {
        while hangup.recv().await.is_some() {
            reload.notify_one();
        }
    });
    Ok(())
}

/// Returns a future that completes on SIGTERM or SIGINT or, with `exit_with_stdin`, when standard input is closed.
fn stop(exit_with_stdin: bool) -> Result<impl Future<Output = ()>> {
    let mut terminate =
        signal(SignalKind::terminate()).context("cannot install signal handlers")?;
    let mut interrupt =
        signal(SignalKind::interrupt()).context("cannot install signal handlers")?;
    let (parent_alive, mut parent_gone) = tokio::sync::mpsc::channel::<()>(1);
    if exit_with_stdin {
        std::thread::spawn(move || {
            let _parent_alive = parent_alive;
            let _ = std::io::copy(&mut std::io::stdin(), &mut std::io::sink());
        });
    } else {
        // Leak the sender, so that the channel never closes.
        std::mem::forget(parent_alive);
    }
    let (stop, stopped) = tokio::sync::oneshot::channel();
    tokio::spawn(async move {
        tokio::select! {
            biased;
            _ = terminate.recv() => {}
            _ = interrupt.recv() => {}
            _ = parent_gone.recv() => {}
        }
        let _ = stop.send(());
        // An immediate second signal is a duplicate: the terminal and the parent process may each send one.
        let first_signal = std::time::Instant::now();
        loop {
            tokio::select! {
                biased;
                _ = terminate.recv() => {}
                _ = interrupt.recv() => {}
            }
            if first_signal.elapsed() >= FORCE_EXIT_AFTER {
                tracing::warn!("received a second signal; exiting immediately");
                crate::log::flush();
                std::process::exit(1);
            }
        }
    });
    Ok(async move {
        let _ = stopped.await;
    })
}

/// A second signal forces an exit if it arrives at least this long after the first. A graceful stop may have to wait
/// minutes for journal replay.
const FORCE_EXIT_AFTER: std::time::Duration = std::time::Duration::from_secs(2);
