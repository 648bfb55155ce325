//! `orrery serve`.

use std::{net::IpAddr, path::PathBuf};

use anyhow::{Context as _, Result, bail};
use clap::Args;
use rustix::process::Signal;
use tokio::signal::unix::{SignalKind, signal};

use crate::{
    cli::args::AddressError,
    core::{
        quorum::Level,
        time::Micros,
        types::{Limits, MAX_KEY_BYTES, MAX_VALUE_BYTES, is_address},
    },
    log::{self, Lines, Lost},
    node::config::NodeConfig,
    server::{
        self, Durability, Ended, Options, Settings, Start, USUAL_REPLICATION,
        config::connection_limits::Places,
    },
};

/// Where more sessions are ready at a time than a worker's queue holds, 256, the others wait in a queue that all workers
/// share. Every second turn is one of these: by default it is about every tenth, and with a thousand clients that send all the
/// time some waited for thirty times as long as others.
const TURNS_OF_THE_OVERFLOW: u32 = 2;

/// Relative to the working directory.
const DEFAULT_DATA_DIR: &str = "orrery-data";

#[derive(Args)]
pub struct ServeArgs {
    /// Where this node listens for clients. Port 0 takes a free one.
    #[arg(long, default_value = "127.0.0.1:7001", value_parser = listening_address)]
    client: String,
    /// Where clients reach this node, as listed in the ring. By default --client; needed if that is all
    /// addresses of this machine, such as 0.0.0.0:7001.
    #[arg(long, value_name = "HOST:PORT", value_parser = advertised_address)]
    advertise_client: Option<String>,
    /// Where this node listens for peers.
    #[arg(long, default_value = "127.0.0.1:17001", value_parser = peer_address)]
    peer: String,
    /// Where the other members reach this node: its entry in --initial-cluster. By default --peer; needed
    /// where that is all addresses of this machine, such as 0.0.0.0:17001.
    #[arg(long, value_name = "HOST:PORT", value_parser = advertised_address)]
    advertise_peer: Option<String>,
    /// The comma-separated peer addresses of all members, the same on each node. By
    /// default, this node alone.
    #[arg(long, value_delimiter = ',', value_parser = peer_address)]
    initial_cluster: Vec<String>,
    /// A name that no earlier cluster of the same members had, the same on each node. A member that comes back
    /// with its old folder is then refused.
    #[arg(long, value_name = "NAME", default_value = "", hide_default_value = true)]
    cluster_name: String,
    /// The comma-separated peer addresses of some members of a running cluster: this node
    /// joins it as a new member.
    #[arg(long, value_delimiter = ',', value_parser = peer_address, conflicts_with_all = ["initial_cluster", "cluster_name", "replication", "max_key", "max_value"])]
    join: Vec<String>,
    /// How many members hold each key, the same on each node: all, while there are fewer. By default 3.
    #[arg(long, value_parser = clap::value_parser!(u16).range(1..=100))]
    replication: Option<u16>,
    /// The directory of this node's journal: created if missing, and used by no other process. A node that restarts with
    /// it is still the same member. By default orrery-data, or orrery-data-HOST-PORT (from the peer address) if that
    /// belongs to another node.
    #[arg(long, value_name = "DIR")]
    data: Option<PathBuf>,
    /// Exit unless the data directory holds a member's data. Add it after a node's first start, so that a volume that is
    /// not mounted cannot make it start empty.
    #[arg(long)]
    require_data: bool,
    /// Keep nothing on disk: what this node holds is lost when it ends, and it comes back as a new member.
    #[arg(long, conflicts_with_all = ["data", "require_data", "durability", "accept_loss"])]
    in_memory: bool,
    /// What an acknowledgement waits for.
    #[arg(long, value_enum, default_value_t)]
    durability: Durability,
    /// Start even if part of the journal is damaged, and this node was the only owner of what is lost.
    #[arg(long)]
    accept_loss: bool,
    /// Parts of the store that work in parallel. By default, two for each thread.
    #[arg(long, value_parser = clap::value_parser!(u16).range(1..=256))]
    shards: Option<u16>,
    /// Threads. By default, one for each core but one.
    #[arg(long, value_parser = clap::value_parser!(u16).range(1..=1024))]
    workers: Option<u16>,
    /// Client connections at a time.
    #[arg(long, default_value_t = 10_000, value_parser = clap::value_parser!(u32).range(1..))]
    max_clients: u32,
    /// Bytes that all client connections together may hold: incomplete commands, and answers that were not read. Above
    /// it, the connections that hold the most are closed. A command, and the values of an answer, may use an eighth of
    /// it.
    #[arg(long, default_value_t = 256 * 1024 * 1024, value_parser = clap::value_parser!(u64).range(1024 * 1024..=1 << 40))]
    max_client_memory: u64,
    /// Bytes of records and hints above which writes are rejected with OOM; 0 for no limit. By default, three quarters
    /// of the memory available to the process (RAM, cgroup limit, half of ulimit -v) less 512 MiB, and at least a quarter.
    #[arg(long, value_name = "BYTES", value_parser = max_memory)]
    max_memory: Option<u64>,
    #[command(flatten)]
    limits: LimitArgs,
    /// The default level of reads: one, session, quorum, all or
    /// linearizable.
    #[arg(long, default_value_t = Level::Quorum)]
    default_read: Level,
    /// The default level of writes: one, session, quorum, all or
    /// linearizable.
    #[arg(long, default_value_t = Level::Quorum)]
    default_write: Level,
    /// Say in HELLO and INFO that this is a cluster, for clients that look there. CLUSTER is answered in any case.
    #[arg(long)]
    cluster_clients: bool,
    /// Take FLUSHALL and FLUSHDB, which delete all keys of the cluster. Without this they are refused.
    #[arg(long)]
    allow_flush: bool,
    /// Seconds of silence after which a member is evicted, if as many members stay as there are replicas. 0: no
    /// automatic eviction.
    #[arg(long, default_value_t = 60, value_parser = clap::value_parser!(u32).range(..=86_400))]
    evict_after: u32,
    /// For how many seconds, at least, every owner remembers a deleted key. 0: for ever.
    #[arg(long, default_value_t = 86_400, value_parser = clap::value_parser!(u32).range(..=31_536_000))]
    gc_grace: u32,
    /// For tests and trials: the node goes by a wall clock that is so many milliseconds ahead of this machine's.
    #[arg(long, hide = true, default_value_t = 0, allow_negative_numbers = true, value_parser = clap::value_parser!(i64).range(-1_000_000_000_000..=1_000_000_000_000))]
    clock_offset_ms: i64,
    /// End when the standard input does: whoever started this process is gone.
    #[arg(long, hide = true)]
    exit_with_stdin: bool,
}

