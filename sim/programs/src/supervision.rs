//! What a node and the supervisor of its processes exchange.

use std::{fmt, net::Ipv4Addr, ops::Range, time::Duration};

use harness::{NodeId, Violation};

/// The name of the user who runs every program.
pub(crate) const USER: &str = "orrery";
/// The directories of which each start of a program has empty ones.
pub(crate) const TEMPORARY_DIRECTORIES: [&str; 4] = ["/tmp", "/var/tmp", "/run", "/dev/shm"];

pub(crate) fn address_of(node: NodeId) -> Ipv4Addr {
    Ipv4Addr::new(10, 0, 0, u8::try_from(node).expect("a run has at most 100 hosts"))
}

/// One start of a program.
pub(crate) struct Launch {
    pub(crate) executable: String,
    /// The arguments, with the program's name first, and the environment as `NAME=value`.
    pub(crate) arguments: Vec<String>,
    pub(crate) environment: Vec<String>,
    pub(crate) seed: u64,
    pub(crate) node: NodeId,
    pub(crate) hosts: Vec<String>,
    pub(crate) roles: Vec<(String, Range<NodeId>)>,
    /// The entries of the host's temporary directories that it may read.
    pub(crate) host_paths: Vec<String>,
    /// Whether its standard input and output carry requests and replies.
    pub(crate) has_pipes: bool,
}

/// What a program has done in one step of the simulation.
#[derive(Default)]
pub(crate) struct Step {
    /// The uptime at which it must run again.
    pub(crate) deadline: Option<Duration>,
    /// The hash of all its calls so far, if it has made any in this step, and their descriptions.
    pub(crate) digest: Option<u64>,
    pub(crate) calls: Vec<String>,
    pub(crate) log: Vec<u8>,
    /// What it has been refused, or has done that the simulation does not control.
    pub(crate) gaps: Vec<String>,
    /// The limit that it has exceeded.
    pub(crate) failure: Option<Violation>,
    pub(crate) exit: Option<Exit>,
}

#[derive(Clone, Copy, PartialEq)]
pub(crate) enum Exit {
    Code(i32),
    Signal(&'static str),
}

impl fmt::Display for Exit {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Code(code) => write!(f, "has exited with code {code}"),
            Self::Signal(signal) => write!(f, "was ended by {signal}"),
        }
    }
}
