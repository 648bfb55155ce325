//! Commands, parsed and validated.

#[cfg(feature = "server")]
pub(crate) mod access;
pub mod client;
pub(crate) mod cluster;
mod hello;
mod parse;
pub(crate) mod reconfigure;
pub mod scan;
pub(crate) mod slowlog;
#[cfg(feature = "server")]
pub(crate) mod statement;
pub(crate) mod value_query;

use std::ops::RangeInclusive;

use self::{
    client::ClientCommand, cluster::ClusterCommand, scan::Scan, slowlog::SlowCommand,
    value_query::ValueQuery,
};
use super::{
    error::integer,
    table::spec::CommandSpec,
    ttl::{Expiry, Unit},
};
use crate::core::{
    quorum::Level,
    record::Record,
    types::{Key, NodeId, Value},
};

/// Maximum number of records per `RECORDS LIST`, whose reply is built in one step.
pub const MAX_LISTED_RECORDS: u64 = 256;

/// A parsed and validated command.
#[derive(Clone, Debug)]
pub enum Command<'a> {
    /// `GET key`
    Get(Key),
    /// `SET key value`, `SETEX` and `PSETEX`, with the expiry, if any.
    Set(Key, Value, Option<Expiry>),
    /// `DEL key …`
    Del(Vec<Key>),
    /// `EXISTS key …`
    Exists(Vec<Key>),
    /// `MGET key …`
    Mget(Vec<Key>),
    /// `MSET key value …`
    Mset(Vec<(Key, Value)>),
    /// `STRLEN key`, `TYPE key` and other commands that query a property of a value.
    Look(Key, ValueQuery),
    /// `TTL key` and `PTTL key`
    Left(Key, Unit),
    /// `PING [text]`
    Ping(Option<&'a [u8]>),
    /// `ECHO text`
    Echo(&'a [u8]),
    /// `HELLO [2|3] [SETNAME name]`
    Hello(Option<u8>, Option<&'a [u8]>),
    /// `COMMAND …`
    Commands(CommandQuery<'a>),
    /// `INFO [section …]`
    Info(Vec<&'a [u8]>),
    /// `CLIENT …`
    Client(ClientCommand<'a>),
    /// A Redis command that succeeds but has no effect, such as `SELECT 0`.
    Accepted,
    /// `CLUSTER …`
    Cluster(ClusterCommand<'a>),
    /// `WAIT replicas timeout`
    Wait,
    /// `TIME`
    Time,
    /// `SLOWLOG …` and `LATENCY …`
    Slow(SlowCommand<'a>),
    /// `<command> HELP`: lists the command's subcommands.
    Help(&'static CommandSpec),
    /// `CONFIG GET pattern …`
    ConfigGet(Vec<&'a [u8]>),
    /// `DBSIZE`
    Dbsize,
    /// `SCAN cursor [MATCH pattern] [COUNT count] [TYPE type]`
    Scan(Scan),
    /// `KEYS pattern`
    Keys(&'a [u8]),
    /// `RANDOMKEY`
    RandomKey,
    /// `FLUSHALL` and `FLUSHDB`
    Flush,
    /// `QUIT`
    Quit,
    /// `RESET`
    Reset,
    /// `MULTI` and related commands.
    Transaction(Transaction),
    /// `CONSISTENCY [READ level] [WRITE level]`
    Consistency {
        /// The new read level, if given.
        read: Option<Level>,
        /// The new write level, if given.
        write: Option<Level>,
    },
    /// `RING …`
    Ring(RingCommand<'a>),
    /// `RECORDS LIST first last count [after]`
    RecordsList {
        /// The slots to list.
        slots: RangeInclusive<u16>,
        /// The key after which to resume.
        after: Option<Key>,
        /// The maximum number of records; at least 1.
        count: usize,
    },
    /// `RECORDS RESTORE key time node [value [deadline]]`
    RecordsRestore(Key, Record),
}

/// A transaction command.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Transaction {
    /// `MULTI`
    Multi,
    /// `EXEC`
    Exec,
    /// `DISCARD`
    Discard,
    /// `WATCH key …`
    Watch,
    /// `UNWATCH`
    Unwatch,
}

/// A `RING` subcommand.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum RingCommand<'a> {
    /// `RING`: describes the ring.
    Show,
    /// `RING LEAVE id`
    Leave(NodeId),
    /// `RING EVICT id … [FORCE] [ACCEPT-LOSS]`
    Evict {
        /// The members to evict.
        nodes: Vec<NodeId>,
        /// Evict them even if they seem alive.
        force: bool,
        /// The receiving node decides alone, without consensus. Data that only these members held is lost.
        accept_loss: bool,
    },
    /// `RING CANCEL`
    Cancel,
    /// `RING JOIN address`
    Join(&'a str),
}

/// A `COMMAND` subcommand.
#[derive(Clone, Debug)]
pub enum CommandQuery<'a> {
    /// `COMMAND`: the details of all commands.
    All,
    /// `COMMAND COUNT`
    Count,
    /// `COMMAND LIST` without a filter.
    List,
    /// `COMMAND INFO`: the named commands, with `None` for each unknown name.
    Info(Vec<Option<&'static CommandSpec>>),
    /// `COMMAND DOCS`: the named commands, or `None` for all.
    Docs(Option<Vec<&'static CommandSpec>>),
    /// A list that the parser has already computed: the keys among a command's arguments, or the names that a filter selects.
    Keys(Vec<&'a [u8]>),
}

/// Returns whether an option of SET depends on the existing value. [`Command`] cannot represent those.
pub(crate) fn is_conditional_option(word: &[u8]) -> bool {
    ["NX", "XX", "GET", "KEEPTTL", "IFEQ"]
        .iter()
        .any(|option| word.eq_ignore_ascii_case(option.as_bytes()))
}

/// Returns the keys that a script declares, given their number and the arguments after it.
pub(super) fn script_keys<'a>(
    count: &[u8],
    following: impl Iterator<Item = &'a [u8]>,
) -> Option<Vec<&'a [u8]>> {
    let count = usize::try_from(integer(count).ok()?).ok()?;
    Some(following.take(count).collect::<Vec<_>>()).filter(|keys| keys.len() == count)
}
