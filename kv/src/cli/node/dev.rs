//! `orrery dev`: a local cluster with one child process per node.

use std::{
    collections::BTreeSet,
    fs,
    io::{BufRead as _, BufReader},
    net::{SocketAddr, TcpListener},
    path::{Path, PathBuf},
    process::{Child, Command, Stdio},
    sync::{
        Arc,
        mpsc::{self, Receiver, Sender},
    },
    thread,
    time::{Duration, Instant},
};

use anyhow::{Context as _, Result, bail};
use clap::Args;
use tempfile::TempDir;

use super::{
    check::last_member,
    config::{layers, options::LimitArgs},
    dev_options::NodeOptions,
    dev_security::{DEV_USER, DevSecurity},
    dev_startup::{Event, Pollers, wait_until_ready},
};
use crate::{
    cli::{args::PASSWORD_VARIABLE, client::print_diagnostic, signals::on_signal},
    core::ring::{Member, MemberState, Ring},
    log::{Escaped, NonBlockingWriter},
    server::{
        DEFAULT_REPLICATION,
        config::{
            redundancy::{NEEDS_BOTH_REPLICAS, needs_both_replicas},
            ring_settings::RingSettings,
        },
    },
};

const DEFAULT_NODES: u16 = 3;
/// The highest node number.
const MAX_NODES: u16 = 200;
/// A node's peer port is its client port plus this offset.
const PEER_PORT_OFFSET: u16 = 10_000;
/// A node's HTTP port is its client port plus this offset, if that port is free.
const HTTP_PORT_OFFSET: u16 = 1_000;

#[derive(Args)]
pub struct DevArgs {
    /// Number of nodes [default: 3, or the size of the cluster in --data]
    #[arg(long, value_name = "COUNT", value_parser = clap::value_parser!(u16).range(1..=100))]
    nodes: Option<u16>,
    /// Number of replicas of each key; in a smaller cluster, every node is a replica [default: 3]
    #[arg(long, value_name = "COUNT", value_parser = clap::value_parser!(u16).range(1..=100))]
    replication: Option<u16>,
    /// Client port of the first node; the others use the following ports. HTTP ports are 1000 higher, and peer
    /// ports 10000.
    #[arg(long, default_value_t = 7_001, value_parser = clap::value_parser!(u16).range(1..=55_000))]
    port: u16,
    /// Directory for the nodes' data, with one subdirectory per node. A later run resumes the cluster from it [default:
    /// a temporary directory, deleted on exit]
    #[arg(long, value_name = "DIR")]
    data: Option<PathBuf>,
    /// Write nothing to disk.
    #[arg(long, conflicts_with = "data")]
    in_memory: bool,
    /// Require TLS and a login. The CA, the certificate and the password are created in the data directory.
    #[arg(long)]
    secure: bool,
    #[command(flatten)]
    limits: LimitArgs,
    #[command(flatten)]
    options: NodeOptions,
}

/// How long to wait for the last lines of output to be written.
const FLUSH_TIMEOUT: Duration = Duration::from_secs(1);
/// How long the nodes may take to stop before they are killed.
const SHUTDOWN_TIMEOUT: Duration = Duration::from_secs(10);

/// The cluster that an earlier run left in `--data`.
#[derive(Default)]
struct ExistingCluster {
    /// The newest ring in any node's journal.
    ring: Option<Arc<Ring>>,
    /// The node numbers of that ring's members.
    numbers: Vec<u16>,
    /// The numbers of the nodes that have a data directory.
    with_data: BTreeSet<u16>,
}

