//! openraft's type parameters, and the flags of the planted bugs.

use std::fmt;

use harness::{
    NodeId,
    specs::{KvRequest, KvResponse},
};
use openraft::impls::TokioRuntime;
use openraft_rt::deterministic_rng::DeterministicRng;

/// The flag of a planted bug: entries are acknowledged before their fsync.
pub const EARLY_ACKNOWLEDGEMENT: &str = "early acknowledgement";
/// The flag of a planted bug: a leader serves reads without confirming its leadership.
pub const UNCONFIRMED_READ: &str = "unconfirmed read";
/// The flag of a planted bug: votes stay in memory.
pub const VOLATILE_VOTE: &str = "volatile vote";
/// The flag of a planted bug: a client retries a write with a new sequence number.
pub const RENUMBERED_RETRY: &str = "renumbered retry";
/// The flag of a planted bug: a client names its session after its host, and so uses it again after a crash.
pub const REUSED_SESSION: &str = "reused session";
/// The flag of a planted bug: a spare with an empty log founds a cluster of its own.
pub const SPARE_BOOTSTRAPS: &str = "spare bootstraps";
/// The flag with which every log starts with the same membership entry, instead of one from the node's own `initialize`.
pub const SHARED_FIRST_ENTRY: &str = "shared first entry";

/// openraft draws its election timeouts from the runtime's generator, which this wrapper seeds.
pub(super) type SeededRuntime = DeterministicRng<TokioRuntime>;

openraft::declare_raft_types!(
    /// The types that openraft is generic over.
    pub Types: D = Command, R = Option<KvResponse>, NodeId = NodeId, Node = (), AsyncRuntime = SeededRuntime
);

/// A request in the Raft log.
#[derive(Clone, Debug)]
pub struct Command {
    pub(super) request: KvRequest,
    /// Without an id, each copy of the command in the log takes effect.
    pub(super) id: Option<CommandId>,
}

/// The identity of a command, which all its retries share.
#[derive(Clone, Copy, Debug)]
pub(super) struct CommandId {
    pub(super) client: u64,
    pub(super) sequence: u64,
}

impl fmt::Display for Command {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{:?}", self.request)?;
        if let Some(CommandId { client, sequence }) = self.id {
            write!(f, " as {client:x}#{sequence}")?;
        }
        Ok(())
    }
}
