//! A Slurm cluster of two nodes on loopback, with a key, ports and files of its own.

use std::{
    fs::{self, Permissions},
    net::ToSocketAddrs as _,
    os::unix::fs::PermissionsExt as _,
    path::{Path, PathBuf},
    process::Command,
    thread,
    time::{Duration, Instant},
};

use rustix::process::{Signal, kill_process};
use tempfile::TempDir;
use tests::{cluster::consecutive_ports, install::find, process::Process, skip};

use crate::packaging::tools::run;

pub const NODES: [&str; 2] = ["node1", "node2"];

/// The time limit of a wait. A sweep takes far longer than a server's reply.
const TIMEOUT: Duration = Duration::from_secs(600);
/// Most polls start a client of Slurm.
const POLL_INTERVAL: Duration = Duration::from_millis(100);
/// The time for which the end of a test waits for its jobs to end.
const CANCEL_TIMEOUT: Duration = Duration::from_secs(20);

pub struct Slurm {
    /// In the order of their starts.
    daemons: Vec<Process>,
    directory: TempDir,
}

/// Returns a program of Slurm or munge. An ordinary user's PATH lacks the daemons.
fn program(name: &str) -> Option<PathBuf> {
    find(name).or_else(|| Some(Path::new("/usr/sbin").join(name)).filter(|path| path.is_file()))
}

fn output(program: &str, argument: &str) -> String {
    run(Command::new(program).arg(argument)).trim().into()
}

/// Polls until `is_done`, or until the time is up. Returns which of them it was.
fn holds_within(timeout: Duration, mut is_done: impl FnMut() -> bool) -> bool {
    let deadline = Instant::now() + timeout;
    while !is_done() {
        if Instant::now() > deadline {
            return false;
        }
        thread::sleep(POLL_INTERVAL);
    }
    true
}

pub fn wait_until(what: &str, is_done: impl FnMut() -> bool) {
    assert!(holds_within(TIMEOUT, is_done), "timed out waiting until {what}");
}

impl Slurm {
    /// Starts the cluster. If it cannot run here, reports the test as skipped.
    pub fn start() -> Option<Self> {
        if !["munged", "slurmctld", "slurmd", "sbatch"].iter().all(|name| program(name).is_some()) {
            skip("Slurm is not installed: apt-get install munge slurm-client slurmctld slurmd");
            return None;
        }

        // The daemons listen either on every address, or on that of the host's name.
        let host = output("uname", "-n");
        let addresses = (host.as_str(), 0).to_socket_addrs().into_iter().flatten();
        let address = addresses.map(|address| address.ip()).find(|address| address.is_ipv4());
        let Some(address) = address.filter(|address| address.is_loopback()) else {
            skip(&format!("Slurm would not stay on loopback, because {host} has another address"));
            return None;
        };

        let mut slurm = Self { daemons: Vec::new(), directory: TempDir::new().unwrap() };
        slurm.start_munge();

        slurm.configure(&host, &address.to_string());
        slurm.start_daemon("slurmctld", &["-D"]);
        for node in NODES {
            slurm.start_daemon("slurmd", &["-D", "-N", node]);
        }
        wait_until("both nodes are idle", || {
            assert!(!slurm.daemons.iter_mut().any(Process::has_ended), "a daemon has exited");
            slurm.query("sinfo", &["--Node", "--format=%T"]).is_some_and(|it| it == "idle\nidle\n")
        });
        Some(slurm)
    }

    fn path(&self, name: &str) -> String {
        self.directory.path().join(name).to_str().unwrap().into()
    }

    fn start_munge(&mut self) {
        // It insists that everybody can reach its socket.
        fs::set_permissions(&self.directory, Permissions::from_mode(0o755)).unwrap();
        let [key, socket, pid, seed] =
            ["munge.key", "munge.socket", "munge.pid", "munge.seed"].map(|name| self.path(name));
        run(self.command("mungekey").args(["--create", "--keyfile", &key]));

        let files =
            ["--key-file", &key, "--socket", &socket, "--pid-file", &pid, "--seed-file", &seed];
        self.start_daemon("munged", &[&["--foreground"], &files[..]].concat());
        wait_until("munge listens", || {
            assert!(!self.daemons[0].has_ended(), "munged has exited");
            Path::new(&socket).exists()
        });
    }

    fn configure(&self, host: &str, address: &str) {
        let directory = self.directory.path().display();
        let (host, _) = host.split_once('.').unwrap_or((host, ""));
        let user = output("id", "-un");
        let port = consecutive_ports(3);

        // A requeued task waits until its credential has expired, by default for two minutes.
        let mut text = format!(
            "ClusterName=orrery
SlurmctldHost={host}({address})
SlurmctldPort={port}
CommunicationParameters=NoCtldInAddrAny,NoInAddrAny
SlurmUser={user}
SlurmdUser={user}
AuthInfo=socket={directory}/munge.socket,cred_expire=5
StateSaveLocation={directory}/state
SlurmctldPidFile={directory}/slurmctld.pid
SlurmdSpoolDir={directory}/%n
SlurmdPidFile={directory}/%n.pid
MailProg=/bin/true
MpiDefault=none
ProctrackType=proctrack/linuxproc
SelectType=select/cons_tres
SchedulerParameters=batch_sched_delay=0,sched_interval=1
SlurmdParameters=config_overrides
KillWait=10
PartitionName=sweeps Nodes=ALL Default=YES
"
        );
        for (node, port) in NODES.iter().zip(port + 1..) {
            text += &format!(
                "NodeName={node} NodeHostname={host} NodeAddr={address} Port={port} CPUs=1\n"
            );
        }
        fs::write(self.path("slurm.conf"), text).unwrap();
    }

    fn start_daemon(&mut self, name: &str, arguments: &[&str]) {
        let mut command = self.command(name);
        command.args(arguments).current_dir(&self.directory);
        self.daemons.push(Process::run(name, command));
    }

    /// Returns a command for this cluster. It inherits no variable that could name another.
    pub fn command(&self, name: &str) -> Command {
        let mut command = Command::new(program(name).unwrap());
        command.env_clear().env("PATH", "/usr/bin:/bin").env("HOME", self.directory.path());
        command.env("SLURM_CONF", self.path("slurm.conf"));
        command.envs(tests::simulation::pinned_date());
        command
    }

    /// Returns the rows that `sinfo` or `squeue` prints, if the controller replies.
    pub fn query(&self, name: &str, arguments: &[&str]) -> Option<String> {
        let output = self.command(name).arg("--noheader").args(arguments).output().unwrap();
        output.status.success().then(|| String::from_utf8(output.stdout).unwrap())
    }

    pub fn is_idle(&self) -> bool {
        self.query("squeue", &[]).is_some_and(|jobs| jobs.is_empty())
    }
}

impl Drop for Slurm {
    fn drop(&mut self) {
        // A task would outlive its daemon.
        if self.daemons.len() > NODES.len() {
            let _ = self.command("scancel").arg("--partition=sweeps").output();
            holds_within(CANCEL_TIMEOUT, || self.is_idle());
        }

        // The controller stops its own helper process only if it gets the time.
        while let Some(mut daemon) = self.daemons.pop() {
            if !daemon.has_ended() && kill_process(daemon.id(), Signal::TERM).is_ok() {
                holds_within(CANCEL_TIMEOUT, || daemon.has_ended());
            }
        }
    }
}