impl ExistingCluster {
    /// Reads the nodes' data directories under `data`. `port` is the client port of the first node.
    fn load(data: &Path, port: u16) -> Result<Self> {
        let mut found = Self::default();
        let Ok(entries) = fs::read_dir(data) else { return Ok(found) };
        for entry in entries {
            let name = entry?.file_name();
            let number = name.to_str().and_then(|name| name.strip_prefix('n')?.parse().ok());
            let Some((number, last)) = number.zip(last_member(&data.join(name)).ok()) else {
                continue;
            };
            found.with_data.insert(number);
            let (Some(ring), Some(me)) = (last.ring(), last.member()) else { continue };
            let address = ring.members().get(&me).map(|member| &member.address);
            if let Some(address) = address.filter(|at| number_at(at, port) != Some(number)) {
                bail!(
                    "in {}, node {number} listens for peers at {address}: start the cluster with its original --port",
                    data.display()
                );
            }
            if found.ring.as_ref().is_some_and(|other| other.cluster() != ring.cluster()) {
                bail!(
                    "{} holds nodes of different clusters; use one directory per cluster",
                    data.display()
                );
            }
            let ring = found.ring.iter().chain([ring]).max_by_key(|ring| ring.epoch());
            found.ring = ring.cloned();
        }
        let members = || found.ring.iter().flat_map(|ring| ring.members().values());
        let number = |member: &Member| number_at(&member.address, port);
        // Skip evicted members: another node may have taken over the address.
        let remaining = members().filter(|member| member.state != MemberState::Evicted);
        let numbers: BTreeSet<u16> = remaining.filter_map(number).collect();
        let voters: Vec<u16> =
            members().filter(|member| member.state.is_old()).filter_map(number).collect();
        let with_data = voters.iter().filter(|number| found.with_data.contains(number)).count();
        if !voters.is_empty() && 2 * with_data <= voters.len() {
            bail!(
                "{} holds the data of only {with_data} of {} nodes, and the others cannot rejoin without a majority; \
                 restore the missing directories, or choose another --data",
                data.display(),
                voters.len()
            );
        }
        found.numbers = numbers.into_iter().collect();
        Ok(found)
    }

    /// Returns the numbers of the nodes to start: those of the existing cluster, or `wanted` new ones.
    fn to_start(&self, wanted: Option<u16>) -> Result<Vec<u16>> {
        match (wanted, self.numbers.len()) {
            (wanted, 0) => Ok((1..=wanted.unwrap_or(DEFAULT_NODES)).collect()),
            (Some(wanted), count) if usize::from(wanted) != count => bail!(
                "--data holds a {count}-node cluster, but --nodes is {wanted}; omit --nodes, and add nodes with \
                 the command that is printed at startup"
            ),
            _ => Ok(self.numbers.clone()),
        }
    }
}

/// Returns the number of the node with this peer address. `port` is the client port of the first node.
fn number_at(address: &str, port: u16) -> Option<u16> {
    let at: u16 = address.strip_prefix("127.0.0.1:")?.parse().ok()?;
    let offset = at.checked_sub(port + PEER_PORT_OFFSET)?;
    (offset < MAX_NODES).then_some(offset + 1)
}

/// The child processes. They exit when their standard input closes, so they stop even if this process is killed.
struct Nodes(Vec<Child>);

impl Drop for Nodes {
    fn drop(&mut self) {
        for child in &mut self.0 {
            drop(child.stdin.take());
        }
        let until = Instant::now() + SHUTDOWN_TIMEOUT;
        for child in &mut self.0 {
            // A node that is replaying a long journal, or whose disk is stalled, does not stop in time. Killing it
            // leaves its journal intact.
            while let Ok(None) = child.try_wait() {
                if Instant::now() >= until {
                    let _ = child.kill();
                }
                thread::sleep(Duration::from_millis(10));
            }
        }
    }
}

/// The files of a run.
struct Files {
    /// `None` with `--in-memory`.
    data: Option<PathBuf>,
    security: Option<DevSecurity>,
    _temporary: Option<TempDir>,
}

