//! Servers of one or more processes: Orrery nodes, etcd members, and Redis or Valkey with replicas.

use std::{fs, path::Path, process::Command};

use super::{Client, Process, Result, free_ports, wait_until, wait_until_serving};

/// The processes of a server, which are killed on drop.
pub struct Server {
    processes: Vec<Process>,
    /// The client port of each process.
    pub ports: Vec<u16>,
}

fn local(port: u16) -> String {
    format!("127.0.0.1:{port}")
}

fn allocate_ports(count: usize) -> Result<Vec<u16>> {
    (0..count).map(|_| free_ports().map(|[port]| port)).collect()
}

impl Server {
    /// Starts one process, and waits until it serves reads.
    pub fn start(name: &str, mut command: Command, port: u16) -> Result<Self> {
        Self { processes: vec![Process::start(name, &mut command)?], ports: vec![port] }
            .serving(name)
    }

    /// Starts Orrery nodes with up to three replicas of each key. With `data`, they fsync before each acknowledgement.
    pub fn orrery(
        program: &Path,
        nodes: usize,
        data: Option<&Path>,
        flags: &[&str],
    ) -> Result<Self> {
        let ports = allocate_ports(nodes)?;
        let peers = allocate_ports(nodes)?;
        let peers: Vec<String> = peers.into_iter().map(local).collect();

        let mut processes = Vec::new();
        for (port, peer) in ports.iter().zip(&peers) {
            let mut command = Command::new(program);
            command.args(["serve", "--client", &local(*port), "--peer", peer]).args(flags);
            if nodes > 1 {
                command.args(["--initial-cluster", &peers.join(","), "--replication", "3"]);
            }
            match data.map(|data| data.join(port.to_string())) {
                Some(directory) => {
                    command.args(["--durability", "always", "--data"]).arg(directory)
                }
                None => command.arg("--in-memory"),
            };
            processes.push(Process::start("orrery", &mut command)?);
        }

        let server = Self { processes, ports }.serving("orrery")?;
        let reaches_all = |port: u16| {
            let mut client = Client::connect(port)?;
            client.call(&["CONSISTENCY", "READ", "ALL"])?;
            client.call(&["GET", "a"])
        };
        wait_until("all replicas answer", || {
            server.ports.iter().all(|it| reaches_all(*it).is_ok())
        })?;
        Ok(server)
    }

    /// Starts three etcd members. They accept writes once they have elected a leader.
    pub fn etcd(data: &Path) -> Result<Self> {
        let ports = free_ports::<3>()?;
        let peers = free_ports::<3>()?;
        let url = |port: u16| format!("http://{}", local(port));
        let all = peers.map(|port| format!("m{port}={}", url(port))).join(",");

        let mut processes = Vec::new();
        for (client, peer) in ports.into_iter().zip(peers) {
            let mut command = Command::new("etcd");
            command.args(["--name", &format!("m{peer}"), "--initial-cluster", &all]);
            command.args(["--listen-client-urls", &url(client), "--advertise-client-urls"]);
            command.args([&url(client), "--listen-peer-urls", &url(peer)]);
            command.args(["--initial-advertise-peer-urls", &url(peer), "--data-dir"]);
            processes.push(Process::start("etcd", command.arg(data.join(format!("m{peer}"))))?);
        }
        Ok(Self { processes, ports: ports.into() })
    }

    /// Starts a Redis or Valkey primary and its replicas, and waits until they have acknowledged a write.
    ///
    /// A replica needs `directory` for its first snapshot, even without persistence.
    pub fn redis(program: &str, replicas: usize, directory: &Path, flags: &[&str]) -> Result<Self> {
        let ports = allocate_ports(1 + replicas)?;
        let mut processes = Vec::new();
        for port in ports.iter().map(u16::to_string) {
            let mut command = Command::new(program);
            let directory = directory.join(&port);
            fs::create_dir(&directory)?;
            command.args(["--bind", "127.0.0.1", "--port", &port, "--save", ""]).args(flags);

            // A replica that falls behind must not be disconnected.
            command.args(["--client-output-buffer-limit", "replica", "0", "0", "0"]);
            command.args(["--repl-diskless-sync-delay", "0", "--dir"]).arg(directory);
            if !processes.is_empty() {
                command.args(["--replicaof", "127.0.0.1", &ports[0].to_string()]);
            }
            processes.push(Process::start(program, &mut command)?);
        }

        let server = Self { processes, ports }.serving(program)?;
        let mut client = Client::connect(server.port())?;
        let replicas = replicas.to_string();
        client.call(&["SET", "replicated", "1"])?;
        wait_until("the replicas acknowledge a write", || {
            client.call(&["WAIT", &replicas, "100"]).is_ok_and(|count| count == replicas)
        })?;
        Ok(server)
    }

    fn serving(self, name: &str) -> Result<Self> {
        for port in &self.ports {
            wait_until_serving(name, *port)?;
        }
        Ok(self)
    }

    /// Returns the client port of the first process.
    pub fn port(&self) -> u16 {
        self.ports[0]
    }

    /// Returns the CPU time that all processes have used so far, in microseconds.
    pub fn cpu_us(&self) -> Result<f64> {
        self.processes.iter().map(Process::cpu_us).sum()
    }

    /// Returns the resident set size of all processes, in bytes.
    pub fn memory(&self) -> Result<u64> {
        self.processes.iter().map(Process::memory).sum()
    }
}
