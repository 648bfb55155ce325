//! One real `orrery` process.

use std::{
    fs::File,
    io::{BufRead as _, BufReader},
    net::SocketAddr,
    os::unix::{fs::FileExt as _, process::ExitStatusExt as _},
    path::{Path, PathBuf},
    process::{Child, Command, ExitStatus, Stdio},
    sync::{OnceLock, mpsc},
    time::{Duration, Instant},
};

use rustix::process::{Pid, Signal, kill_process};

pub use crate::cargo::cargo;

/// Timeout of every wait in a test. Generous, because test machines are shared.
pub const TEST_TIMEOUT: Duration = Duration::from_secs(60);

const POLL_INTERVAL: Duration = Duration::from_millis(5);

/// Worker threads of a node, unless its test sets them. A node's own default is one on a small machine, which hides races.
/// Each worker adds two shards.
const WORKERS: &str = "4";

/// Polls until `poll` returns a value. Panics with `what` after [`TEST_TIMEOUT`].
pub fn eventually<T>(what: &str, mut poll: impl FnMut() -> Option<T>) -> T {
    let deadline = Instant::now() + TEST_TIMEOUT;
    loop {
        if let Some(found) = poll() {
            return found;
        }
        assert!(Instant::now() < deadline, "timed out after {TEST_TIMEOUT:?} waiting for: {what}");
        std::thread::sleep(POLL_INTERVAL);
    }
}

/// Raises the soft limit on open files to the hard limit, for tests that open many connections.
pub fn raise_file_limit() {
    use rustix::process::{Resource, getrlimit, setrlimit};
    let mut limit = getrlimit(Resource::Nofile);
    limit.current = limit.maximum;
    setrlimit(Resource::Nofile, limit).expect("the soft limit may be raised");
}

/// The argument with which cargo optimizes the store and the harness.
const OPTIMIZED: &str = "--config=.cargo/optimized.toml";

static BINARY: OnceLock<PathBuf> = OnceLock::new();

/// Returns the path of the `orrery` binary: ORRERY_BIN if set, or else an optimized one that cargo builds on first use.
pub fn binary() -> &'static Path {
    binary_or(|| build("orrery"))
}

/// Makes [`binary`] reuse the build of plain `cargo test`. Every test of a program must call it first.
pub fn use_unoptimized_binary() {
    binary_or(|| build_target(&["--bin"], "orrery"));
}

fn binary_or(build: impl FnOnce() -> PathBuf) -> &'static Path {
    BINARY.get_or_init(|| std::env::var_os("ORRERY_BIN").map_or_else(build, PathBuf::from))
}

/// Builds an optimized program of the workspace, and returns its path.
pub fn build(name: &str) -> PathBuf {
    build_target(&[OPTIMIZED, "--bin"], name)
}

/// Like [`build`], for an example.
pub fn build_example(name: &str) -> PathBuf {
    build_target(&[OPTIMIZED, "--example"], name)
}

/// Builds the target whose name follows these arguments.
fn build_target(args: &[&str], name: &str) -> PathBuf {
    let output = cargo()
        // Select the default members and a small example too. Otherwise cargo would rebuild the binary's dependencies
        // with fewer features than the tests enable.
        .current_dir(Path::new(env!("CARGO_MANIFEST_DIR")).join(".."))
        .args(["build", "--example", "client"])
        .args(args)
        .arg(name)
        .arg("--message-format=json")
        .stdin(Stdio::null())
        .stderr(Stdio::inherit())
        .output()
        .expect("cargo runs");
    assert!(output.status.success(), "the binary does not build");
    let messages = String::from_utf8_lossy(&output.stdout);
    let executable = messages.lines().find_map(|line| {
        let message: serde_json::Value = serde_json::from_str(line).ok()?;
        let path = message["executable"].as_str().map(PathBuf::from)?;
        (message["target"]["name"] == name).then_some(path)
    });
    executable.expect("cargo names the executable")
}

/// Adds `--in-memory` to a `serve` command that has neither it nor `--data`. Tests of the default data directory use
/// [`Process::run`].
fn default_to_in_memory(args: &[String]) -> Vec<String> {
    let is_storage_flag = |arg: &String| ["--data", "--in-memory"].contains(&arg.as_str());
    let needs_no_flag =
        args.first().is_none_or(|first| first != "serve") || args.iter().any(is_storage_flag);
    let extra_arg = (!needs_no_flag).then(|| "--in-memory".to_string());
    args.iter().cloned().chain(extra_arg).collect()
}

/// Gives four workers to the nodes that a command starts or embeds, unless it sets their number by a flag or a variable.
/// The nodes of `orrery dev` are out of reach, because it passes no such setting on.
pub fn default_to_several_workers(command: &mut Command) {
    default_variable(command, "ORRERY_WORKERS", WORKERS);
    default_variable(command, "TOKIO_WORKER_THREADS", WORKERS);
}