/// How long keys and values may be.
#[derive(Args)]
pub struct LimitArgs {
    /// The longest key that clients may write: in characters if it is text, otherwise in bytes, and never more than 512
    /// bytes. Set when a cluster is formed, the same on each node, and fixed from then on.
    #[arg(long, value_name = "LENGTH", default_value_t = 50, value_parser = clap::value_parser!(u32).range(1..=MAX_KEY_BYTES as i64))]
    max_key: u32,
    /// The same for values, which never exceed 1 MiB.
    #[arg(long, value_name = "LENGTH", default_value_t = 200, value_parser = clap::value_parser!(u32).range(1..=MAX_VALUE_BYTES as i64))]
    max_value: u32,
}

impl LimitArgs {
    /// As the arguments of another process.
    pub fn arguments(&self) -> [String; 2] {
        [format!("--max-key={}", self.max_key), format!("--max-value={}", self.max_value)]
    }

    /// The most bytes that a value may have.
    fn value_bytes(&self) -> u64 {
        // A character has four at most.
        (4 * u64::from(self.max_value)).min(MAX_VALUE_BYTES as u64)
    }
}

/// A memory limit. A small number is most likely meant in another unit.
fn max_memory(text: &str) -> Result<u64, &'static str> {
    let is_valid = |bytes: &u64| *bytes == 0 || *bytes >= 1 << 20;
    text.parse()
        .ok()
        .filter(is_valid)
        .ok_or("expected a number of bytes, at least 1048576, or 0 for no limit")
}

