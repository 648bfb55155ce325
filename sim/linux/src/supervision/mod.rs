//! What a node and the supervisor of its processes exchange.

pub mod debugging;
mod fields;
pub mod names;
pub mod resources;
pub mod stall;
pub(crate) mod wait_loop;
pub mod watch;

use std::{
    cell::RefCell, collections::BTreeSet, fmt, io::Read, ops::Range, path::PathBuf, rc::Rc,
    sync::Arc, time::Duration,
};

use harness::{
    NodeId, Violation,
    guest::{CpuAccount, HostReads, PrefixCache, WaitLoops},
};
use serde::{Deserialize, Serialize};
use sim_image::{container::Container, host::aliases::Aliases, text::shell_word, user::User};
pub(crate) use sim_image::{
    container::{SDK_FILE, SYSTEM_DIRECTORIES},
    host::aliases::TEMPORARY_DIRECTORIES,
};

use self::{
    debugging::Stamp,
    names::{NameTable, Presences, SharedVolumes},
    resources::Resources,
    stall::{OrderNote, Stall},
};
pub use self::{
    names::{address_of, ipv6_of},
    resources::CORES,
};

/// The name of the user who runs every program.
pub(crate) const USER: &str = "orrery";
/// The maximum number of distinct gaps that one start reports.
pub const MAX_GAPS: usize = 64;

/// The directory of the file to which Antithesis's SDKs write.
pub(crate) const SDK_DIRECTORY: &str = "/dev/antithesis";

/// The directory that has a link to each program of the user's `PATH`. That variable itself would make a run depend on the shell.
pub const USER_PROGRAMS: &str = "/dev/path";

/// The arguments of `execve`.
#[derive(Debug)]
pub struct ProcessArguments {
    /// The first is the absolute path of the executable, or in a container any name for it.
    pub words: Vec<String>,
    /// The variables, as `NAME=value`.
    pub environment: Vec<String>,
    /// Its working directory, if that is one of the host or of a container.
    pub directory: Option<String>,
    /// The user of a command in a container, unless that is the container's own.
    pub(crate) user: Option<User>,
    /// With this, the first word names one of the node's own files, which is a copy of this ELF file of the host.
    pub original: Option<String>,
}

/// The outputs and the end of a command that runs beside a node's program.
#[derive(Default)]
pub(crate) struct Capture {
    pub(crate) process: u32,
    pub(crate) stdout: Vec<u8>,
    /// Both outputs, in their order, until they are taken.
    pub(crate) log: Vec<u8>,
    pub(crate) total_bytes: usize,
    pub(crate) exit: Option<Exit>,
}

/// A way in which a program has depended on the host.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub(crate) enum Lookup {
    /// It has used a path, which need not exist.
    Path(String),
    Listing(String),
    /// It has searched the user's `PATH` for this name.
    Program(String),
}

pub(crate) type Lookups = Rc<RefCell<BTreeSet<Lookup>>>;

/// One start of a node.
pub struct Launch {
    /// Its program. Without one, it only runs commands.
    pub program: Option<ProcessArguments>,
    /// The seed of its random numbers, and that of the order of its threads.
    pub seed: u64,
    pub scheduler_seed: u64,
    pub min_sleep: Duration,
    /// The number of cores that it sees, up to 8.
    pub cores: u64,
    /// The sizes of its disk and its memory.
    pub(crate) resources: Resources,
    /// Whether its code may get breakpoints.
    pub(crate) has_breakpoints: bool,
    /// Whether Python and Java then report their source lines, so that threads can stall there. That changes the run.
    pub traces_lines: bool,
    pub(crate) node: NodeId,
    pub(crate) hosts: Vec<String>,
    pub(crate) roles: Vec<(String, Range<NodeId>)>,
    pub(crate) names: Arc<NameTable>,
    /// With this, it runs in an image, and sees nothing of the host.
    pub(crate) container: Option<Arc<Container>>,
    /// Without these it runs alone, and finds every name.
    pub presences: Option<Rc<Presences>>,
    pub shared_volumes: Rc<SharedVolumes>,
    /// The places at which it sees the directories of its user. All other paths here are the ones that it sees.
    pub(crate) aliases: Arc<Aliases>,
    /// The paths of the host that it sees even in a temporary directory, and of which it may change a copy.
    pub host_paths: Vec<String>,
    /// The paths among those that are missing when it starts.
    pub hidden: Vec<String>,
    /// Where it records the files of the host that it reads, if anywhere.
    pub host_reads: Option<HostReads>,
    pub(crate) lookups: Option<Lookups>,
    /// The loops that the run knows. If the program meets another, it adds that and fails, and the run must start again.
    pub wait_loops: WaitLoops,
    pub prefix_cache: Option<PrefixCache>,
    /// The cache in which starts with the same aliases share what they have found at the host's paths. It excludes `lookups`.
    pub host_cache: Option<PrefixCache>,
    pub cpu_account: Option<CpuAccount>,
    /// With this, a signal that dumps core writes `PREFIX.PID.core`, and the prefix cache is not used.
    pub core_prefix: Option<PathBuf>,
    /// Whether it is recorded for a debugger. The prefix cache is then not used.
    pub is_recorded: bool,
    /// The paths of the host that it cannot change, even in a temporary directory.
    pub read_only: Vec<String>,
    pub(crate) accepts_assertions: bool,
    pub mode: Mode,
}

