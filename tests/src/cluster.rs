//! Clusters of real `orrery` processes, and client helpers for them.

use std::{
    io::{BufRead as _, BufReader, ErrorKind, Read as _, Write as _},
    net::{SocketAddr, TcpStream},
    ops::Range,
    path::{Path, PathBuf},
    time::Duration,
};

use redis::Connection;
use tempfile::TempDir;

pub use crate::ports::consecutive_ports;
use crate::{
    process::{Process, TEST_TIMEOUT, binary, eventually},
    relay::Relay,
    session::Session,
};

/// Arguments for nodes whose test is not about timeouts, so that a busy machine causes none.
pub const PATIENT: [&str; 4] = ["--request-timeout", "10s", "--max-clock-drift", "10s"];

/// Number of attempts to start a cluster. Another program may take a free port before a node binds it.
const ATTEMPTS: usize = 5;

/// A cluster of processes. Nodes n1, n2, … have consecutive client ports; each peer port is 10,000 higher.
pub struct Cluster {
    /// The nodes: n1, n2, …
    pub nodes: Vec<Process>,
    size: u16,
    first_port: u16,
    /// The build that new processes run.
    program: PathBuf,
    extra_args: Vec<String>,
    /// The parent of the nodes' data directories, or `None` if the nodes run in memory.
    data: Option<TempDir>,
    /// The relay in front of each initial node's peer port. Empty if peers connect directly.
    relays: Vec<Relay>,
}

/// Number of ports reserved for joining nodes.
const SPARE_PORTS: u16 = 8;

impl Cluster {
    /// Starts `size` in-memory nodes with extra arguments, and waits until all are ready.
    pub fn start(size: u16, extra_args: &[&str]) -> Self {
        let started = (0..ATTEMPTS).find_map(|_| Self::try_start(binary(), size, extra_args, None));
        started.expect("every attempt lost a port to another program")
    }

    /// Like [`Cluster::start`], but gives each node its own data directory.
    pub fn start_with_data(size: u16, extra_args: &[&str]) -> Self {
        Self::start_with_data_in(size, extra_args, || {
            tempfile::tempdir().expect("a temporary directory")
        })
    }

    /// Like [`Cluster::start_with_data`], under the directory that `data` returns. The nodes use its subdirectories
    /// `n1`, `n2`, …, which may already exist. Calls `data` once per attempt.
    pub fn start_with_data_in(
        size: u16,
        extra_args: &[&str],
        mut data: impl FnMut() -> TempDir,
    ) -> Self {
        let started =
            (0..ATTEMPTS).find_map(|_| Self::try_start(binary(), size, extra_args, Some(data())));
        started.expect("every attempt lost a port to another program")
    }

    /// Like [`Cluster::start_with_data`], with another build of `orrery`.
    pub fn start_program(program: &Path, size: u16, extra_args: &[&str]) -> Self {
        let data = || Some(tempfile::tempdir().expect("a temporary directory"));
        let started =
            (0..ATTEMPTS).find_map(|_| Self::try_start(program, size, extra_args, data()));
        started.expect("every attempt lost a port to another program")
    }

    /// Starts nodes that reach each other through relays, for [`Cluster::cut_links_to`]. Each has a data directory, unless
    /// the arguments include `--in-memory`.
    pub fn start_with_relays(size: u16, extra_args: &[&str]) -> Self {
        let started = (0..ATTEMPTS).find_map(|_| {
            let has_data = !extra_args.contains(&"--in-memory");
            let data = has_data.then(|| tempfile::tempdir().expect("a temporary directory"));
            let mut cluster = Self::new(binary(), size, extra_args, data);
            cluster.relays =
                (0..size).map(|node| Relay::start(cluster.peer_address(node))).collect();
            cluster.start_nodes()
        });
        started.expect("every attempt lost a port to another program")
    }

    /// Closes the connections that peers have opened to a node behind a relay, and returns their number. The peers may
    /// reconnect at once.
    pub fn cut_links_to(&self, node: u16) -> usize {
        self.relays[usize::from(node)].cut()
    }