impl Files {
    fn create(args: &DevArgs) -> Result<Self> {
        let temporary = if args.data.is_none() && (args.secure || !args.in_memory) {
            Some(tempfile::tempdir().context("cannot create a temp directory; try --data")?)
        } else {
            None
        };
        let dir = args.data.as_deref().or(temporary.as_ref().map(TempDir::path));
        let secrets = dir.map(|dir| subdir(dir, "security"));
        if let Some(secrets) = secrets.as_ref().filter(|dir| !args.secure && dir.exists()) {
            bail!(
                "this cluster is secure; add --secure, or delete {} to open it",
                secrets.display()
            );
        }
        let security = secrets.filter(|_| args.secure).map(|dir| DevSecurity::create(&dir));
        let data = dir.filter(|_| !args.in_memory).map(Path::to_path_buf);
        Ok(Self { data, security: security.transpose()?, _temporary: temporary })
    }
}

/// Checks that these client ports, and their peer ports, are free.
fn check_ports(clients: &[u16]) -> Result<()> {
    for port in clients.iter().flat_map(|port| [*port, port + PEER_PORT_OFFSET]) {
        TcpListener::bind(("127.0.0.1", port)).with_context(|| {
            format!("port {port} is in use; free it, or choose other ports with --port")
        })?;
    }
    Ok(())
}

/// Picks the HTTP address of each node. A port that is in use is replaced by any free one.
fn http_addresses(clients: &[u16]) -> Result<Vec<SocketAddr>> {
    let bind = |port| TcpListener::bind(("127.0.0.1", port));
    let listeners = clients.iter().map(|port| bind(port + HTTP_PORT_OFFSET).or_else(|_| bind(0)));
    // All stay bound until the last is picked, so that they differ.
    let listeners: Vec<_> = listeners.collect::<Result<_, _>>().context("no free port for HTTP")?;
    Ok(listeners.iter().map(TcpListener::local_addr).collect::<Result<_, _>>()?)
}

/// Starts the nodes and supervises them until a termination signal arrives.
pub fn run(args: &DevArgs) -> Result<bool> {
    let existing = match &args.data {
        Some(data) => ExistingCluster::load(data, args.port)?,
        None => ExistingCluster::default(),
    };
    let numbers = existing.to_start(args.nodes)?;
    let wanted = args.replication.map_or(DEFAULT_REPLICATION, usize::from);
    let replication = existing.ring.as_ref().map_or(wanted, |ring| ring.replication());
    if let Some(ring) = &existing.ring {
        check_against_ring(args, ring)?;
    }
    if needs_both_replicas(replication, args.options.default_levels()) {
        print_diagnostic(&format_args!("warning: {NEEDS_BOTH_REPLICAS}"));
    }
    let clients: Vec<u16> = numbers.iter().map(|number| args.port + number - 1).collect();
    check_ports(&clients)?;
    let files = Files::create(args)?;
    let (sender, events) = mpsc::channel();
    // Before the first node starts, so that an early Ctrl-C still removes the temporary directory.
    let stop = sender.clone();
    on_signal(move || {
        let _ = stop.send(Event::Stop);
    })?;

    // Without credentials, only the nodes that become ready show progress.
    let credentials = files.security.as_ref().and_then(|security| security.credentials().ok());
    let pollers = Pollers::new(credentials.unwrap_or_default());
    let mut nodes = Nodes(Vec::new());
    let http = http_addresses(&clients)?;
    for ((&number, http), port) in numbers.iter().zip(&http).zip(&clients) {
        nodes.0.push(start(args, (&clients, &existing), (number, *http), &files, &sender)?);
        let sender = sender.clone();
        pollers.add(*port, move |links| _ = sender.send(Event::Links(number, links)));
    }
    drop(sender);

    // Non-blocking, so that a stalled reader cannot hold up supervision.
    let output = NonBlockingWriter::to_standard_output()?;
    let ids = wait_until_ready(&events, clients.len(), args.data.is_some())?;
    drop(pollers);
    let Some(ids) = ids else { return Ok(shut_down(nodes, args, &output)) };

    let scheme = if args.secure { "https" } else { "http" };
    for (id, port) in ids.iter().zip(&clients) {
        output.line(format!("{id}  127.0.0.1:{port}").as_bytes());
    }
    output.line(format!("Status page: {scheme}://{}/", http[0]).as_bytes());
    let next = existing.with_data.iter().chain(&numbers).max().map_or(1, |last| last + 1);
    output.line(banner(args, files.security.as_ref(), &clients, replication, next).as_bytes());
    supervise(&events, clients.len())?;
    Ok(shut_down(nodes, args, &output))
}