/// An address: a host, and a port that is not 0.
fn peer_address(text: &str) -> Result<String, AddressError> {
    match is_address(text) {
        true => Ok(text.to_string()),
        false => Err(AddressError::OfPeers),
    }
}

/// An address that others connect to.
fn advertised_address(text: &str) -> Result<String, AddressError> {
    match is_wildcard(text) {
        true => Err(AddressError::Wildcard),
        false => peer_address(text),
    }
}

/// Whether it stands for all addresses of a machine.
fn is_wildcard(address: &str) -> bool {
    let host = address.rsplit_once(':').map_or(address, |(host, _)| host);
    let host = host.trim_start_matches('[').trim_end_matches(']');
    host.parse::<IpAddr>().is_ok_and(|address| address.is_unspecified())
}

/// The address that others are told: the one that is said, or else the one to listen at.
fn advertised(said: Option<String>, listens: &str, name: &str, who: &str) -> String {
    match said {
        Some(said) => said,
        None if is_wildcard(listens) => crate::cli::args::wrong_usage(format_args!(
            "--{name} {listens} listens at all addresses of this machine, and {who} have to be told one of \
             them: add --advertise-{name} HOST:PORT, at which they reach this node"
        )),
        None => listens.to_string(),
    }
}

/// An address to listen at: port 0 takes a free one.
fn listening_address(text: &str) -> Result<String, AddressError> {
    match text.strip_suffix(":0").filter(|host| is_address(&format!("{host}:1"))) {
        Some(_) => Ok(text.to_string()),
        None => crate::cli::args::client_address(text),
    }
}