fn default_variable(command: &mut Command, name: &str, value: &str) {
    if command.get_envs().all(|(other, _)| other != name) {
        command.env(name, value);
    }
}

/// Fails the test if a process, or a child that shares its log, has panicked. A node aborts after a panic, so its exit
/// status shows one that it could not log.
pub fn assert_no_panic(name: &str, status: Option<ExitStatus>, log: &str) {
    let has_aborted = status.and_then(|status| status.signal()) == Some(Signal::ABORT.as_raw());
    assert!(!has_aborted, "{name} panicked or aborted:\n{log}");
    assert!(!log.contains("panicked at "), "{name} panicked or aborted:\n{log}");
}

/// Runs `orrery` to completion. Returns its exit code, standard output and standard error.
pub fn orrery(args: &[&str]) -> (Option<i32>, String, String) {
    let args: Vec<String> = args.iter().map(ToString::to_string).collect();
    let args = default_to_in_memory(&args);
    let mut command = Command::new(binary());
    default_to_several_workers(&mut command);
    let output = command.args(args).stdin(Stdio::null()).output().expect("orrery starts");
    assert_no_panic("orrery", Some(output.status), &String::from_utf8_lossy(&output.stderr));
    let text = |bytes: Vec<u8>| String::from_utf8(bytes).expect("the output is UTF-8");
    (output.status.code(), text(output.stdout), text(output.stderr))
}

/// Runs `orrery`, asserts that it exits with 1, and returns its standard error.
pub fn refused(args: &[&str]) -> String {
    let (code, _, stderr) = orrery(args);
    assert_eq!(code, Some(failure_code(args[0])), "{stderr}");
    stderr
}

/// Returns the code with which a subcommand of `orrery` exits after an error.
pub fn failure_code(command: &str) -> i32 {
    if matches!(command, "get" | "del") { 4 } else { 1 }
}

/// A running `orrery` process. Dropping it kills the process, fails the test if the process has panicked, and prints its
/// log if the test is failing.
pub struct Process {
    name: String,
    child: Child,
    log: File,
    lines: mpsc::Receiver<String>,
    printed: Vec<String>,
}

impl Process {
    /// Starts `orrery` with these arguments.
    pub fn start(name: &str, args: &[String]) -> Self {
        Self::start_program(name, binary(), args)
    }

    /// Starts another build of `orrery`, such as the previous release.
    pub fn start_program(name: &str, program: &Path, args: &[String]) -> Self {
        let mut command = Command::new(program);
        command.args(default_to_in_memory(args));
        // Release 0.1.0 takes no settings from variables.
        let sets_workers = args.iter().any(|arg| arg.starts_with("--workers"));
        if args.first().is_some_and(|first| first == "serve") && !sets_workers {
            command.args(["--workers", WORKERS]);
        }
        Self::run(name, command)
    }

    /// Starts `orrery` with a limit of `files` open files.
    pub fn start_with_files(name: &str, files: u32, args: &[String]) -> Self {
        let mut command = Command::new("sh");
        command.args(["-c", "ulimit -n \"$0\" && exec \"$@\"", &files.to_string()]);
        command.arg(binary()).args(default_to_in_memory(args));
        Self::run(name, command)
    }

    /// Starts `orrery` with its standard error redirected to `errors`. [`Process::log`] stays empty.
    pub fn start_with_errors_to(name: &str, args: &[String], errors: Stdio) -> Self {
        let mut command = Command::new(binary());
        command.args(default_to_in_memory(args));
        Self::run_to(name, command, Stdio::piped(), Some(errors))
    }

    /// Starts `orrery` with its standard output redirected to `output`. [`Process::all_printed`] stays empty.
    pub fn start_with_output_to(name: &str, args: &[String], output: Stdio) -> Self {
        let mut command = Command::new(binary());
        command.args(default_to_in_memory(args));
        Self::run_to(name, command, output, None)
    }

    /// Starts a command without adding arguments.
    pub fn run(name: &str, command: Command) -> Self {
        Self::run_to(name, command, Stdio::piped(), None)
    }

    fn run_to(name: &str, mut command: Command, output: Stdio, errors: Option<Stdio>) -> Self {
        default_variable(&mut command, "ORRERY_LOG", "info");
        default_to_several_workers(&mut command);
        let log = tempfile::tempfile().expect("a temporary file");
        let errors =
            errors.unwrap_or_else(|| log.try_clone().expect("a file can be shared").into());
        command.stdin(Stdio::null()).stdout(output).stderr(errors);
        let mut child = command.spawn().expect("orrery starts");
        let (sender, lines) = mpsc::channel();
        if let Some(output) = child.stdout.take() {
            std::thread::spawn(move || {
                for line in BufReader::new(output).lines().map_while(Result::ok) {
                    if sender.send(line).is_err() {
                        return;
                    }
                }
            });
        }
        Self { name: name.to_string(), child, log, lines, printed: Vec::new() }
    }

