//! `orrery dev`: a cluster on this machine.

use std::{
    collections::{BTreeMap, BTreeSet},
    fs,
    io::{BufRead as _, BufReader},
    net::TcpListener,
    path::{Path, PathBuf},
    process::{Child, Command, Stdio},
    sync::{
        Arc,
        mpsc::{self, Sender},
    },
    thread,
    time::{Duration, Instant},
};

use anyhow::{Context as _, Result, bail};
use clap::Args;
use tempfile::TempDir;

use super::{check::last_member, serve::LimitArgs};
use crate::{
    cli::{client::tell, signals::on_signal},
    core::ring::{Member, MemberState, Ring},
    log::{Escaped, Lines},
    server::USUAL_REPLICATION,
};

/// So many nodes run where nobody says how many.
const USUAL_NODES: u16 = 3;
/// There are no more.
const MOST_NODES: u16 = 200;
/// The ports for peers are so far above those for clients.
const PEERS_ABOVE: u16 = 10_000;

#[derive(Args)]
pub struct DevArgs {
    /// Nodes. By default 3, or as many as --data has.
    #[arg(long, value_parser = clap::value_parser!(u16).range(1..=100))]
    nodes: Option<u16>,
    /// How many nodes hold each key: all, while there are fewer. By default 3.
    #[arg(long, value_parser = clap::value_parser!(u16).range(1..=100))]
    replication: Option<u16>,
    /// The client port of the first node; the others follow. Peer ports are 10000 higher.
    #[arg(long, default_value_t = 7_001, value_parser = clap::value_parser!(u16).range(1..=55_000))]
    port: u16,
    /// Where the nodes keep their data, each in a folder of its own: they continue from it next time. By default, in a
    /// temporary folder, deleted at the end.
    #[arg(long, value_name = "DIR")]
    data: Option<PathBuf>,
    /// Keep nothing on disk.
    #[arg(long, conflicts_with = "data")]
    in_memory: bool,
    #[command(flatten)]
    limits: LimitArgs,
}

/// How long the last lines may take.
const LAST_WORDS: Duration = Duration::from_secs(1);
/// How long the nodes may take to end.
const FAREWELL: Duration = Duration::from_secs(10);
/// How long the nodes may take until all serve.
const PATIENCE: Duration = Duration::from_secs(30);

enum News {
    /// The node with this number has this id.
    Ready(u16, String),
    /// The node with this number.
    Ended(u16),
    Stop,
}

/// The nodes that a folder has of earlier times.
#[derive(Default)]
struct Before {
    /// The newest ring that one of them knows.
    ring: Option<Arc<Ring>>,
    /// Those of them that are its members, by their numbers.
    numbers: Vec<u16>,
    /// Those that have a folder.
    kept: BTreeSet<u16>,
}

impl Before {
    /// Looks for them. The ports of the first one begin at `port`.
    fn in_folder(data: &Path, port: u16) -> Result<Self> {
        let mut found = Self::default();
        let Ok(entries) = fs::read_dir(data) else { return Ok(found) };
        for entry in entries {
            let name = entry?.file_name();
            let number = name.to_str().and_then(|name| name.strip_prefix('n')?.parse().ok());
            let Some((number, last)) = number.zip(last_member(&data.join(name)).ok()) else {
                continue;
            };
            found.kept.insert(number);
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
                    "{} has nodes of different clusters: give each cluster a folder",
                    data.display()
                );
            }
            let ring = found.ring.iter().chain([ring]).max_by_key(|ring| ring.epoch());
            found.ring = ring.cloned();
        }
        let members = || found.ring.iter().flat_map(|ring| ring.members().values());
        let number = |member: &Member| number_at(&member.address, port);
        // Another one may be at the address of one that was evicted.
        let there = members().filter(|member| member.state != MemberState::Evicted);
        let numbers: BTreeSet<u16> = there.filter_map(number).collect();
        let deciding: Vec<u16> =
            members().filter(|member| member.state.is_old()).filter_map(number).collect();
        let kept = deciding.iter().filter(|number| found.kept.contains(number)).count();
        if !deciding.is_empty() && 2 * kept <= deciding.len() {
            bail!(
                "{} has the folders of {kept} of {} nodes: that is no majority, and nobody could take the others in; put the \
                 missing ones back, or choose another folder",
                data.display(),
                deciding.len()
            );
        }
        found.numbers = numbers.into_iter().collect();
        Ok(found)
    }

    /// Which nodes are to run: those of before, or as many new ones as are wanted.
    fn to_start(&self, wanted: Option<u16>) -> Result<Vec<u16>> {
        match (wanted, self.numbers.len()) {
            (wanted, 0) => Ok((1..=wanted.unwrap_or(USUAL_NODES)).collect()),
            (Some(wanted), count) if usize::from(wanted) != count => bail!(
                "--data has a cluster of {count}, and --nodes is {wanted}: start it without --nodes; to add nodes, see \
                 the last line that it prints"
            ),
            _ => Ok(self.numbers.clone()),
        }
    }
}

