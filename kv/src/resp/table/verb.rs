//! Verbs: the identities of commands. A command's verb selects its parser and its handler.

#![allow(missing_docs, reason = "a variant without a description has the name of its command")]

use crate::resp::ttl::Unit;

/// The identity of a command or subcommand. Only synonyms, such as GETRANGE and SUBSTR, share one.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Verb {
    Get,
    Set,
    /// `SETEX` and `PSETEX`
    SetFor(Unit),
    /// `TTL` and `PTTL`
    Left(Unit),
    /// `EXPIRETIME` and `PEXPIRETIME`
    Ends(Unit),
    Del,
    Unlink,
    Exists,
    Mget,
    Mset,
    Strlen,
    Type,
    /// `GETRANGE`, and its old name `SUBSTR`
    GetRange,
    /// `OBJECT` without a subcommand.
    Object,
    ObjectEncoding,
    /// `MEMORY` without a subcommand.
    Memory,
    MemoryUsage,
    /// `SLOWLOG` without a subcommand.
    Slowlog,
    /// `LATENCY` without a subcommand.
    Latency,
    /// A subcommand of `SLOWLOG` or `LATENCY`.
    SlowAbout(SlowSubcommand),
    Wait,
    Time,
    /// `CLUSTER` without a subcommand.
    Cluster,
    /// A subcommand of `CLUSTER`.
    ClusterAbout(ClusterSubcommand),
    /// `READONLY`, `READWRITE` and `ASKING`, which succeed but have no effect.
    Accepted,
    Ping,
    Echo,
    Command,
    CommandCount,
    CommandDocs,
    CommandGetkeys,
    CommandInfo,
    CommandList,
    Info,
    /// `CLIENT` without a subcommand.
    Client,
    /// A subcommand of `CLIENT`.
    ClientAbout(ClientSubcommand),
    /// `CLIENT NO-EVICT` and `CLIENT NO-TOUCH`, which succeed but have no effect.
    OnOrOff,
    Select,
    /// `CONFIG` without a subcommand.
    Config,
    ConfigGet,
    Dbsize,
    RandomKey,
    Scan,
    Keys,
    /// `FLUSHALL` and `FLUSHDB`
    Flush,
    Quit,
    Reset,
    Multi,
    Exec,
    Discard,
    Watch,
    Unwatch,
    Consistency,
    Ring,
    RingCancel,
    RingEvict,
    RingJoin,
    RingLeave,
    /// `RECORDS` without a subcommand.
    Records,
    RecordsList,
    RecordsRestore,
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
pub enum AdminVerb {
    RingUpgrade,
    RingRebalance,
    RingLimits,
    RingLeaveZone,
}

/// The identifier of a `CLIENT` subcommand.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ClientSubcommand {
    /// `SETNAME`
    SetName,
    /// `GETNAME`
    GetName,
    /// `SETINFO`
    SetInfo,
    /// `ID`
    Id,
    /// `REPLY`
    Reply,
    /// `DEADLINE`
    Deadline,
    /// `INFO`
    Info,
    /// `LIST`
    List,
    /// `KILL`
    Kill,
}

/// The identifier of a `SLOWLOG` or `LATENCY` subcommand.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum SlowSubcommand {
    /// `SLOWLOG GET`
    Commands,
    /// `SLOWLOG LEN`
    Count,
    /// `SLOWLOG RESET`
    Forget,
    /// `LATENCY LATEST`
    Latest,
    /// `LATENCY HISTORY`
    History,
    /// `LATENCY RESET`
    ForgetEvents,
}

/// The identifier of a `CLUSTER` subcommand.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ClusterSubcommand {
    /// `SLOTS`
    Slots,
    /// `SHARDS`
    Shards,
    /// `NODES`
    Nodes,
    /// `MYID`
    MyId,
    /// `INFO`
    Info,
    /// `KEYSLOT`
    KeySlot,
    /// `COUNTKEYSINSLOT`
    CountKeysInSlot,
    /// `GETKEYSINSLOT`
    GetKeysInSlot,
    /// `COUNT-FAILURE-REPORTS`
    CountFailureReports,
}
