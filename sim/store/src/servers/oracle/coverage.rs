//! Coverage assertions of the workloads for client sessions.

use strum::{IntoStaticStr, VariantArray};

/// Events that should occur in some runs of a full-server sweep.
#[derive(Clone, Copy, Debug, VariantArray, IntoStaticStr)]
pub enum SessionEvent {
    #[strum(serialize = "session: a command was answered")]
    Answered,
    #[strum(serialize = "session: a command was not applied")]
    NotApplied,
    #[strum(serialize = "session: an outcome was unknown")]
    Unknown,
    #[strum(serialize = "session: an outcome was settled")]
    Settled,
    #[strum(serialize = "session: a key became undecidable")]
    KeyAbandoned,
    /// In the healed cluster, the model checked every command of the differential workload.
    #[strum(serialize = "session: all plans completed")]
    AllPlansCompleted,
    #[strum(serialize = "session: a watched block ran")]
    WatchHeld,
    #[strum(serialize = "session: a watched key changed")]
    Conflict,
    #[strum(serialize = "session: a watched key expired")]
    WatchedKeyExpired,
    #[strum(serialize = "session: a block was aborted")]
    Aborted,
    #[strum(serialize = "session: a script failed")]
    ScriptFailed,
    #[strum(serialize = "session: a script missed its deadline")]
    ScriptTimedOut,
    #[strum(serialize = "session: the script caches were checked")]
    ScriptCaches,
    #[strum(serialize = "session: weak reads ran beside a lagging replica")]
    LaggingReplica,
    #[strum(serialize = "session: a contended append succeeded")]
    Appended,
    #[strum(serialize = "session: a contended append was refused")]
    AppendRefused,
}