/// Checks the options that apply only to a new cluster against the ring of an existing one.
fn check_against_ring(args: &DevArgs, ring: &Ring) -> Result<()> {
    let expected =
        RingSettings { replication: args.replication.map(usize::from), ..RingSettings::default() };
    let first_limits = None; // Each node checks those itself.
    let Some(mismatch) = expected.or_chosen(args.limits.to_limits()).mismatch(ring, first_limits)
    else {
        return Ok(());
    };
    bail!("--data holds a cluster with other settings: {mismatch}")
}

/// Reports the nodes that exit, until a termination signal arrives. Fails once none of the `left` nodes is running.
fn supervise(events: &Receiver<Event>, mut left: usize) -> Result<()> {
    loop {
        match events.recv() {
            Ok(Event::Exited(number)) => {
                left -= 1;
                if left == 0 {
                    bail!("node {number} exited; no nodes are left");
                }
                print_diagnostic(&format_args!("node {number} exited; {left} still running"));
            }
            Ok(Event::Links(..) | Event::Ready(..)) => {}
            Ok(Event::Stop) | Err(_) => return Ok(()),
        }
    }
}

/// Returns the banner: the cluster's size, how to connect, and the command that adds node number `next`.
fn banner(
    args: &DevArgs,
    security: Option<&DevSecurity>,
    clients: &[u16],
    replication: usize,
    next: u16,
) -> String {
    let mut flags = match &args.data {
        Some(data) => format!("--data {}", shell_word(&node_dir(data, next))),
        None => "--in-memory".into(),
    };
    flags.extend(args.options.0.iter().map(|option| format!(" {}", shell_word(option.as_ref()))));
    let count = clients.len();
    let port = clients[0];
    let mut usage = format!("Try: redis-cli -p {port}. Ctrl-C stops the cluster.");
    if let Some(security) = security {
        let ca = shell_word(&security.ca);
        let password = shell_word(&security.password_file);
        usage = format!(
            "Ctrl-C stops the cluster.\n\
             Try: REDISCLI_AUTH=$(cat {password}) redis-cli -p {port} --tls --cacert {ca} --user {DEV_USER}\n\
             Or: orrery ring --connect rediss://{DEV_USER}@127.0.0.1:{port} --tls-ca {ca} --password-file {password}"
        );
        flags.extend(security.flags().map(|(flag, path)| format!(" {flag} {}", shell_word(path))));
    }
    format!(
        "{count} {}, R = {replication}. {usage}\n\
         To add a node: orrery serve --join 127.0.0.1:{} --client 127.0.0.1:{} --peer 127.0.0.1:{} {flags}",
        if count == 1 { "node" } else { "nodes" },
        port + PEER_PORT_OFFSET,
        args.port + next - 1,
        args.port + next - 1 + PEER_PORT_OFFSET,
    )
}

fn node_dir(data: &Path, number: u16) -> PathBuf {
    subdir(data, &format!("n{number}"))
}

/// Returns a subdirectory, in a form that cannot be mistaken for an option.
fn subdir(data: &Path, name: &str) -> PathBuf {
    let dir = data.join(name);
    if dir.to_string_lossy().starts_with('-') { Path::new(".").join(dir) } else { dir }
}

