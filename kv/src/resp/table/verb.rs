//! Verbs: the identities of commands. A command's verb selects its parser and its handler.

#![allow(missing_docs, reason = "a variant without a description has the name of its command")]

use crate::resp::ttl::Unit;

/// The identity of a command or subcommand. Only synonyms, such as GETRANGE and SUBSTR, share one.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Verb {
    /// A command that parses into a [`Command`](crate::resp::command::Command).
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

/// A command or subcommand that needs neither users nor conditional writes.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum CommandId {
    /// `GET`
    Get,
    /// `SET`
    Set,
    /// `SETEX` and `PSETEX`
    SetFor(Unit),
    /// `TTL` and `PTTL`
    Left(Unit),
    /// `EXPIRETIME` and `PEXPIRETIME`
    Ends(Unit),
    /// `DEL`
    Del,
    /// `EXISTS`
    Exists,
    /// `MGET`
    Mget,
    /// `MSET`
    Mset,
    /// `STRLEN`
    Strlen,
    /// `TYPE`
    Type,
    /// `GETRANGE`, and its old name `SUBSTR`
    GetRange,
    /// `OBJECT` without a subcommand.
    Object,
    /// `OBJECT ENCODING`
    ObjectEncoding,
    /// `MEMORY` without a subcommand.
    Memory,
    /// `MEMORY USAGE`
    MemoryUsage,
    /// `SLOWLOG` without a subcommand.
    Slowlog,
    /// `LATENCY` without a subcommand.
    Latency,
    /// A subcommand of `SLOWLOG` or `LATENCY`.
    SlowAbout(SlowSubcommand),
    /// `WAIT`
    Wait,
    /// `TIME`
    Time,
    /// `CLUSTER` without a subcommand.
    Cluster,
    /// A subcommand of `CLUSTER`.
    ClusterAbout(ClusterSubcommand),
    /// `READONLY`, `READWRITE` and `ASKING`, which succeed but have no effect.
    Accepted,
    /// `PING`
    Ping,
    /// `ECHO`
    Echo,
    /// `HELLO`
    Hello,
    /// `COMMAND`
    Command,
    /// `COMMAND COUNT`
    CommandCount,
    /// `COMMAND DOCS`
    CommandDocs,
    /// `COMMAND GETKEYS`
    CommandGetkeys,
    /// `COMMAND INFO`
    CommandInfo,
    /// `COMMAND LIST`
    CommandList,
    /// `INFO`
    Info,
    /// `CLIENT` without a subcommand.
    Client,
    /// A subcommand of `CLIENT`.
    ClientAbout(ClientSubcommand),
    /// `CLIENT NO-EVICT` and `CLIENT NO-TOUCH`, which succeed but have no effect.
    OnOrOff,
    /// `SELECT`
    Select,
    /// `CONFIG` without a subcommand.
    Config,
    /// `CONFIG GET`
    ConfigGet,
    /// `DBSIZE`
    Dbsize,
    /// `RANDOMKEY`
    RandomKey,
    /// `SCAN`
    Scan,
    /// `KEYS`
    Keys,
    /// `FLUSHALL` and `FLUSHDB`
    Flush,
    /// `QUIT`
    Quit,
    /// `RESET`
    Reset,
    /// `MULTI`
    Multi,
    /// `EXEC`
    Exec,
    /// `DISCARD`
    Discard,
    /// `WATCH`
    Watch,
    /// `UNWATCH`
    Unwatch,
    /// `CONSISTENCY`
    Consistency,
    /// `RING`
    Ring,
    /// `RING CANCEL`
    RingCancel,
    /// `RING EVICT`
    RingEvict,
    /// `RING JOIN`
    RingJoin,
    /// `RING LEAVE`
    RingLeave,
    /// `RECORDS` without a subcommand.
    Records,
    /// `RECORDS LIST`
    RecordsList,
    /// `RECORDS RESTORE`
    RecordsRestore,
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
