//! Nodes with an HTTP port and a data directory.

use std::net::SocketAddr;

use tempfile::TempDir;
use tests::{
    cluster::{connect, consecutive_ports, local},
    process::{Process, eventually},
};

/// Number of attempts to start a cluster. Another program may take a free port before a node binds it.
const ATTEMPTS: usize = 5;

pub(crate) struct Node {
    pub(crate) process: Process,
    pub(crate) client: SocketAddr,
    pub(crate) http: SocketAddr,
    peer: SocketAddr,
    _data: TempDir,
}

impl Node {
    /// Starts a node on a client port, with the next port for HTTP.
    fn start(port: u16, extra_args: &[&str]) -> Self {
        let client = local(port);
        let http = local(port + 1);
        let peer = local(port + 10_000);
        let data = tempfile::tempdir().expect("a temporary directory");
        let args = format!("serve --client {client} --peer {peer} --http {http} --evict-after 0");
        let path = ["--data", data.path().to_str().expect("a UTF-8 path")];
        let args = args.split(' ').chain(path).chain(extra_args.iter().copied());
        let process =
            Process::start(&client.to_string(), &args.map(String::from).collect::<Vec<_>>());
        Self { process, client, http, peer, _data: data }
    }

    /// Starts a node that joins through this one.
    pub(crate) fn joiner(&self) -> Self {
        Self::start(consecutive_ports(2), &["--join", &self.peer.to_string()])
    }

    /// Sends a command until it succeeds. On a busy machine it may time out first.
    pub(crate) fn run(&self, command: &str) {
        let mut request = redis::Cmd::new();
        request.arg(command.split(' ').collect::<Vec<_>>());
        eventually(command, || request.exec(&mut connect(self.client)).ok());
    }
}

/// Starts a cluster, and waits until all its nodes serve.
pub(crate) fn cluster<const SIZE: usize>(extra_args: &[&str]) -> [Node; SIZE] {
    let attempt = |_| {
        let ports = [(); SIZE].map(|()| consecutive_ports(2));
        let peers = ports.map(|port| local(port + 10_000).to_string()).join(",");
        let args = [&["--initial-cluster", &peers], extra_args].concat();
        let mut nodes = ports.map(|port| Node::start(port, &args));
        let exited = eventually("all nodes are ready", || {
            let exited = nodes.iter_mut().position(|node| node.process.has_ended());
            let all = nodes.iter_mut().all(|node| node.process.printed("ready ").is_some());
            (exited.is_some() || all).then_some(exited)
        });
        let Some(exited) = exited else { return Some(nodes) };
        assert!(
            nodes[exited].process.log().contains("cannot listen"),
            "a node exited during startup"
        );
        None
    };
    (0..ATTEMPTS).find_map(attempt).expect("every attempt lost a port to another program")
}
