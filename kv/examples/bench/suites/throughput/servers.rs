//! The servers under comparison.

use std::{
    process::{Command, Stdio},
    time::Duration,
};

use super::{
    Protocol,
    load::{self, Load},
    report::Figures,
};
use crate::support::{Process, Result, binary, free_ports, p99_ms, wait_until};

/// An installed server.
pub struct Server {
    pub name: &'static str,
    /// The first line of its `--version` output.
    pub version: String,
    protocol: Protocol,
    program: String,
}

/// Third-party servers, and how to install them.
const OTHERS: [(&str, Protocol, &str); 4] = [
    ("redis-server", Protocol::Redis, "apt install redis-server"),
    ("valkey-server", Protocol::Redis, "conda install -c conda-forge valkey-server"),
    ("memcached", Protocol::Memcached, "apt install memcached"),
    ("mini-redis-server", Protocol::Redis, "cargo install mini-redis"),
];

/// Returns the installed servers, and a message for each missing one.
pub fn all() -> Result<(Vec<Server>, Vec<String>)> {
    let orrery = binary()?.display().to_string();
    let this_program = std::env::current_exe()?.display().to_string();
    let version = version(&orrery).ok_or("failed to run orrery --version")?;
    let limit = "a server that parses and answers, and does nothing else".to_string();
    let mut servers = vec![
        Server { name: "orrery", version, protocol: Protocol::Redis, program: orrery },
        Server { name: "limit", version: limit, protocol: Protocol::Redis, program: this_program },
    ];

    let mut missing = Vec::new();
    for (name, protocol, install) in OTHERS {
        match self::version(name) {
            Some(version) => {
                servers.push(Server { name, version, protocol, program: name.into() });
            }
            None => missing.push(format!("{name} is not installed: {install}")),
        }
    }
    Ok((servers, missing))
}

/// Returns Orrery's entry.
pub fn orrery(servers: &[Server]) -> Result<&Server> {
    Ok(servers
        .iter()
        .find(|server| server.name == "orrery")
        .ok_or("orrery is not in the server list")?)
}

fn version(program: &str) -> Option<String> {
    let output = Command::new(program).arg("--version").stdin(Stdio::null()).output().ok()?;
    let output = String::from_utf8_lossy(&output.stdout).into_owned();
    Some(output.lines().next().unwrap_or("its version is not known").trim().to_string())
}

/// A server's processes, which are killed on drop.
pub struct Running {
    pub name: &'static str,
    protocol: Protocol,
    processes: Vec<Process>,
    ports: Vec<u16>,
    /// The key count and value size of the last preload.
    filled: (u32, usize),
}

impl Running {
    /// Starts `members` processes, with `owners` replicas of each key.
    pub fn start(server: &Server, members: usize, owners: usize) -> Result<Self> {
        let mut ports = Vec::new();
        let mut peers = Vec::new();
        for _ in 0..members {
            let [client, peer] = free_ports()?;
            ports.push(client);
            peers.push(format!("127.0.0.1:{peer}"));
        }

        let mut processes = Vec::new();
        for (port, peer) in ports.iter().zip(&peers) {
            let mut command = Command::new(&server.program);
            match server.name {
                "orrery" => {
                    command.args(["serve", "--in-memory", "--max-value", "10000", "--client"]);
                    command.args([&format!("127.0.0.1:{port}"), "--peer", peer]);
                    if members > 1 {
                        command.args(["--initial-cluster", &peers.join(",")]);
                        command.args(["--replication", &owners.to_string()]);
                    }
                }
                "limit" => {
                    command.args(["throughput", "--limit", &port.to_string()]);
                }
                "memcached" => {
                    // memcached refuses to run as root without `-u root`.
                    command.args(["-l", "127.0.0.1", "-m", "4096", "-c", "4096", "-u", "root"]);
                    command.args(["-p", &port.to_string()]);
                }
                "mini-redis-server" => {
                    command.args(["--port", &port.to_string()]);
                }
                _ => {
                    command.args(["--save", "", "--appendonly", "no", "--port", &port.to_string()]);
                }
            }

            processes.push(match server.name {
                "orrery" => Process::start_logging_errors(&mut command)?,
                name => Process::start(name, &mut command)?,
            });
        }

        let name = server.name;
        let protocol = server.protocol;
        let running = Self { name, protocol, processes, ports, filled: (0, 0) };
        running.wait()?;
        Ok(running)
    }

    /// Waits until every process accepts a write.
    fn wait(&self) -> Result<()> {
        let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build()?;
        let one = Load { is_get: false, pipeline: 1, connections: 1, value: 1, keys: 1 };
        for port in &self.ports {
            wait_until(&format!("{} serves", self.name), || {
                runtime.block_on(load::fill(self.protocol, *port, one)).is_ok()
            })?;
        }
        Ok(())
    }

    /// Preloads the keys that a workload reads, unless they already have values of the right size.
    pub async fn fill(&mut self, load: Load) -> Result<()> {
        if self.filled != (load.keys, load.value) {
            let filled = load::fill(self.protocol, self.ports[0], load).await;
            filled.map_err(|error| format!("{}: {error}", self.name))?;
            self.filled = (load.keys, load.value);
        }
        Ok(())
    }

    pub async fn measure(&mut self, load: Load, time: Duration) -> Result<Figures> {
        // Writes of another size spoil the preload.
        let (_, filled_size) = self.filled;
        if !load.is_get && load.value != filled_size {
            self.filled = (0, 0);
        }

        let streams = load::connect_all(&self.ports, load).await?;
        let before = self.cpu_us()?;
        let begin = std::time::Instant::now();
        let done = load::run(self.protocol, streams, load, time).await;
        let (count, mut latencies) = done.map_err(|error| format!("{}: {error}", self.name))?;

        let seconds = begin.elapsed().as_secs_f64();
        let cpu_us = (self.cpu_us()? - before) / count as f64;
        Ok(Figures { rate: count as f64 / seconds, cpu_us, p99_ms: p99_ms(&mut latencies) })
    }

    fn cpu_us(&self) -> Result<f64> {
        self.processes.iter().map(Process::cpu_us).sum()
    }
}
