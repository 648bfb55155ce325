//! Process control: finding programs, starting them, and reading their resource usage.

use std::{
    fs,
    net::{TcpListener, UdpSocket},
    ops::RangeInclusive,
    path::PathBuf,
    process::{Child, Command, Stdio},
    sync::atomic::{AtomicUsize, Ordering},
};

use rustix::process::{Pid, Resource, Signal, getrlimit, kill_process, setrlimit};

use super::{Result, print_line};

/// Returns the path of `orrery`: ORRERY_BIN if set, or else the binary in this program's target directory, which cargo
/// first brings up to date.
pub fn binary() -> Result<PathBuf> {
    if let Some(path) = std::env::var_os("ORRERY_BIN") {
        return Ok(path.into());
    }

    // The path is TARGET/PROFILE/examples/bench.
    let example = std::env::current_exe()?;
    let ancestor =
        |levels| example.ancestors().nth(levels).ok_or("not in a target directory; set ORRERY_BIN");
    let profile = ancestor(2)?;
    let target = ancestor(3)?;

    let status = super::cargo::cargo()
        .current_dir(env!("CARGO_MANIFEST_DIR"))
        .args(["build", "--quiet", "-p", "kv", "--bin", "orrery", "--target-dir"])
        .arg(target)
        .args(profile.ends_with("release").then_some("--release"))
        .status()?;
    if status.success() {
        Ok(profile.join("orrery"))
    } else {
        Err("cargo build -p kv --bin orrery failed".into())
    }
}

fn check_installed(program: &str, install: &str) -> Result<()> {
    match Command::new(program).arg("--version").output() {
        Ok(_) => Ok(()),
        Err(error) => Err(format!("failed to run {program}: {error}; try `{install}`").into()),
    }
}

/// Checks that a third-party program is installed. The error names its Debian package.
pub fn require(program: &str, package: &str) -> Result<()> {
    check_installed(program, &format!("apt install {package}"))
}

/// Returns whether an optional program is installed. If not, prints the command that installs it.
pub fn require_or_skip(program: &str, install: &str) -> Result<bool> {
    match check_installed(program, install) {
        Ok(()) => Ok(true),
        Err(error) => {
            print_line(&format!("SKIPPED, there is nothing to compare with: {error}"))?;
            Ok(false)
        }
    }
}

/// Raises the open-file limit to its maximum, which must be at least `needed`. Servers inherit the limit.
pub fn raise_file_limit(needed: u64) -> Result<()> {
    let mut limit = getrlimit(Resource::Nofile);
    if limit.maximum.is_some_and(|maximum| maximum < needed) {
        return Err(format!("this benchmark needs {needed} open files; raise `ulimit -Hn`").into());
    }
    limit.current = limit.maximum;
    Ok(setrlimit(Resource::Nofile, limit)?)
}

/// Returns loopback ports that are free, and that no earlier call has returned.
///
/// They lie above Linux's ephemeral range. A port from that range could go to any outgoing connection before its server
/// binds it.
pub fn free_ports<const COUNT: usize>() -> Result<[u16; COUNT]> {
    const PORTS: RangeInclusive<u16> = 61_000..=u16::MAX;
    static NEXT: AtomicUsize = AtomicUsize::new(0);

    // Concurrent benchmarks start at different offsets.
    let start = std::process::id() as usize * 257;
    let next = |_| PORTS.clone().nth((start + NEXT.fetch_add(1, Ordering::Relaxed)) % PORTS.len());

    // The UDP port of the same number stays bound until exit, so that no other benchmark takes the port before its server.
    let reserve = |port: &u16| UdpSocket::bind(("127.0.0.1", *port)).map(std::mem::forget).is_ok();
    let is_free = |port: &u16| TcpListener::bind(("127.0.0.1", *port)).is_ok();

    let mut free = PORTS.filter_map(next).filter(reserve).filter(is_free);
    let mut ports = [0; COUNT];
    for port in &mut ports {
        *port = free.next().ok_or("no port above 61000 is free")?;
    }
    Ok(ports)
}

/// A child process that is killed on drop.
pub struct Process(pub Child);

impl Process {
    /// Starts a process and discards its output.
    pub fn start(name: &str, command: &mut Command) -> Result<Self> {
        let quiet = command.stdin(Stdio::null()).stdout(Stdio::null()).stderr(Stdio::null());
        Ok(Self(quiet.spawn().map_err(|error| format!("failed to start {name}: {error}"))?))
    }

    /// Starts `orrery` so that it logs only errors, to this program's stderr.
    pub fn start_logging_errors(command: &mut Command) -> Result<Self> {
        command.env("ORRERY_LOG", "error").stdin(Stdio::null()).stdout(Stdio::null());
        Ok(Self(command.spawn()?))
    }

    pub fn signal(&self, signal: Signal) -> Result<()> {
        Ok(kill_process(Pid::from_child(&self.0), signal)?)
    }

    /// Returns the CPU time used so far, in microseconds. The kernel counts in ticks of 10 ms.
    pub fn cpu_us(&self) -> Result<f64> {
        let stat = fs::read_to_string(format!("/proc/{}/stat", self.0.id()))?;
        let after_name = stat.rsplit(')').next().unwrap_or_default();
        let mut ticks = 0;
        for field in after_name.split_whitespace().skip(11).take(2) {
            ticks += field.parse::<u64>()?;
        }
        Ok(ticks as f64 * 10_000.0)
    }

    /// Returns the resident set size in bytes.
    pub fn memory(&self) -> Result<u64> {
        let status = fs::read_to_string(format!("/proc/{}/status", self.0.id()))?;
        let line = status.lines().find_map(|line| line.strip_prefix("VmRSS:")).ok_or("no VmRSS")?;
        Ok(line.trim().trim_end_matches(" kB").parse::<u64>()? * 1_024)
    }
}

impl Drop for Process {
    fn drop(&mut self) {
        let _ = self.0.kill();
        let _ = self.0.wait();
    }
}