/// The number of the node that listens for peers here, where the ports of the first one begin at `port`.
fn number_at(address: &str, port: u16) -> Option<u16> {
    let at: u16 = address.strip_prefix("127.0.0.1:")?.parse().ok()?;
    let above = at.checked_sub(port + PEERS_ABOVE)?;
    (above < MOST_NODES).then_some(above + 1)
}

/// Nodes that run. They end with this process, however it ends: their standard input closes.
struct Nodes(Vec<Child>);

impl Drop for Nodes {
    fn drop(&mut self) {
        for child in &mut self.0 {
            drop(child.stdin.take());
        }
        let until = Instant::now() + FAREWELL;
        for child in &mut self.0 {
            // One that reads a long journal, or whose disk hangs, does not hear that it is to end. Its journal is whole.
            while let Ok(None) = child.try_wait() {
                if Instant::now() >= until {
                    let _ = child.kill();
                }
                thread::sleep(Duration::from_millis(10));
            }
        }
    }
}

/// Starts the nodes, and waits for the end.
pub fn run(args: &DevArgs) -> Result<bool> {
    let before = match &args.data {
        Some(data) => Before::in_folder(data, args.port)?,
        None => Before::default(),
    };
    let numbers = before.to_start(args.nodes)?;
    let wanted = args.replication.map_or(USUAL_REPLICATION, usize::from);
    let replication = before.ring.as_ref().map_or(wanted, |ring| ring.replication());
    if args.replication.is_some() && wanted != replication {
        tell(&format_args!("--replication {wanted} is ignored: this cluster keeps {replication}"));
    }
    let clients: Vec<u16> = numbers.iter().map(|number| args.port + number - 1).collect();
    for port in clients.iter().flat_map(|port| [*port, port + PEERS_ABOVE]) {
        TcpListener::bind(("127.0.0.1", port)).with_context(|| {
            format!("port {port} is taken; end what uses it, or choose others with --port")
        })?;
    }
    let temporary = match args.data.is_none() && !args.in_memory {
        true => Some(tempfile::tempdir().context("a temporary folder cannot be made; try --data")?),
        false => None,
    };
    // None: the nodes keep nothing.
    let data = args.data.as_deref().or(temporary.as_ref().map(TempDir::path));
    let (sender, news) = mpsc::channel();
    // Before the first node starts, so that an early Ctrl-C still removes the temporary directory.
    let stop = sender.clone();
    on_signal(move || {
        let _ = stop.send(News::Stop);
    })?;
    let mut nodes = Nodes(Vec::new());
    for number in &numbers {
        nodes.0.push(start(args, (&clients, &before), *number, data, &sender)?);
    }
    drop(sender);

    // Whoever does not read it is not waited for: the nodes run.
    let output = Lines::to_standard_output()?;
    let mut ready = BTreeMap::new();
    while ready.len() < clients.len() {
        match news.recv_timeout(PATIENCE) {
            Ok(News::Ready(number, id)) => drop(ready.insert(number, id)),
            Ok(News::Ended(number)) => bail!("node {number} ended before it was ready"),
            Ok(News::Stop) => return Ok(end(nodes, args, &output)),
            // Each says why, if it ends.
            Err(_) if args.data.is_some() => {
                tell(&format_args!(
                    "the nodes are not ready yet: they may still read what they hold"
                ));
            }
            Err(_) => bail!("the nodes are not ready after {PATIENCE:?}"),
        }
    }
    for (id, port) in ready.values().zip(&clients) {
        output.line(format!("{id}  127.0.0.1:{port}").as_bytes());
    }
    let next = before.kept.iter().chain(&numbers).max().map_or(1, |last| last + 1);
    output.line(what_to_do(args, &clients, replication, next).as_bytes());
    let mut left = clients.len();
    loop {
        match news.recv() {
            Ok(News::Ended(number)) => {
                left -= 1;
                if left == 0 {
                    bail!("node {number} ended, and it was the last one");
                }
                tell(&format_args!("node {number} ended; {left} still run"));
            }
            Ok(News::Ready(..)) => {}
            Ok(News::Stop) | Err(_) => return Ok(end(nodes, args, &output)),
        }
    }
}

