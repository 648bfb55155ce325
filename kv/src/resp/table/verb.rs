//! Verbs: the identities of commands. A command's verb selects its parser and its handler.

#![allow(missing_docs, reason = "a variant without a description has the name of its command")]

use super::spec::CommandId;

/// The identity of a command or subcommand. Only synonyms, such as GETRANGE and SUBSTR, share one.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum Verb {
    /// The command after which this id is named. It parses into a [`Command`](crate::resp::command::Command).
    Basic(CommandId),
    Unlink,
    /// `ACL` without a subcommand.
    AclContainer,
    /// `SCRIPT` without a subcommand.
    ScriptContainer,
    Update(UpdateVerb),
    Script(ScriptVerb),
    Access(AccessVerb),
    Admin(AdminVerb),
}

/// A conditional command on one key. It also runs in transactions and scripts.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum UpdateVerb {
    Incr,
    Decr,
    IncrBy,
    DecrBy,
    IncrByFloat,
    SetNx,
    GetSet,
    GetDel,
    GetEx,
    Append,
    SetRange,
    Expire,
    PExpire,
    ExpireAt,
    PExpireAt,
    Persist,
}

/// EVAL, its variants, and the subcommands of SCRIPT.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum ScriptVerb {
    Eval,
    EvalRo,
    EvalSha,
    EvalShaRo,
    Exists,
    Flush,
    Load,
}

/// A command that names or concerns users.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum AccessVerb {
    Auth,
    Hello,
    ClientKill,
    AclCat,
    AclGenPass,
    AclList,
    AclLoad,
    AclLog,
    AclUsers,
    AclWhoAmI,
}

/// A command without keys that a node answers at once.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum AdminVerb {
    RingUpgrade,
    RingRebalance,
    RingLimits,
    RingLeaveZone,
}