    /// Sets the build that its processes run from their next start.
    pub fn use_program(&mut self, program: &Path) {
        self.program = program.to_path_buf();
    }

    /// Returns a node's data directory.
    pub fn data(&self, node: u16) -> PathBuf {
        let data = self.data.as_ref().expect("the cluster has data directories");
        data.path().join(format!("n{}", node + 1))
    }

    /// Returns `None` if another program took one of the ports.
    fn try_start(
        program: &Path,
        size: u16,
        extra_args: &[&str],
        data: Option<TempDir>,
    ) -> Option<Self> {
        Self::new(program, size, extra_args, data).start_nodes()
    }

    fn new(program: &Path, size: u16, extra_args: &[&str], data: Option<TempDir>) -> Self {
        let extra_args = extra_args.iter().map(ToString::to_string).collect();
        let first_port = consecutive_ports(size + SPARE_PORTS);
        let program = program.to_path_buf();
        Self { nodes: Vec::new(), size, first_port, program, extra_args, data, relays: Vec::new() }
    }

    fn start_nodes(mut self) -> Option<Self> {
        self.nodes = (0..self.size).map(|node| self.process(node)).collect();
        let all_ready = eventually("all nodes are ready", || {
            let exited = self.nodes.iter_mut().any(Process::has_ended);
            let all = self.nodes.iter_mut().all(|node| node.printed("ready ").is_some());
            (exited || all).then_some(all && !exited)
        });
        if !all_ready {
            let lost_port = self.nodes.iter().any(|node| node.log().contains("cannot listen"));
            assert!(lost_port, "a node exited during startup");
        }
        all_ready.then_some(self)
    }

    /// Replaces the extra arguments of processes that start from now on.
    pub fn start_with(&mut self, extra_args: &[&str]) {
        self.extra_args = extra_args.iter().map(ToString::to_string).collect();
    }

    /// Starts a new process with the addresses and data directory of `node`.
    pub fn process(&self, node: u16) -> Process {
        self.process_of(0..self.size, node)
    }

    /// Like [`Cluster::process`], with `members` as the initial cluster.
    pub fn process_of(&self, members: Range<u16>, node: u16) -> Process {
        let relay = |node: u16| self.relays.get(usize::from(node)).map(Relay::address);
        let advertised = |node| relay(node).unwrap_or(self.peer_address(node)).to_string();
        let peers: Vec<String> = members.map(advertised).collect();
        let mut args = vec!["serve".into(), "--client".into(), self.address(node).to_string()];
        args.extend(["--peer".into(), self.peer_address(node).to_string()]);
        args.extend(relay(node).map(|address| format!("--advertise-peer={address}")));
        args.extend(["--initial-cluster".into(), peers.join(",")]);
        args.extend(self.extra_args.iter().cloned());
        if self.data.is_some() {
            args.extend(["--data".into(), self.data(node).display().to_string()]);
        }
        Process::start_program(&format!("n{}", node + 1), &self.program, &args)
    }

    /// Starts a process that joins via the member `through`. It uses the ports of node index `number`, which lies
    /// beyond the initial nodes.
    pub fn joiner(&self, number: u16, through: u16) -> Process {
        Process::start_program(
            &format!("joiner {number}"),
            &self.program,
            &self.joiner_args(number, through),
        )
    }

    /// Returns the arguments of a process that joins via the member `through`.
    pub fn joiner_args(&self, number: u16, through: u16) -> Vec<String> {
        let mut args = vec!["serve".into(), "--client".into(), self.address(number).to_string()];
        args.extend(["--peer".into(), self.peer_address(number).to_string()]);
        args.extend(["--join".into(), self.peer_address(through).to_string()]);
        args
    }

    /// Returns the number of initial nodes.
    pub fn size(&self) -> u16 {
        self.size
    }

    /// Returns a node's client address.
    pub fn address(&self, node: u16) -> SocketAddr {
        local(self.first_port + node)
    }