/// Quotes a path as one word of a shell command.
fn shell_word(path: &Path) -> String {
    let text = Escaped(path.display()).to_string();
    if text.chars().all(|ch| ch.is_alphanumeric() || "/._-=".contains(ch)) {
        text
    } else {
        format!("'{}'", text.replace('\'', r"'\''"))
    }
}

/// Stops the nodes and reports where their data is.
fn shut_down(nodes: Nodes, args: &DevArgs, output: &NonBlockingWriter) -> bool {
    output.line(b"stopping all nodes");
    drop(nodes);
    let data_location = match &args.data {
        Some(data) => format!("their data is in {}", Escaped(data.display())),
        None => "their data is discarded".into(),
    };
    output.line(format!("all nodes stopped; {data_location}").as_bytes());
    output.flush(FLUSH_TIMEOUT);
    true
}

fn start(
    args: &DevArgs,
    (clients, existing): (&[u16], &ExistingCluster),
    (number, http): (u16, SocketAddr),
    files: &Files,
    events: &Sender<Event>,
) -> Result<Child> {
    let peers: Vec<String> =
        clients.iter().map(|port| format!("127.0.0.1:{}", port + PEER_PORT_OFFSET)).collect();
    let client = args.port + number - 1;
    let program = std::env::current_exe().context("cannot locate the orrery executable")?;
    let mut command = Command::new(program);
    command
        .args(["serve", "--exit-with-stdin", "--allow-flush"])
        .args(["--client", &format!("127.0.0.1:{client}")])
        .args(["--peer", &format!("127.0.0.1:{}", client + PEER_PORT_OFFSET)])
        .args(["--http", &http.to_string()])
        .args(&args.options.0)
        .env_remove(PASSWORD_VARIABLE)
        .stdin(Stdio::piped())
        .stdout(Stdio::piped());
    for name in layers::variables() {
        command.env_remove(name);
    }
    // A member that lost its data directory must rejoin.
    if existing.ring.is_some() && !existing.with_data.contains(&number) {
        command.args(["--join", &peers.join(",")]);
    } else {
        command.args(["--initial-cluster", &peers.join(",")]);
    }
    if existing.ring.is_none() {
        let replication = args.replication.map_or(DEFAULT_REPLICATION, usize::from);
        command.args(["--replication", &replication.to_string()]).args(args.limits.arguments());
    }
    for (flag, path) in files.security.iter().flat_map(DevSecurity::flags) {
        command.arg(flag).arg(path);
    }
    match &files.data {
        Some(data) => command.arg("--data").arg(node_dir(data, number)),
        None => command.arg("--in-memory"),
    };
    if std::env::var_os("ORRERY_LOG").is_none_or(|filter| filter.is_empty()) {
        command.env("ORRERY_LOG", "error");
    }
    // A separate process group, so that Ctrl-C reaches only this process, which then stops the nodes.
    std::os::unix::process::CommandExt::process_group(&mut command, 0);
    let mut child = command.spawn().context("cannot start a node")?;
    let output = child.stdout.take().context("stdout is piped")?;
    let events = events.clone();
    thread::spawn(move || {
        for line in BufReader::new(output).lines() {
            if let Some(id) = line.ok().as_deref().and_then(parse_ready_line) {
                let _ = events.send(Event::Ready(number, id.to_string()));
            }
        }
        let _ = events.send(Event::Exited(number));
    });
    Ok(child)
}

/// Extracts the member id from a node's `ready` line.
fn parse_ready_line(line: &str) -> Option<&str> {
    line.strip_prefix("ready ")?.split_once("node=").map(|(_, id)| id)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn node_dir_is_one_shell_word_and_not_an_option() {
        let word = |data: &str| shell_word(&node_dir(Path::new(data), 4));
        assert_eq!(word("/tmp/dev"), "/tmp/dev/n4");
        assert_eq!(word("-dev"), "./-dev/n4");
        assert_eq!(word("Ann's data"), r"'Ann'\''s data/n4'");
    }
}
