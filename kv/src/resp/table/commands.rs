//! The top-level commands.
//!
//! For a command that Redis also has, the flags, categories, tips and key specifications are those of Redis 7.0.

use super::{
    access::{ACL, AUTH, HELLO_AUTH},
    common::{
        ADMIN, ALL_SHARDS_OK, ALL_SHARDS_SUM, FAST_CONNECTION, FAST_TRANSACTION, FLUSH_MODES,
        HANDSHAKE, KEY, LOADING_FLAGS, RANGE_ARGS, READS, READS_STRINGS, RING_FLAGS, SHARDS_OK,
        SHARDS_SUM, SLOW_CONNECTION, SLOW_STRINGS, TRANSACTION_FLAGS, UNORDERED, VALUE, WRITES,
        WRITES_STRINGS,
    },
    conditional,
    spec::{Argument, CommandSpec},
    subcommands::{
        CLIENT_SUBCOMMANDS, CLUSTER_SUBCOMMANDS, COMMAND_SUBCOMMANDS, CONFIG_SUBCOMMANDS,
        LATENCY_SUBCOMMANDS, LEVELS, MEMORY_SUBCOMMANDS, OBJECT_SUBCOMMANDS, RECORDS_SUBCOMMANDS,
        RING_SUBCOMMANDS, SLOWLOG_SUBCOMMANDS,
    },
    verb::{AccessVerb, Verb},
};
use crate::resp::ttl::Unit;

