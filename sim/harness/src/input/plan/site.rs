//! Faults that wait for a place in a program's code.
//!
//! Such a fault follows its site when shrinking removes requests or moves times, which one at a fixed time does not.

use std::fmt;

use serde::{Deserialize, Serialize};

use crate::input::fault_table::FaultType;

/// A place in a program's code, known by a hash of what the program does there.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub(crate) enum CodeSite {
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
}

impl fmt::Display for CodeSite {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::File(_) => "a certain file operation",
            Self::Send(_) => "a certain message",
            Self::Ack => "the next message after an fsync",
            Self::Log(_) => "a certain line of the log",
            Self::Reply => "the next reply after a write",
        })
    }
}

/// The effect of a fault at a site. Seeds draw the variants in this order, so a new one goes last.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize, strum::VariantArray)]
pub(crate) enum SiteEffect {
    PowerFailure,
    PowerFailureOfAll,
    Kill,
    Pause,
    Isolation,
    /// The message never arrives, and both ends of its link are reset.
    LostMessage,
}

/// The type of fault whose name turns the effect off, and whose weight it has.
impl From<SiteEffect> for FaultType {
    fn from(effect: SiteEffect) -> Self {
        match effect {
            SiteEffect::PowerFailure => Self::Crash,
            SiteEffect::PowerFailureOfAll => Self::CrashAll,
            SiteEffect::Kill => Self::ProcessCrash,
            SiteEffect::Pause => Self::Pause,
            SiteEffect::Isolation => Self::Partition,
            SiteEffect::LostMessage => Self::StreamReset,
        }
    }
}

/// A fault that hits the first of some nodes to reach a place in its code.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct SiteFault {
    pub(crate) nodes: Vec<u32>,
    pub(crate) site: CodeSite,
    pub(crate) effect: SiteEffect,
    /// The duration of the effect, in microseconds.
    pub(crate) effect_us: u64,
}