/// How many nodes there are, how to talk to them, and how to start one more, with this number.
fn what_to_do(args: &DevArgs, clients: &[u16], replication: usize, next: u16) -> String {
    let keeps = match &args.data {
        Some(data) => format!("--data {}", shell_word(&node_dir(data, next))),
        None => "--in-memory".into(),
    };
    let (count, port) = (clients.len(), clients[0]);
    format!(
        "{count} {}, R = {replication}. Try: redis-cli -p {port}. Ctrl-C ends all.\n\
         One more: orrery serve --join 127.0.0.1:{} --client 127.0.0.1:{} --peer 127.0.0.1:{} {keeps}",
        if count == 1 { "node" } else { "nodes" },
        port + PEERS_ABOVE,
        args.port + next - 1,
        args.port + next - 1 + PEERS_ABOVE,
    )
}

/// The data directory of a node, in a form that cannot be mistaken for an option.
fn node_dir(data: &Path, number: u16) -> PathBuf {
    let dir = data.join(format!("n{number}"));
    if dir.to_string_lossy().starts_with('-') { Path::new(".").join(dir) } else { dir }
}

/// A path as one word of a shell command.
fn shell_word(path: &Path) -> String {
    let text = Escaped(path.display()).to_string();
    match text.chars().all(|letter| letter.is_alphanumeric() || "/._-".contains(letter)) {
        true => text,
        false => format!("'{}'", text.replace('\'', r"'\''")),
    }
}

/// Ends the nodes, and says so.
fn end(nodes: Nodes, args: &DevArgs, output: &Lines) -> bool {
    output.line(b"ending all nodes");
    drop(nodes);
    let kept = match &args.data {
        Some(data) => format!("what they hold is in {}", Escaped(data.display())),
        None => "what they held is gone".into(),
    };
    output.line(format!("all nodes have ended, and {kept}").as_bytes());
    output.flush(LAST_WORDS);
    true
}

fn start(
    args: &DevArgs,
    (clients, before): (&[u16], &Before),
    number: u16,
    data: Option<&Path>,
    news: &Sender<News>,
) -> Result<Child> {
    let peers: Vec<String> =
        clients.iter().map(|port| format!("127.0.0.1:{}", port + PEERS_ABOVE)).collect();
    let client = args.port + number - 1;
    let program = std::env::current_exe().context("this program cannot be found")?;
    let mut command = Command::new(program);
    command
        .args(["serve", "--exit-with-stdin", "--allow-flush"])
        .args(["--client", &format!("127.0.0.1:{client}")])
        .args(["--peer", &format!("127.0.0.1:{}", client + PEERS_ABOVE)])
        .stdin(Stdio::piped())
        .stdout(Stdio::piped());
    // Without its folder a member can only join again.
    if before.ring.is_some() && !before.kept.contains(&number) {
        command.args(["--join", &peers.join(",")]);
    } else {
        let replication = args.replication.map_or(USUAL_REPLICATION, usize::from);
        command
            .args(["--initial-cluster", &peers.join(",")])
            .args(["--replication", &replication.to_string()])
            .args(args.limits.arguments());
    }
    match data {
        Some(data) => command.arg("--data").arg(node_dir(data, number)),
        None => command.arg("--in-memory"),
    };
    if std::env::var_os("ORRERY_LOG").is_none_or(|filter| filter.is_empty()) {
        command.env("ORRERY_LOG", "error");
    }
    // A process group of its own: Ctrl-C reaches us, and we end the nodes.
    std::os::unix::process::CommandExt::process_group(&mut command, 0);
    let mut child = command.spawn().context("a node cannot be started")?;
    let output = child.stdout.take().context("the node has an output")?;
    let news = news.clone();
    thread::spawn(move || {
        for line in BufReader::new(output).lines() {
            if let Some(id) = line.ok().as_deref().and_then(id_of_ready) {
                let _ = news.send(News::Ready(number, id.to_string()));
            }
        }
        let _ = news.send(News::Ended(number));
    });
    Ok(child)
}

/// The id of a node, in the line in which it says that it is ready.
fn id_of_ready(line: &str) -> Option<&str> {
    line.strip_prefix("ready ")?.split_once("node=").map(|(_, id)| id)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn node_directory_is_one_shell_word_and_no_option() {
        let word = |data: &str| shell_word(&node_dir(Path::new(data), 4));
        assert_eq!(word("/tmp/dev"), "/tmp/dev/n4");
        assert_eq!(word("-dev"), "./-dev/n4");
        assert_eq!(word("Ann's data"), r"'Ann'\''s data/n4'");
    }
}
