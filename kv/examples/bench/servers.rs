//! The servers that are compared.

use std::{
    process::{Command, Stdio},
    time::Duration,
};

use crate::{
    Protocol,
    common::{Process, Result, binary, cpu_us, free_ports, until},
    load::{self, Load},
    report::Figures,
};

/// One that is installed.
pub struct Server {
    pub name: &'static str,
    /// What it says of itself.
    pub version: String,
    protocol: Protocol,
    program: String,
}

/// Those that people may have, and where they get them.
const OTHERS: [(&str, Protocol, &str); 4] = [
    ("redis-server", Protocol::Redis, "apt install redis-server"),
    ("valkey-server", Protocol::Redis, "conda install -c conda-forge valkey-server"),
    ("memcached", Protocol::Memcached, "apt install memcached"),
    ("mini-redis-server", Protocol::Redis, "cargo install mini-redis"),
];

/// All that are here, and of the others why they are left out.
pub fn all() -> Result<(Vec<Server>, Vec<String>)> {
    let ours = binary()?.display().to_string();
    let own = std::env::current_exe()?.display().to_string();
    let version = version(&ours).ok_or("orrery --version says nothing")?;
    let limit = "a server that parses and answers, and does nothing else".to_string();
    let mut servers = vec![
        Server { name: "orrery", version, protocol: Protocol::Redis, program: ours },
        Server { name: "limit", version: limit, protocol: Protocol::Redis, program: own },
    ];
    let mut missing = Vec::new();
    for (name, protocol, how) in OTHERS {
        match self::version(name) {
            Some(version) => {
                servers.push(Server { name, version, protocol, program: name.into() });
            }
            None => missing.push(format!("{name} is not installed: {how}")),
        }
    }
    Ok((servers, missing))
}

/// The one that this is about.
pub fn ours(servers: &[Server]) -> Result<&Server> {
    Ok(servers.iter().find(|server| server.name == "orrery").ok_or("orrery is among them")?)
}

fn version(program: &str) -> Option<String> {
    let said = Command::new(program).arg("--version").stdin(Stdio::null()).output().ok()?;
    let said = String::from_utf8_lossy(&said.stdout).into_owned();
    Some(said.lines().next().unwrap_or("its version is not known").trim().to_string())
}

/// Its processes, which end with the measurement.
pub struct Running {
    pub name: &'static str,
    protocol: Protocol,
    processes: Vec<Process>,
    ports: Vec<u16>,
    /// What was written last: how many keys, and how long their values are.
    filled: (u32, usize),
}

impl Running {
    /// Starts it, as a cluster of so many members, with so many owners of each key.
    pub fn start(server: &Server, members: usize, owners: usize) -> Result<Self> {
        let (mut ports, mut peers) = (Vec::new(), Vec::new());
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
                    command.args(["--limit", &port.to_string()]);
                }
                "memcached" => {
                    // It does not run as root unless it is told to.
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
            let quiet = command.stdin(Stdio::null()).stdout(Stdio::null()).stderr(Stdio::null());
            let child = quiet.spawn().map_err(|why| format!("{}: {why}", server.name))?;
            processes.push(Process(child));
        }
        let (name, protocol) = (server.name, server.protocol);
        let running = Self { name, protocol, processes, ports, filled: (0, 0) };
        running.wait()?;
        Ok(running)
    }

    /// Until all of them take a write.
    fn wait(&self) -> Result<()> {
        let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build()?;
        let one = Load { is_get: false, pipeline: 1, connections: 1, value: 1, keys: 1 };
        for port in &self.ports {
            until(&format!("{} serves", self.name), || {
                runtime.block_on(load::fill(self.protocol, *port, one)).is_ok()
            })?;
        }
        Ok(())
    }

    /// Writes the keys that a load reads, if they are not there as they should be.
    pub async fn fill(&mut self, load: Load) -> Result<()> {
        if self.filled != (load.keys, load.value) {
            let filled = load::fill(self.protocol, self.ports[0], load).await;
            filled.map_err(|why| format!("{}: {why}", self.name))?;
            self.filled = (load.keys, load.value);
        }
        Ok(())
    }

    pub async fn measure(&mut self, load: Load, time: Duration) -> Result<Figures> {
        if !load.is_get && load.value != self.filled.1 {
            self.filled = (0, 0);
        }
        let streams = load::connect_all(&self.ports, load).await?;
        let (before, begin) = (self.cpu_us()?, std::time::Instant::now());
        let done = load::run(self.protocol, streams, load, time).await;
        let (count, mut took) = done.map_err(|why| format!("{}: {why}", self.name))?;
        let seconds = begin.elapsed().as_secs_f64();
        let cpu_us = (self.cpu_us()? - before) / count as f64;
        took.sort_unstable();
        let p99 = took.get(took.len() * 99 / 100).copied().unwrap_or_default();
        Ok(Figures { rate: count as f64 / seconds, cpu_us, p99_ms: p99.as_secs_f64() * 1e3 })
    }

    fn cpu_us(&self) -> Result<f64> {
        self.processes.iter().map(cpu_us).sum()
    }
}