/// Runs a node until it is asked to end.
pub fn run(mut args: ServeArgs) -> Result<bool> {
    let peer = advertised(args.advertise_peer.clone(), &args.peer, "peer", "its peers");
    let client = advertised(args.advertise_client.clone(), &args.client, "client", "clients");
    let lost_lines = log::start()?.lost();
    log::abort_on_panic();
    // One list for all nodes has this one, too.
    let is_to_join = !args.join.is_empty();
    args.join.retain(|member| *member != peer);
    if is_to_join && args.join.is_empty() {
        bail!("--join names {peer} alone, which is this process; give the --peer of a member");
    }
    if args.client == args.peer {
        bail!("--client and --peer are both {}; peers and clients need a port each", args.peer);
    }
    // A command is its value and a little more.
    let needed = 8 * (args.limits.value_bytes() + 64 * 1024);
    if args.max_client_memory < needed {
        crate::cli::args::wrong_usage(format_args!(
            "--max-client-memory {} is too little for values as long as --max-value {} allows: {needed} is needed",
            args.max_client_memory, args.limits.max_value
        ));
    }
    let mut options = Options::default();
    (options.max_memory, options.require_data) = (args.max_memory, args.require_data);
    if args.data.is_none() && !args.in_memory {
        args.data = Some(options.pick_data_dir(DEFAULT_DATA_DIR.as_ref(), &peer)?);
    }
    let segments = args.data.as_deref().map_or(0, server::files_in);
    let places = Places::in_this_process(args.max_clients as usize, segments)?;
    let workers = workers(&args);
    let exit_with_stdin = args.exit_with_stdin;
    let settings = settings(args, (client, peer.clone()), places, lost_lines);
    let output = Lines::to_standard_output()?;
    let runtime = tokio::runtime::Builder::new_multi_thread()
        .worker_threads(workers)
        .global_queue_interval(TURNS_OF_THE_OVERFLOW)
        .enable_all()
        .build()
        .context("the runtime cannot be started")?;
    let ended = runtime.block_on(async {
        survive_signals().context("signals cannot be handled")?;
        let stop = stop(exit_with_stdin)?;
        server::serve_with(settings, options, stop, |address, node| {
            output.line(format!("ready client={address} peer={peer} node={node}").as_bytes());
        })
        .await
    });
    // Threads that wait for input, or for a name server, are not waited for.
    runtime.shutdown_background();
    Ok(match ended? {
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
    places: Places,
    lost_lines: Lost,
) -> Settings {
    // The more there are, the fewer commands of a batch are about one.
    let shards = (2 * workers(&args)).min(64) as u16;
    let members = match args.initial_cluster.is_empty() {
        true => vec![advertise_peer.clone()],
        false => args.initial_cluster,
    };
    let replication = args.replication.map_or(USUAL_REPLICATION, usize::from);
    let start = match args.join.is_empty() {
        true => Start::Form { members, replication, name: args.cluster_name },
        false => Start::Join { members: args.join },
    };
    let usual = NodeConfig::default();
    let gc_grace = Micros::from_millis(u64::from(args.gc_grace) * 1_000);
    let node = NodeConfig {
        shards: args.shards.unwrap_or(shards),
        seed: server::secret_seed(),
        limits: Limits { key: args.limits.max_key as usize, value: args.limits.max_value as usize },
        evict_after: Micros::from_millis(u64::from(args.evict_after) * 1_000),
        gc_grace,
        // Owners refuse what is older than the deletes that they have forgotten.
        hint_for: match gc_grace {
            Micros(0) => usual.hint_for,
            gc_grace => usual.hint_for.min(gc_grace),
        },
        ..usual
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
        places,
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

/// Handles the signals that would otherwise kill a node by accident.
fn survive_signals() -> std::io::Result<()> {
    // A handler stays installed for good. A write beyond `ulimit -f` then fails with an error that names the cause.
    drop(signal(SignalKind::from_raw(Signal::XFSZ.as_raw()))?);
    // Sent by log rotation, `systemctl reload` and a terminal that closes.
    let mut hangup = signal(SignalKind::hangup())?;
    tokio::spawn(async move {
        while hangup.recv().await.is_some() {
            tracing::info!("received SIGHUP; nothing to reload");
        }
    });
    Ok(())
}

/// Done when the process is asked to end.
fn stop(exit_with_stdin: bool) -> Result<impl Future<Output = ()>> {
    let mut terminate = signal(SignalKind::terminate()).context("signals cannot be handled")?;
    let mut interrupt = signal(SignalKind::interrupt()).context("signals cannot be handled")?;
    let (gone, mut parent_gone) = tokio::sync::mpsc::channel::<()>(1);
    if exit_with_stdin {
        std::thread::spawn(move || {
            let _gone = gone;
            let _ = std::io::copy(&mut std::io::stdin(), &mut std::io::sink());
        });
    } else {
        // Kept open: nobody's end is waited for.
        std::mem::forget(gone);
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
        // One that comes at once means the same: a terminal and a parent may both send one.
        let begun = std::time::Instant::now();
        loop {
            tokio::select! {
                biased;
                _ = terminate.recv() => {}
                _ = interrupt.recv() => {}
            }
            if begun.elapsed() >= IMPATIENT {
                tracing::warn!("asked to end a second time: this process ends at once");
                crate::log::flush();
                std::process::exit(1);
            }
        }
    });
    Ok(async move {
        let _ = stopped.await;
    })
}

/// A second signal ends the process at once if it comes at least this long after the first: to read a journal may
/// take minutes.
const IMPATIENT: std::time::Duration = std::time::Duration::from_secs(2);