/// The source of a command's standard input.
pub type Input = Rc<RefCell<dyn Read>>;

/// The part that a program plays, which decides its standard streams and its limits.
pub enum Mode {
    /// It has no input, and both outputs are its log.
    Server,
    /// Its standard input and output carry requests and replies.
    Client,
    /// It ends with its first process, and need never wait. Its outputs are [events](Event).
    Command(Input),
}

/// Something that a command has done.
pub enum Event {
    Stdout(Vec<u8>),
    Stderr(Vec<u8>),
    /// A write to [`EVENTS_FILE`](watch::EVENTS_FILE).
    Report(Vec<u8>),
    /// One occurrence of a gap.
    Gap(String),
    /// A connection that has found no server, with the remedy. That is ordinary, so it is shown only beside a failure.
    Refusal(String),
    /// Takes back the refusal with this text, because a server now listens on its port. The connection has only come too early.
    Retraction(String),
    /// A limit of the simulation that has made a call fail or wait, with the remedy. A failure after it is no finding.
    Limit(String),
    Call(TraceLine),
    Core(Result<CoreFile, String>),
}

/// The description of a system call, a signal or a stall.
pub struct TraceLine {
    pub text: String,
    /// For a call, the end of the hash of the run so far.
    pub(crate) hash: Option<u32>,
}

impl fmt::Display for TraceLine {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.text)?;
        self.hash.map_or(Ok(()), |hash| write!(f, ", hash {hash:08x}"))
    }
}

/// The core file of a process. It displays as the command that opens it.
#[derive(Clone, Debug)]
pub struct CoreFile {
    pub(crate) path: PathBuf,
    /// The path of its executable on the host.
    pub(crate) executable: String,
}

impl fmt::Display for CoreFile {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        // gdb takes a core whose path begins with a digit for the id of a process to attach to.
        let is_ambiguous =
            self.path.to_string_lossy().starts_with(|first: char| first.is_ascii_digit());
        let path = PathBuf::from(if is_ambiguous { "." } else { "" }).join(&self.path);
        write!(f, "gdb {} {}", shell_word(self.executable.as_ref()), shell_word(&path))
    }
}

/// What a program has done in one step of the simulation.
#[derive(Default)]
pub struct Step {
    /// The uptime at which it must run again.
    pub deadline: Option<Duration>,
    /// The hash of all its calls so far, if it has made any in this step, and their descriptions.
    pub digest: Option<u64>,
    pub calls: Vec<String>,
    pub log: Vec<u8>,
    /// A command has these instead of `calls` and `log`, because their order matters.
    pub events: Vec<Event>,
    /// Its stalls, other than those at awaited sites.
    pub stalls: Vec<Stall>,
    /// The sites of its calls, and the seed of the awaited instruction if a thread has stalled there.
    pub call_sites: Vec<u32>,
    pub instruction_site: Option<u32>,
    /// Its work, in system calls.
    pub cost: u64,
    /// The number of calls of each process of its program that has exited with an error.
    pub failed_processes: Vec<u64>,
    /// If it is traced, the descriptions of its stalls.
    pub order_notes: Vec<OrderNote>,
    /// If it is recorded, the times of its events and those notes.
    pub stamps: Vec<Stamp>,
    /// What it has been refused, or has done that the simulation does not control.
    pub gaps: Vec<String>,
    /// The lines that it has written to [`SDK_FILE`].
    pub sdk_lines: Vec<Vec<u8>>,
    /// The start of a line there that a process has not completed, although it has succeeded.
    pub cut_sdk_line: Option<Vec<u8>>,
    /// Whether a process seems to hold such lines back.
    pub may_buffer_sdk_lines: bool,
    /// The cores of the processes that signals have ended, or why one was not written.
    pub cores: Vec<Result<CoreFile, String>>,
    /// If it is traced, the signal and the stack of each process that has crashed.
    pub crash_stacks: Vec<String>,
    /// The start of the output between the signal and the end of a process that has crashed in spite of a handler.
    pub crash_report: Vec<u8>,
    /// The limit that it has exceeded.
    pub failure: Option<Violation>,
    /// The first limit that has only made one of its calls fail.
    pub reached_limit: Option<String>,
    pub exit: Option<Exit>,
}

#[derive(Clone, Copy, PartialEq)]
pub enum Exit {
    Code(i32),
    Signal { number: i32, name: &'static str },
}

impl fmt::Display for Exit {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Code(code) => write!(f, "has exited with code {code}"),
            Self::Signal { name, .. } => write!(f, "was ended by {name}"),
        }
    }
}