/// The specifications of all commands.
pub const COMMANDS: &[CommandSpec] = &[
    CommandSpec::new(Verb::Get, "get", 2, "Get the value of a key")
        .redis("1.0.0", "string")
        .with_flags(READS, READS_STRINGS, &[])
        .keys(1, 1, &["RO", "access"])
        .with_args(&[KEY]),
    CommandSpec::new(Verb::Set, "set", -3, "Set the string value of a key")
        .redis("1.0.0", "string")
        .with_flags(WRITES, WRITES_STRINGS, &[])
        .keys(1, 1, &["OW", "update"])
        .with_args(conditional::SET_ARGS),
    conditional::INCR,
    CommandSpec::new(Verb::Mget, "mget", -2, "Get the values of all the given keys")
        .redis("1.0.0", "string")
        .with_flags(READS, READS_STRINGS, &["request_policy:multi_shard"])
        .keys(-1, 1, &["RO", "access"])
        .with_complexity("O(N) where N is the number of keys to retrieve.")
        .with_args(&[KEY.multiple()]),
    CommandSpec::new(Verb::Mset, "mset", -3, "Set multiple keys to multiple values")
        .redis("1.0.1", "string")
        .with_flags(WRITES, WRITES_STRINGS, SHARDS_OK)
        .keys(-1, 2, &["OW", "update"])
        .with_complexity("O(N) where N is the number of keys to set.")
        .with_args(&[Argument::of("key_value", "block", &[KEY, VALUE]).multiple()]),
    CommandSpec::new(Verb::Del, "del", -2, "Delete one or more keys")
        .redis("1.0.0", "generic")
        .with_flags(&["write"], &["@keyspace", "@write", "@slow"], SHARDS_SUM)
        .keys(-1, 1, &["RM", "delete"])
        .with_complexity("O(N) where N is the number of keys; each is read, and then deleted.")
        .with_args(&[KEY.multiple()]),
    CommandSpec::new(Verb::Exists, "exists", -2, "Count how many of the given keys exist")
        .redis("1.0.0", "generic")
        .with_flags(READS, &["@keyspace", "@read", "@fast"], SHARDS_SUM)
        .keys(-1, 1, &["RO"])
        .with_complexity("O(N) where N is the number of keys to check.")
        .with_args(&[KEY.multiple()]),
    CommandSpec::new(Verb::Strlen, "strlen", 2, "Get the length of the value stored in a key")
        .redis("2.2.0", "string")
        .with_flags(READS, READS_STRINGS, &[])
        .keys(1, 1, &["RO"])
        .with_args(&[KEY]),
    CommandSpec::new(Verb::Unlink, "unlink", -2, "Delete one or more keys with plain writes; the count is not atomic")
        .redis("4.0.0", "generic")
        .with_flags(&["write", "fast"], &["@keyspace", "@write", "@fast"], SHARDS_SUM)
        .keys(-1, 1, &["RM", "delete"])
        .with_complexity("O(N) where N is the number of keys; each is read, and then deleted.")
        .with_args(&[KEY.multiple()]),
    CommandSpec::new(Verb::Exists, "touch", -2, "Count how many of the given keys exist; the same as EXISTS")
        .redis("3.2.1", "generic")
        .with_flags(READS, &["@keyspace", "@read", "@fast"], SHARDS_SUM)
        .keys(-1, 1, &["RO"])
        .with_complexity("O(N) where N is the number of keys to check.")
        .with_args(&[KEY.multiple()]),
    CommandSpec::new(Verb::Type, "type", 2, "Get the type of a key: string, or none if it does not exist")
        .redis("1.0.0", "generic")
        .with_flags(READS, &["@keyspace", "@read", "@fast"], &[])
        .keys(1, 1, &["RO"])
        .with_args(&[KEY]),
    CommandSpec::new(Verb::GetRange, "getrange", 4, "Get a substring of the string stored at a key")
        .redis("2.4.0", "string")
        .with_flags(&["readonly"], SLOW_STRINGS, &[])
        .keys(1, 1, &["RO", "access"])
        .with_args(RANGE_ARGS),
    CommandSpec::new(Verb::GetRange, "substr", 4, "Get a substring of the string stored at a key")
        .redis("1.0.0", "string")
        .with_flags(&["readonly"], SLOW_STRINGS, &[])
        .keys(1, 1, &["RO", "access"])
        .with_args(RANGE_ARGS),
    CommandSpec::new(Verb::SetFor(Unit::Seconds), "setex", 4, "Set the value and expiration of a key")
        .redis("2.0.0", "string")
        .with_flags(WRITES, WRITES_STRINGS, &[])
        .keys(1, 1, &["OW", "update"])
        .with_args(&[KEY, Argument::new("seconds", "integer"), VALUE]),
    CommandSpec::new(
        Verb::SetFor(Unit::Milliseconds),
        "psetex",
        4,
        "Set the value and expiration in milliseconds of a key",
    )
    .redis("2.6.0", "string")
    .with_flags(WRITES, WRITES_STRINGS, &[])
    .keys(1, 1, &["OW", "update"])
    .with_args(&[KEY, Argument::new("milliseconds", "integer"), VALUE]),
    CommandSpec::new(Verb::Left(Unit::Seconds), "ttl", 2, "Get the time to live for a key in seconds")
        .redis("1.0.0", "generic")
        .with_flags(READS, &["@keyspace", "@read", "@fast"], &["nondeterministic_output"])
        .keys(1, 1, &["RO", "access"])
        .with_args(&[KEY]),
    CommandSpec::new(
        Verb::Left(Unit::Milliseconds),
        "pttl",
        2,
        "Get the time to live for a key in milliseconds",
    )
    .redis("2.6.0", "generic")
    .with_flags(READS, &["@keyspace", "@read", "@fast"], &["nondeterministic_output"])
    .keys(1, 1, &["RO", "access"])
    .with_args(&[KEY]),
    CommandSpec::new(
        Verb::Ends(Unit::Seconds),
        "expiretime",
        2,
        "Get the expiration Unix timestamp for a key",
    )
    .redis("7.0.0", "generic")
    .with_flags(READS, &["@keyspace", "@read", "@fast"], &[])
    .keys(1, 1, &["RO", "access"])
    .with_args(&[KEY]),
    CommandSpec::new(
        Verb::Ends(Unit::Milliseconds),
        "pexpiretime",
        2,
        "Get the expiration Unix timestamp for a key in milliseconds",
    )
    .redis("7.0.0", "generic")
    .with_flags(READS, &["@keyspace", "@read", "@fast"], &[])
    .keys(1, 1, &["RO", "access"])
    .with_args(&[KEY]),
    conditional::EVALSHA,
    conditional::INCRBY,
    conditional::EXPIRE,
    conditional::PEXPIRE,
    conditional::DECR,
    conditional::DECRBY,
    conditional::INCRBYFLOAT,
    conditional::SETNX,
    conditional::GETSET,
    conditional::GETDEL,
    conditional::GETEX,
    conditional::APPEND,
    conditional::SETRANGE,
    conditional::EXPIREAT,
    conditional::PEXPIREAT,
    conditional::PERSIST,
    conditional::EVAL,
    conditional::EVAL_RO,
    conditional::EVALSHA_RO,
    conditional::SCRIPT,
    CommandSpec::new(Verb::Ping, "ping", -1, "Ping the server")
        .redis("1.0.0", "connection")
        .with_flags(&["fast"], FAST_CONNECTION, ALL_SHARDS_OK)
        .with_args(&[Argument::new("message", "string").optional()]),
    CommandSpec::new(Verb::Echo, "echo", 2, "Echo the given string")
        .redis("1.0.0", "connection")
        .with_flags(&["loading", "stale", "fast"], FAST_CONNECTION, &[])
        .with_args(&[Argument::new("message", "string")]),
    CommandSpec::new(
        Verb::Access(AccessVerb::Hello),
        "hello",
        -1,
        "Select the protocol version, and optionally authenticate and name the connection",
    )
    .redis("6.0.0", "connection")
    .with_flags(HANDSHAKE, FAST_CONNECTION, &[])
    .with_args(&[Argument::of(
        "arguments",
        "block",
        &[
            Argument::new("protover", "integer"),
            HELLO_AUTH,
            Argument::new("clientname", "string").after("SETNAME").optional(),
        ],
    )
    .optional()]),
    AUTH,
    ACL,
    CommandSpec::new(Verb::Command, "command", -1, "Get array of command details")
        .redis("2.8.13", "server")
        .with_flags(LOADING_FLAGS, SLOW_CONNECTION, UNORDERED)
        .with_complexity("O(N) where N is the total number of commands")
        .with_subcommands(COMMAND_SUBCOMMANDS),
    CommandSpec::new(
        Verb::Info,
        "info",
        -1,
        "Get information and statistics about this node",
    )
    .redis("1.0.0", "server")
    .with_flags(
        LOADING_FLAGS,
        &["@slow", "@dangerous"],
        &["nondeterministic_output", "request_policy:all_shards", "response_policy:special"],
    )
    .with_args(&[Argument::new("section", "string").optional().multiple()]),
    CommandSpec::new(Verb::Client, "client", -2, "A container for client connection commands")
        .redis("2.4.0", "connection")
        .with_flags(&[], &["@slow"], &[])
        .with_subcommands(CLIENT_SUBCOMMANDS),
    CommandSpec::new(Verb::Select, "select", 2, "Select a database; only database 0 exists")
        .redis("1.0.0", "connection")
        .with_flags(&["loading", "stale", "fast"], FAST_CONNECTION, &[])
        .with_args(&[Argument::new("index", "integer")]),
    CommandSpec::new(Verb::Config, "config", -2, "A container for server configuration commands")
        .redis("2.0.0", "server")
        .with_flags(&[], &["@slow"], &[])
        .with_subcommands(CONFIG_SUBCOMMANDS),
    CommandSpec::new(Verb::Cluster, "cluster", -2, "A container for cluster commands")
        .redis("3.0.0", "cluster")
        .with_flags(&[], &["@slow"], &[])
        .with_complexity("Depends on subcommand.")
        .with_subcommands(CLUSTER_SUBCOMMANDS),
    CommandSpec::new(Verb::Accepted, "readonly", 1, "No effect: every node serves every key")
        .redis("3.0.0", "cluster")
        .with_flags(&["loading", "stale", "fast"], FAST_CONNECTION, &[]),
    CommandSpec::new(Verb::Accepted, "readwrite", 1, "No effect: every node serves every key")
        .redis("3.0.0", "cluster")
        .with_flags(&["loading", "stale", "fast"], FAST_CONNECTION, &[]),
    CommandSpec::new(Verb::Accepted, "asking", 1, "No effect: nodes never redirect clients")
        .redis("3.0.0", "cluster")
        .with_flags(&["fast"], FAST_CONNECTION, &[]),
    CommandSpec::new(Verb::Object, "object", -2, "A container for object introspection commands")
        .redis("2.2.3", "generic")
        .with_flags(&[], &["@slow"], &[])
        .with_complexity("Depends on subcommand.")
        .with_subcommands(OBJECT_SUBCOMMANDS),
    CommandSpec::new(Verb::Memory, "memory", -2, "A container for memory diagnostics commands")
        .redis("4.0.0", "server")
        .with_flags(&[], &["@slow"], &[])
        .with_complexity("Depends on subcommand.")
        .with_subcommands(MEMORY_SUBCOMMANDS),
    CommandSpec::new(Verb::Slowlog, "slowlog", -2, "A container for slow log commands")
        .redis("2.2.12", "server")
        .with_flags(&[], &["@slow"], &[])
        .with_complexity("Depends on subcommand.")
        .with_subcommands(SLOWLOG_SUBCOMMANDS),
    CommandSpec::new(Verb::Latency, "latency", -2, "A container for latency diagnostics commands")
        .redis("2.8.13", "server")
        .with_flags(&[], &["@slow"], &[])
        .with_complexity("Depends on subcommand.")
        .with_subcommands(LATENCY_SUBCOMMANDS),
    CommandSpec::new(
        Verb::Wait,
        "wait",
        3,
        "Get the number of other replicas known to have this connection's acknowledged writes; never blocks",
    )
    .redis("3.0.0", "generic")
    .with_flags(&["noscript"], SLOW_CONNECTION, &["request_policy:all_shards", "response_policy:agg_min"])
    .with_args(&[Argument::new("numreplicas", "integer"), Argument::new("timeout", "integer")]),
    CommandSpec::new(Verb::Time, "time", 1, "Get this node's current time")
        .redis("2.6.0", "server")
        .with_flags(&["loading", "stale", "fast"], &["@fast"], &["nondeterministic_output"]),
    CommandSpec::new(Verb::Dbsize, "dbsize", 1, "Get the number of keys")
        .redis("1.0.0", "server")
        .with_flags(READS, &["@keyspace", "@read", "@fast"], ALL_SHARDS_SUM),
    CommandSpec::new(
        Verb::RandomKey,
        "randomkey",
        1,
        "Get a random key from this node",
    )
    .redis("1.0.0", "generic")
    .with_flags(
        &["readonly"],
        &["@keyspace", "@read", "@slow"],
        &["request_policy:all_shards", "nondeterministic_output"],
    ),
    CommandSpec::new(Verb::Scan, "scan", -2, "Iterate over the keys of the cluster")
        .redis("2.8.0", "generic")
        .with_flags(
            &["readonly"],
            &["@keyspace", "@read", "@slow"],
            &["nondeterministic_output", "request_policy:special", "response_policy:special"],
        )
        .with_complexity("O(1) for every call. O(N) for a complete iteration.")
        .with_args(&[
            Argument::new("cursor", "integer"),
            Argument::new("pattern", "pattern").after("MATCH").optional(),
            Argument::new("count", "integer").after("COUNT").optional(),
            Argument::new("type", "string").after("TYPE").optional(),
        ]),
    CommandSpec::new(Verb::Keys, "keys", 2, "Get all keys in the cluster that match a pattern")
        .redis("1.0.0", "generic")
        .with_flags(
            &["readonly"],
            &["@keyspace", "@read", "@slow", "@dangerous"],
            &["request_policy:all_shards", "nondeterministic_output_order"],
        )
        .with_complexity("O(N) where N is the number of keys; every slot is listed.")
        .with_args(&[Argument::new("pattern", "pattern")]),
    CommandSpec::new(Verb::Flush, "flushall", -1, "Delete all keys in the cluster; needs --allow-flush")
        .redis("1.0.0", "server")
        .with_flags(&["write"], &["@keyspace", "@write", "@slow", "@dangerous"], ALL_SHARDS_OK)
        .with_complexity("O(N) where N is the number of keys; each is deleted individually.")
        .with_args(&[Argument::of("flush-type", "oneof", FLUSH_MODES).optional()]),
    CommandSpec::new(Verb::Flush, "flushdb", -1, "Delete all keys in the cluster; needs --allow-flush")
        .redis("1.0.0", "server")
        .with_flags(&["write"], &["@keyspace", "@write", "@slow", "@dangerous"], ALL_SHARDS_OK)
        .with_complexity("O(N) where N is the number of keys; each is deleted individually.")
        .with_args(&[Argument::of("flush-type", "oneof", FLUSH_MODES).optional()]),
    CommandSpec::new(Verb::Quit, "quit", -1, "Close the connection").redis("1.0.0", "connection").with_flags(
        HANDSHAKE,
        FAST_CONNECTION,
        &[],
    ),
    CommandSpec::new(Verb::Reset, "reset", 1, "Reset the connection").redis("6.2.0", "connection").with_flags(
        HANDSHAKE,
        FAST_CONNECTION,
        &[],
    ),
    CommandSpec::new(
        Verb::Multi,
        "multi",
        1,
        "Start a transaction on one key",
    )
    .redis("1.2.0", "transactions")
    .with_flags(TRANSACTION_FLAGS, FAST_TRANSACTION, &[]),
    CommandSpec::new(Verb::Exec, "exec", 1, "Run the commands of a transaction")
        .redis("1.2.0", "transactions")
        .with_flags(&["noscript", "loading", "stale", "skip_slowlog"], &["@slow", "@transaction"], &[]),
    CommandSpec::new(Verb::Discard, "discard", 1, "Discard a transaction block")
        .redis("2.0.0", "transactions")
        .with_flags(TRANSACTION_FLAGS, FAST_TRANSACTION, &[]),
    CommandSpec::new(Verb::Watch, "watch", -2, "Make the next transaction fail if its key changes")
        .redis("2.2.0", "transactions")
        .with_flags(TRANSACTION_FLAGS, FAST_TRANSACTION, &[])
        .keys(-1, 1, &["RO"])
        .with_args(&[KEY.multiple()]),
    CommandSpec::new(Verb::Unwatch, "unwatch", 1, "Stop watching the key")
        .redis("2.2.0", "transactions")
        .with_flags(TRANSACTION_FLAGS, FAST_TRANSACTION, &[]),
    CommandSpec::new(
        Verb::Consistency,
        "consistency",
        -1,
        "Get or set this connection's consistency levels",
    )
    .with_flags(&["loading", "stale", "fast"], FAST_CONNECTION, &[])
    .with_args(&[
        Argument::of("read-level", "oneof", LEVELS).after("READ").optional(),
        Argument::of("write-level", "oneof", LEVELS).after("WRITE").optional(),
    ]),
    CommandSpec::new(Verb::Ring, "ring", -1, "Get this node's view of the ring, as JSON")
        .with_flags(RING_FLAGS, ADMIN, &[])
        .with_complexity("O(N) where N is the number of members")
        .with_subcommands(RING_SUBCOMMANDS),
    CommandSpec::new(Verb::Records, "records", -2, "A container for backup and restore commands")
        .with_flags(&[], ADMIN, &[])
        .with_subcommands(RECORDS_SUBCOMMANDS),
];