    /// Returns the process id.
    pub fn id(&self) -> Pid {
        let id = Pid::from_raw(i32::try_from(self.child.id()).expect("ids are small"));
        id.expect("an id is not 0")
    }

    /// Returns all lines of standard output so far.
    pub fn all_printed(&mut self) -> Vec<String> {
        self.printed.extend(self.lines.try_iter());
        self.printed.clone()
    }

    /// Returns the first line of standard output so far that starts with `prefix`.
    pub fn printed(&mut self, prefix: &str) -> Option<String> {
        self.printed.extend(self.lines.try_iter());
        self.printed.iter().find(|line| line.starts_with(prefix)).cloned()
    }

    /// Waits for a line of standard output that starts with `prefix`. Returns `None` if the process exits without one.
    pub fn line(&mut self, prefix: &str) -> Option<String> {
        let what = format!("{} prints {prefix:?}", self.name);
        eventually(&what, || {
            // Check for exit first: a process that has exited prints nothing more.
            let has_ended = self.has_ended();
            match self.printed(prefix) {
                Some(line) => Some(Some(line)),
                None => has_ended.then_some(None),
            }
        })
    }

    /// Returns whether the process has exited.
    pub fn has_ended(&mut self) -> bool {
        self.child.try_wait().expect("the child can be polled").is_some()
    }

    /// Returns the log so far. Uses positional reads, because the file offset is shared with the process, which would
    /// overwrite its own log if the offset moved.
    pub fn log(&self) -> String {
        let mut text = Vec::new();
        let mut chunk = [0; 64 * 1024];
        loop {
            let read = self.log.read_at(&mut chunk, text.len() as u64).expect("a log can be read");
            if read == 0 {
                return String::from_utf8_lossy(&text).into_owned();
            }
            text.extend_from_slice(&chunk[..read]);
        }
    }

    /// Waits until the log contains `text`.
    pub fn logs(&self, text: &str) {
        let what = format!("{} logs {text:?}", self.name);
        eventually(&what, || self.log().contains(text).then_some(()));
    }

    /// Returns the address at which a node started with `--http 127.0.0.1:0` listens.
    pub fn http_address(&self) -> SocketAddr {
        eventually("the HTTP address", || {
            self.log().split_once("serving HTTP address=")?.1.split_once('\n')?.0.parse().ok()
        })
    }

    /// Sends a signal.
    pub fn signal(&self, signal: Signal) {
        kill_process(self.id(), signal).expect("the process exists");
        if signal == Signal::STOP {
            // SIGSTOP is asynchronous, and the node could reply until it takes effect.
            eventually("a stopped process", || self.is_stopped().then_some(()));
        }
    }

    fn is_stopped(&self) -> bool {
        let stat = std::fs::read_to_string(format!("/proc/{}/stat", self.child.id()));
        let stat = stat.expect("the process exists");
        // The state follows the name, which is in parentheses.
        stat.rsplit(") ").next().is_some_and(|rest| rest.starts_with('T'))
    }

    /// Sends SIGKILL.
    pub fn kill_without_waiting(&mut self) {
        let _ = self.child.kill();
    }

    /// Sends SIGKILL, and waits for the process to exit.
    pub fn kill(&mut self) {
        let _ = self.child.kill();
        let _ = self.child.wait();
    }

    /// Waits for the process to exit.
    pub fn wait(&mut self) -> ExitStatus {
        let what = format!("{} exits", self.name);
        eventually(&what, || self.child.try_wait().expect("the child can be polled"))
    }

    /// Returns the current resident memory, in bytes.
    pub fn memory(&self) -> u64 {
        self.status("VmRSS:")
    }

    /// Returns the peak resident memory, in bytes.
    pub fn peak_memory(&self) -> u64 {
        self.status("VmHWM:")
    }

    fn status(&self, name: &str) -> u64 {
        let status = std::fs::read_to_string(format!("/proc/{}/status", self.child.id()));
        let status = status.expect("the process exists");
        let line = status.lines().find(|line| line.starts_with(name)).expect("the field exists");
        let kib: u64 = line.split_whitespace().nth(1).expect("a number").parse().expect("a number");
        kib * 1024
    }
}

impl Drop for Process {
    fn drop(&mut self) {
        self.kill();
        if std::thread::panicking() {
            eprintln!("--- log of {}\n{}", self.name, self.log());
        } else {
            assert_no_panic(&self.name, self.child.wait().ok(), &self.log());
        }
    }
}
