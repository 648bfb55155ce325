//! Typed views of the released types that cannot grow.
//!
//! A new variant would break the programs that match on those types, so newer concepts are encoded in
//! reserved values of the old variants.
//!
//! A conditional command travels as a put of a key that starts with [`KEY_PREFIX`]. Its value is the text of the command:
//! `set 7`, `setnx 7`, `ifeq 7 8`, `del` or `incr`, with any further words that make it unique. The scheduler's timers travel
//! as those of a shard that no node has, and a [`RingRequest`] as the client address of a member that no ring has.

use std::fmt::Display;

use kv::{
    core::{
        env::{Request, ShardTimer},
        quorum::Level,
        ring::{Change, Joiner, Placement},
        types::NodeId,
    },
    node::Alarm,
};
use serde::{Deserialize, Serialize};

use crate::scenario::{
    Action,
    conditional::{KEY_PREFIX, Op, is_conditional_key},
    reconfiguration::ReconfigurationKind,
};

/// The shard that no node has, and the member that no ring has.
const NO_SHARD: u16 = u16::MAX;
const NO_MEMBER: NodeId = NodeId(0);

/// Returns a key for conditional commands.
pub(crate) fn conditional_key(name: impl Display) -> String {
    format!("{KEY_PREFIX}{name}")
}

impl Op {
    /// Encodes the operation. `label` makes one without a new value unique.
    pub(crate) fn to_action(self, key: String, label: impl Display, level: Level) -> Action {
        let text = match self {
            Self::Get => return Action::Get(key, level),
            Self::Set(new) => format!("set {new}"),
            Self::SetIfAbsent(new) => format!("setnx {new}"),
            Self::SetIfEqual(old, new) => format!("ifeq {old} {new}"),
            Self::Delete => format!("del {label}"),
            Self::Increment => format!("incr {label}"),
            Self::Unlink | Self::Persist | Self::SetExpiring(_) | Self::Expire => {
                unreachable!("scenarios have no {self:?}")
            }
        };
        Action::Put(key, text, level)
    }

    /// Returns the write that an action stands for, if its key is one of conditional commands.
    pub(crate) fn of(action: &Action) -> Option<Self> {
        let Action::Put(key, text, _) = action else { return None };
        Self::decode(key, text)
    }

    /// Like [`Op::of`], for the action's request.
    pub(crate) fn of_request(request: &Request) -> Option<Self> {
        let Request::Put { key, value: Some(value), .. } = request else { return None };
        Self::decode(&key.text(), &value.text())
    }

    /// Parses the text of a command, such as `ifeq 7 8`. Returns `None` for an ordinary key or an unknown
    /// command.
    fn decode(key: &str, text: &str) -> Option<Self> {
        if !is_conditional_key(key) {
            return None;
        }

        // A copy of an operation has a `!` appended, which keeps its value unique.
        let mut words = text.trim_end_matches('!').split(' ');
        let name = words.next()?;
        let mut number = || words.next()?.parse().ok();
        Some(match name {
            "set" => Self::Set(number()?),
            "setnx" => Self::SetIfAbsent(number()?),
            "ifeq" => Self::SetIfEqual(number()?, number()?),
            "del" => Self::Delete,
            "incr" => Self::Increment,
            _ => return None,
        })
    }
}

/// A timer of a node's scheduler, which the node never sees.
#[derive(Clone, Copy, Debug, strum::IntoStaticStr)]
pub(crate) enum SchedulerTimer {
    #[strum(serialize = "run batch")]
    RunBatch,
    #[strum(serialize = "end preemption")]
    EndPreemption,
}

impl SchedulerTimer {
    /// Returns the timer that an alarm stands for, unless it is one of the node.
    pub(crate) fn of(alarm: Alarm) -> Option<Self> {
        [Self::RunBatch, Self::EndPreemption].into_iter().find(|timer| timer.alarm() == alarm)
    }

    /// Encodes the timer. The shard timers only distinguish the two, and lose their own meaning.
    pub(crate) fn alarm(self) -> Alarm {
        match self {
            Self::RunBatch => Alarm::Shard(NO_SHARD, ShardTimer::Hedge),
            Self::EndPreemption => Alarm::Shard(NO_SHARD, ShardTimer::Timeout),
        }
    }
}

/// An operator's request that [`Change`] has no variant for.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub(crate) enum RingRequest {
    /// A join with a zone or a weight.
    Join(Joiner, Placement),
    /// A change of zones, weights or limits.
    Reconfigure(ReconfigurationKind),
}

impl RingRequest {
    /// Encodes the request as JSON, in place of a client address.
    pub(crate) fn to_change(&self) -> Change {
        let text = serde_json::to_string(self).expect("a request has a JSON encoding");
        Change::Client(NO_MEMBER, text)
    }

    /// Returns the request that a change stands for, unless it is an ordinary one.
    pub(crate) fn of(change: &Change) -> Option<Self> {
        let Change::Client(NO_MEMBER, text) = change else { return None };
        serde_json::from_str(text).ok()
    }
}
