//! Faults that wait for a place in a program's code.
//!
//! Such a fault follows its site when shrinking removes requests or moves times, which one at a fixed time does not.

use std::fmt;

use serde::{Deserialize, Serialize};

use crate::input::{
    fault_table::FaultName,
    scenario::validation::{MAX_US, Validation, invalid, within},
};

const MAX_MEANWHILE: usize = 16;

/// A place in a program's code, known by a hash of what the program does there.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, PartialOrd, Ord, Serialize, Deserialize)]
pub enum CodeSite {
    /// Before a kind of file operation.
    File(u32),
    /// After it has sent a kind of message.
    Send(u32),
    /// After any message that follows an fsync, and so is likely to confirm a write.
    Ack,
    /// After a shape of log line, an assertion or a new connection.
    Log(u32),
    /// After a reply to the workload that follows a change to its files.
    Reply,
    /// After a system call on one of its own files or on a socket, in one context of a thread.
    Call(u32),
    /// Before an instruction that it executes. The number seeds the choice among them.
    Instruction(u32),
}

impl fmt::Display for CodeSite {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::File(_) => "a certain file operation",
            Self::Send(_) => "a certain message",
            Self::Ack => "the next message after an fsync",
            Self::Log(_) => "a certain line of the log",
            Self::Reply => "the next reply after a write",
            Self::Call(_) => "a certain system call",
            Self::Instruction(_) => "a certain instruction",
        })
    }
}

/// The effect of a fault at a site.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub enum SiteEffect {
    PowerFailure,
    PowerFailureOfAll,
    Kill,
    Pause,
    Isolation,
    /// The message never arrives, and both ends of its link are reset.
    LostMessage,
    /// Only the connection of the message is reset, when the duration is over. Without one, the message never arrives.
    Reset,
    GracefulStop,
    /// Only the thread that has reached a call or an instruction is delayed.
    Stall,
}

impl SiteEffect {
    /// Returns whether it keeps some work waiting, and loses none.
    pub fn is_delay(self) -> bool {
        matches!(self, Self::Stall | Self::Pause | Self::Isolation)
    }

    pub fn is_crash(self) -> bool {
        matches!(self, Self::Kill | Self::PowerFailure | Self::PowerFailureOfAll)
    }

    pub fn restarts(self) -> bool {
        self.is_crash() || self == Self::GracefulStop
    }
}

/// The type of fault whose name turns the effect off, and whose weight it has.
impl From<SiteEffect> for FaultName {
    fn from(effect: SiteEffect) -> Self {
        match effect {
            SiteEffect::PowerFailure => Self::Crash,
            SiteEffect::PowerFailureOfAll => Self::CrashAll,
            SiteEffect::Kill => Self::ProcessCrash,
            SiteEffect::Pause => Self::Pause,
            SiteEffect::Isolation => Self::Partition,
            SiteEffect::LostMessage | SiteEffect::Reset => Self::StreamReset,
            SiteEffect::GracefulStop => Self::GracefulStop,
            SiteEffect::Stall => Self::ThreadStall,
        }
    }
}

/// Something else that happens while the effect of a fault at a site lasts.
#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub enum Meanwhile {
    /// This many of the plan's next requests are due at once.
    Requests(u32),
    /// This action starts on this node.
    Action(String, u32),
    /// The streams between these two nodes are reset, after a quarter of the time.
    Reset(u32, u32),
    /// The node is killed, or loses power, shortly before the effect ends, if it has changed a file by then.
    Kill,
    PowerFailure,
}

impl Meanwhile {
    /// Returns the type of its fault, if it is one.
    pub fn fault_name(&self) -> Option<FaultName> {
        match self {
            Self::Reset(..) => Some(FaultName::StreamReset),
            Self::Kill => Some(FaultName::ProcessCrash),
            Self::PowerFailure => Some(FaultName::Crash),
            Self::Requests(_) | Self::Action(..) => None,
        }
    }

    pub fn is_crash(&self) -> bool {
        matches!(self, Self::Kill | Self::PowerFailure)
    }

    fn nodes(&self) -> Vec<u32> {
        match *self {
            Self::Action(_, node) => vec![node],
            Self::Reset(one, other) => vec![one, other],
            Self::Requests(_) | Self::Kill | Self::PowerFailure => Vec::new(),
        }
    }
}

/// A fault that hits the first of some nodes to reach a place in its code.
#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct SiteFault {
    pub nodes: Vec<u32>,
    pub site: CodeSite,
    pub effect: SiteEffect,
    /// The duration of the effect, in microseconds.
    pub effect_us: u64,
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub meanwhile: Vec<Meanwhile>,
}

impl SiteFault {
    /// Iterates over the nodes that its `meanwhile` names.
    pub(super) fn further_nodes(&self) -> impl Iterator<Item = u32> {
        self.meanwhile.iter().flat_map(Meanwhile::nodes)
    }

    /// Checks that the effect can occur at the site.
    pub(super) fn check(&self) -> Validation {
        within("a fault's effect_us", self.effect_us, 0..=MAX_US)?;
        within("the length of a fault's meanwhile", self.meanwhile.len(), 0..=MAX_MEANWHILE)?;

        let is_in_thread = matches!(self.site, CodeSite::Call(_) | CodeSite::Instruction(_));
        let is_message = matches!(self.site, CodeSite::Send(_) | CodeSite::Ack);
        match self.effect {
            SiteEffect::Stall if !is_in_thread => {
                invalid("the effect Stall needs the site Call or Instruction")
            }
            SiteEffect::Reset if !is_message => {
                invalid("the effect Reset needs the site Send or Ack")
            }
            _ => Ok(()),
        }
    }
}

/// The sites that only a program's supervisor can see.
#[derive(Clone, Default)]
pub struct ThreadSites {
    /// The time at which the load ends, while sites are watched. No stall outlasts it.
    pub watched_until_us: Option<u64>,
    /// The sites at which a fault waits, each with the time for which the thread stalls there.
    pub awaited: Vec<(CodeSite, u64)>,
}