    /// Returns a node's peer address.
    pub fn peer_address(&self, node: u16) -> SocketAddr {
        local(self.first_port + 10_000 + node)
    }

    /// Opens a Redis client connection to a node.
    pub fn connect(&self, node: u16) -> Connection {
        connect(self.address(node))
    }

    /// Opens a text session with a node.
    pub fn session(&self, node: u16) -> Session {
        Session::open(self.address(node)).expect("the node is listening")
    }

    /// Opens a raw TCP connection to a node.
    pub fn stream(&self, node: u16) -> TcpStream {
        stream(self.address(node))
    }
}

/// Returns the loopback address with this port.
pub fn local(port: u16) -> SocketAddr {
    SocketAddr::from(([127, 0, 0, 1], port))
}

/// Opens a Redis client connection.
pub fn connect(address: SocketAddr) -> Connection {
    let client = redis::Client::open(format!("redis://{address}")).expect("an address");
    // A node closes its connections after a pause, which can happen on a busy machine.
    let connection =
        eventually("a connection", || match client.get_connection_with_timeout(TEST_TIMEOUT) {
            Ok(connection) => Some(connection),
            Err(error) if error.is_connection_dropped() => None,
            Err(error) => panic!("failed to connect: {error}"),
        });
    connection.set_read_timeout(Some(TEST_TIMEOUT)).expect("a timeout");
    connection.set_write_timeout(Some(TEST_TIMEOUT)).expect("a timeout");
    connection
}

/// Opens a raw TCP connection.
pub fn stream(address: SocketAddr) -> TcpStream {
    let stream = TcpStream::connect_timeout(&address, TEST_TIMEOUT).expect("the node is listening");
    stream.set_read_timeout(Some(TEST_TIMEOUT)).expect("a timeout");
    stream.set_write_timeout(Some(TEST_TIMEOUT)).expect("a timeout");
    stream
}

/// Sends inline commands, one per line, and returns one reply for each.
pub fn ask(mut stream: &TcpStream, commands: &str) -> Vec<String> {
    stream.write_all(commands.as_bytes()).expect("the node accepts commands");
    let mut reader = BufReader::new(stream);
    let read_reply = || {
        let mut line = String::new();
        reader.read_line(&mut line).expect("the node replies");
        assert!(!line.is_empty(), "the node closed the connection");
        if let Some(Ok(size)) = line.trim_end().strip_prefix('$').map(str::parse::<usize>) {
            let mut bytes = vec![0; size + 2];
            reader.read_exact(&mut bytes).expect("the node replies");
            line = String::from_utf8(bytes).expect("text");
        }
        line.trim_end().to_string()
    };
    std::iter::repeat_with(read_reply).take(commands.lines().count()).collect()
}

/// Reads until the node closes the connection. Panics if the connection stays open.
pub fn read_all(mut stream: &TcpStream) -> Vec<u8> {
    let mut bytes = Vec::new();
    let mut chunk = [0; 64 * 1024];
    loop {
        match stream.read(&mut chunk) {
            Ok(0) => return bytes,
            Ok(size) => bytes.extend_from_slice(&chunk[..size]),
            // Closing a socket with unread input resets the connection.
            Err(error) if error.kind() == ErrorKind::ConnectionReset => return bytes,
            Err(error) => panic!("the node did not close the connection: {error}"),
        }
    }
}

/// Writes without reading replies until the node stops accepting input. Returns the number of bytes written.
pub fn write_until_stuck(mut stream: &TcpStream, bytes: &[u8]) -> usize {
    const STALL_TIMEOUT: Duration = Duration::from_millis(500);
    stream.set_write_timeout(Some(STALL_TIMEOUT)).expect("a timeout");
    let mut written = 0;
    while written < bytes.len() {
        match stream.write(&bytes[written..]) {
            Ok(size) => written += size,
            Err(error) if matches!(error.kind(), ErrorKind::WouldBlock | ErrorKind::TimedOut) => {
                break;
            }
            Err(error) => panic!("the node closed the connection: {error}"),
        }
    }
    written
}
