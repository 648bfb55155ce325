//! The top-level commands.
//!
//! For a command that Redis also has, the flags, categories, tips and key specifications are those of Redis 7.0.

use super::{
    common::{
        ADMIN, ALL_SHARDS_OK, ALL_SHARDS_SUM, EVEN_LOADING, FAST_CONNECTION, FAST_TRANSACTION,
        FLUSHES, HANDSHAKE, KEY, OF_RING, OF_TRANSACTION, PART, READS, READS_STRINGS, SHARDS_OK,
        SHARDS_SUM, SLOW_CONNECTION, SLOW_STRINGS, UNORDERED, UNTIL, VALUE, WRITES, WRITES_STRINGS,
    },
    spec::{Argument, Entry, Word},
    subcommands::{
        LEVELS, OF_CLIENT, OF_CLUSTER, OF_COMMAND, OF_CONFIG, OF_LATENCY, OF_MEMORY, OF_OBJECT,
        OF_RECORDS, OF_RING_ITSELF, OF_SLOWLOG,
    },
};
use crate::resp::ttl::Unit;

/// All commands, with the most frequent first, because lookup is a linear search.
pub const COMMANDS: &[Entry] = &[
    Entry::new(Word::Get, "get", 2, "Get the value of a key")
        .redis("1.0.0", "string")
        .is(READS, READS_STRINGS, &[])
        .keys(1, 1, &["RO", "access"])
        .takes(&[KEY]),
    // Redis's other options are rejected by name.
    Entry::new(Word::Set, "set", -3, "Set the string value of a key")
        .redis("1.0.0", "string")
        .is(WRITES, WRITES_STRINGS, &[])
        .keys(1, 1, &["OW", "update"])
        .takes(&[KEY, VALUE, Argument::of("expiration", "oneof", UNTIL).optional()]),
    Entry::new(Word::Mget, "mget", -2, "Get the values of all the given keys")
        .redis("1.0.0", "string")
        .is(READS, READS_STRINGS, &["request_policy:multi_shard"])
        .keys(-1, 1, &["RO", "access"])
        .costs("O(N) where N is the number of keys to retrieve.")
        .takes(&[KEY.multiple()]),
    Entry::new(Word::Mset, "mset", -3, "Set multiple keys to multiple values")
        .redis("1.0.1", "string")
        .is(WRITES, WRITES_STRINGS, SHARDS_OK)
        .keys(-1, 2, &["OW", "update"])
        .costs("O(N) where N is the number of keys to set.")
        .takes(&[Argument::of("key_value", "block", &[KEY, VALUE]).multiple()]),
    Entry::new(Word::Del, "del", -2, "Delete one or more keys")
        .redis("1.0.0", "generic")
        .is(&["write"], &["@keyspace", "@write", "@slow"], SHARDS_SUM)
        .keys(-1, 1, &["RM", "delete"])
        .costs("O(N) where N is the number of keys; each is read, and then deleted.")
        .takes(&[KEY.multiple()]),
    Entry::new(Word::Exists, "exists", -2, "Count how many of the given keys exist")
        .redis("1.0.0", "generic")
        .is(READS, &["@keyspace", "@read", "@fast"], SHARDS_SUM)
        .keys(-1, 1, &["RO"])
        .costs("O(N) where N is the number of keys to check.")
        .takes(&[KEY.multiple()]),
    Entry::new(Word::Strlen, "strlen", 2, "Get the length of the value stored in a key")
        .redis("2.2.0", "string")
        .is(READS, READS_STRINGS, &[])
        .keys(1, 1, &["RO"])
        .takes(&[KEY]),
    Entry::new(Word::Del, "unlink", -2, "Delete one or more keys; the same as DEL")
        .redis("4.0.0", "generic")
        .is(&["write", "fast"], &["@keyspace", "@write", "@fast"], SHARDS_SUM)
        .keys(-1, 1, &["RM", "delete"])
        .costs("O(N) where N is the number of keys; each is read, and then deleted.")
        .takes(&[KEY.multiple()]),
    Entry::new(Word::Exists, "touch", -2, "Count how many of the given keys exist; the same as EXISTS")
        .redis("3.2.1", "generic")
        .is(READS, &["@keyspace", "@read", "@fast"], SHARDS_SUM)
        .keys(-1, 1, &["RO"])
        .costs("O(N) where N is the number of keys to check.")
        .takes(&[KEY.multiple()]),
    Entry::new(Word::Type, "type", 2, "Get the type of a key: string, or none if it does not exist")
        .redis("1.0.0", "generic")
        .is(READS, &["@keyspace", "@read", "@fast"], &[])
        .keys(1, 1, &["RO"])
        .takes(&[KEY]),
    Entry::new(Word::GetRange, "getrange", 4, "Get a substring of the string stored at a key")
        .redis("2.4.0", "string")
        .is(&["readonly"], SLOW_STRINGS, &[])
        .keys(1, 1, &["RO", "access"])
        .takes(PART),
    Entry::new(Word::GetRange, "substr", 4, "Get a substring of the string stored at a key")
        .redis("1.0.0", "string")
        .is(&["readonly"], SLOW_STRINGS, &[])
        .keys(1, 1, &["RO", "access"])
        .takes(PART),
    Entry::new(Word::SetFor(Unit::Seconds), "setex", 4, "Set the value and expiration of a key")
        .redis("2.0.0", "string")
        .is(WRITES, WRITES_STRINGS, &[])
        .keys(1, 1, &["OW", "update"])
        .takes(&[KEY, Argument::new("seconds", "integer"), VALUE]),
    Entry::new(
        Word::SetFor(Unit::Milliseconds),
        "psetex",
        4,
        "Set the value and expiration in milliseconds of a key",
    )
    .redis("2.6.0", "string")
    .is(WRITES, WRITES_STRINGS, &[])
    .keys(1, 1, &["OW", "update"])
    .takes(&[KEY, Argument::new("milliseconds", "integer"), VALUE]),
    Entry::new(Word::Left(Unit::Seconds), "ttl", 2, "Get the time to live for a key in seconds")
        .redis("1.0.0", "generic")
        .is(READS, &["@keyspace", "@read", "@fast"], &["nondeterministic_output"])
        .keys(1, 1, &["RO", "access"])
        .takes(&[KEY]),
    Entry::new(
        Word::Left(Unit::Milliseconds),
        "pttl",
        2,
        "Get the time to live for a key in milliseconds",
    )
    .redis("2.6.0", "generic")
    .is(READS, &["@keyspace", "@read", "@fast"], &["nondeterministic_output"])
    .keys(1, 1, &["RO", "access"])
    .takes(&[KEY]),
    Entry::new(
        Word::Ends(Unit::Seconds),
        "expiretime",
        2,
        "Get the expiration Unix timestamp for a key",
    )
    .redis("7.0.0", "generic")
    .is(READS, &["@keyspace", "@read", "@fast"], &[])
    .keys(1, 1, &["RO", "access"])
    .takes(&[KEY]),
    Entry::new(
        Word::Ends(Unit::Milliseconds),
        "pexpiretime",
        2,
        "Get the expiration Unix timestamp for a key in milliseconds",
    )
    .redis("7.0.0", "generic")
    .is(READS, &["@keyspace", "@read", "@fast"], &[])
    .keys(1, 1, &["RO", "access"])
    .takes(&[KEY]),
    Entry::new(Word::Ping, "ping", -1, "Ping the server")
        .redis("1.0.0", "connection")
        .is(&["fast"], FAST_CONNECTION, ALL_SHARDS_OK)
        .takes(&[Argument::new("message", "string").optional()]),
    Entry::new(Word::Echo, "echo", 2, "Echo the given string")
        .redis("1.0.0", "connection")
        .is(&["loading", "stale", "fast"], FAST_CONNECTION, &[])
        .takes(&[Argument::new("message", "string")]),
    Entry::new(
        Word::Hello,
        "hello",
        -1,
        "Select the protocol version, and optionally name the connection",
    )
    .redis("6.0.0", "connection")
    .is(HANDSHAKE, FAST_CONNECTION, &[])
    .takes(&[Argument::of(
        "arguments",
        "block",
        &[
            Argument::new("protover", "integer"),
            Argument::new("clientname", "string").after("SETNAME").optional(),
        ],
    )
    .optional()]),
    Entry::new(Word::Command, "command", -1, "Get array of command details")
        .redis("2.8.13", "server")
        .is(EVEN_LOADING, SLOW_CONNECTION, UNORDERED)
        .costs("O(N) where N is the total number of commands")
        .with(OF_COMMAND),
    Entry::new(
        Word::Info,
        "info",
        -1,
        "Get information and statistics about this node",
    )
    .redis("1.0.0", "server")
    .is(
        EVEN_LOADING,
        &["@slow", "@dangerous"],
        &["nondeterministic_output", "request_policy:all_shards", "response_policy:special"],
    )
    .takes(&[Argument::new("section", "string").optional().multiple()]),
    Entry::new(Word::Client, "client", -2, "A container for client connection commands")
        .redis("2.4.0", "connection")
        .is(&[], &["@slow"], &[])
        .with(OF_CLIENT),
    Entry::new(Word::Select, "select", 2, "Select a database; only database 0 exists")
        .redis("1.0.0", "connection")
        .is(&["loading", "stale", "fast"], FAST_CONNECTION, &[])
        .takes(&[Argument::new("index", "integer")]),
    Entry::new(Word::Config, "config", -2, "A container for server configuration commands")
        .redis("2.0.0", "server")
        .is(&[], &["@slow"], &[])
        .with(OF_CONFIG),
    Entry::new(Word::Cluster, "cluster", -2, "A container for cluster commands")
        .redis("3.0.0", "cluster")
        .is(&[], &["@slow"], &[])
        .costs("Depends on subcommand.")
        .with(OF_CLUSTER),
    Entry::new(Word::Accepted, "readonly", 1, "No effect: every node serves every key")
        .redis("3.0.0", "cluster")
        .is(&["loading", "stale", "fast"], FAST_CONNECTION, &[]),
    Entry::new(Word::Accepted, "readwrite", 1, "No effect: every node serves every key")
        .redis("3.0.0", "cluster")
        .is(&["loading", "stale", "fast"], FAST_CONNECTION, &[]),
    Entry::new(Word::Accepted, "asking", 1, "No effect: nodes never redirect clients")
        .redis("3.0.0", "cluster")
        .is(&["fast"], FAST_CONNECTION, &[]),
    Entry::new(Word::Object, "object", -2, "A container for object introspection commands")
        .redis("2.2.3", "generic")
        .is(&[], &["@slow"], &[])
        .costs("Depends on subcommand.")
        .with(OF_OBJECT),
    Entry::new(Word::Memory, "memory", -2, "A container for memory diagnostics commands")
        .redis("4.0.0", "server")
        .is(&[], &["@slow"], &[])
        .costs("Depends on subcommand.")
        .with(OF_MEMORY),
    Entry::new(Word::Slowlog, "slowlog", -2, "A container for slow log commands")
        .redis("2.2.12", "server")
        .is(&[], &["@slow"], &[])
        .costs("Depends on subcommand.")
        .with(OF_SLOWLOG),
    Entry::new(Word::Latency, "latency", -2, "A container for latency diagnostics commands")
        .redis("2.8.13", "server")
        .is(&[], &["@slow"], &[])
        .costs("Depends on subcommand.")
        .with(OF_LATENCY),
    Entry::new(
        Word::Wait,
        "wait",
        3,
        "Get the number of other replicas known to have this connection's acknowledged writes; never blocks",
    )
    .redis("3.0.0", "generic")
    .is(&["noscript"], SLOW_CONNECTION, &["request_policy:all_shards", "response_policy:agg_min"])
    .takes(&[Argument::new("numreplicas", "integer"), Argument::new("timeout", "integer")]),
    Entry::new(Word::Time, "time", 1, "Get this node's current time")
        .redis("2.6.0", "server")
        .is(&["loading", "stale", "fast"], &["@fast"], &["nondeterministic_output"]),
    Entry::new(Word::Dbsize, "dbsize", 1, "Get the number of keys on this node")
        .redis("1.0.0", "server")
        .is(READS, &["@keyspace", "@read", "@fast"], ALL_SHARDS_SUM),
    Entry::new(
        Word::RandomKey,
        "randomkey",
        1,
        "Get a random key from this node",
    )
    .redis("1.0.0", "generic")
    .is(
        &["readonly"],
        &["@keyspace", "@read", "@slow"],
        &["request_policy:all_shards", "nondeterministic_output"],
    ),
    Entry::new(Word::Scan, "scan", -2, "Iterate over the keys of the cluster")
        .redis("2.8.0", "generic")
        .is(
            &["readonly"],
            &["@keyspace", "@read", "@slow"],
            &["nondeterministic_output", "request_policy:special", "response_policy:special"],
        )
        .costs("O(1) for every call. O(N) for a complete iteration.")
        .takes(&[
            Argument::new("cursor", "integer"),
            Argument::new("pattern", "pattern").after("MATCH").optional(),
            Argument::new("count", "integer").after("COUNT").optional(),
            Argument::new("type", "string").after("TYPE").optional(),
        ]),
    Entry::new(Word::Keys, "keys", 2, "Get all keys in the cluster that match a pattern")
        .redis("1.0.0", "generic")
        .is(
            &["readonly"],
            &["@keyspace", "@read", "@slow", "@dangerous"],
            &["request_policy:all_shards", "nondeterministic_output_order"],
        )
        .costs("O(N) where N is the number of keys; every slot is listed.")
        .takes(&[Argument::new("pattern", "pattern")]),
    Entry::new(Word::Flush, "flushall", -1, "Delete all keys in the cluster; needs --allow-flush")
        .redis("1.0.0", "server")
        .is(&["write"], &["@keyspace", "@write", "@slow", "@dangerous"], ALL_SHARDS_OK)
        .costs("O(N) where N is the number of keys; each is deleted individually.")
        .takes(&[Argument::of("flush-type", "oneof", FLUSHES).optional()]),
    Entry::new(Word::Flush, "flushdb", -1, "Delete all keys in the cluster; needs --allow-flush")
        .redis("1.0.0", "server")
        .is(&["write"], &["@keyspace", "@write", "@slow", "@dangerous"], ALL_SHARDS_OK)
        .costs("O(N) where N is the number of keys; each is deleted individually.")
        .takes(&[Argument::of("flush-type", "oneof", FLUSHES).optional()]),
    Entry::new(Word::Quit, "quit", -1, "Close the connection").redis("1.0.0", "connection").is(
        HANDSHAKE,
        FAST_CONNECTION,
        &[],
    ),
    Entry::new(Word::Reset, "reset", 1, "Reset the connection").redis("6.2.0", "connection").is(
        HANDSHAKE,
        FAST_CONNECTION,
        &[],
    ),
    Entry::new(
        Word::Multi,
        "multi",
        1,
        "Start a transaction block; transactions are not supported, so every command in it is rejected",
    )
    .redis("1.2.0", "transactions")
    .is(OF_TRANSACTION, FAST_TRANSACTION, &[]),
    Entry::new(Word::Exec, "exec", 1, "End a transaction block; fails unless the block is empty")
        .redis("1.2.0", "transactions")
        .is(&["noscript", "loading", "stale", "skip_slowlog"], &["@slow", "@transaction"], &[]),
    Entry::new(Word::Discard, "discard", 1, "Discard a transaction block")
        .redis("2.0.0", "transactions")
        .is(OF_TRANSACTION, FAST_TRANSACTION, &[]),
    Entry::new(Word::Watch, "watch", -2, "Always fails: transactions are not supported")
        .redis("2.2.0", "transactions")
        .is(OF_TRANSACTION, FAST_TRANSACTION, &[])
        .keys(-1, 1, &["RO"])
        .takes(&[KEY.multiple()]),
    Entry::new(Word::Unwatch, "unwatch", 1, "No effect: keys are never watched")
        .redis("2.2.0", "transactions")
        .is(OF_TRANSACTION, FAST_TRANSACTION, &[]),
    Entry::new(
        Word::Consistency,
        "consistency",
        -1,
        "Get or set this connection's consistency levels",
    )
    .is(&["loading", "stale", "fast"], FAST_CONNECTION, &[])
    .takes(&[
        Argument::of("read-level", "oneof", LEVELS).after("READ").optional(),
        Argument::of("write-level", "oneof", LEVELS).after("WRITE").optional(),
    ]),
    Entry::new(Word::Ring, "ring", -1, "Get this node's view of the ring, as JSON")
        .is(OF_RING, ADMIN, &[])
        .costs("O(N) where N is the number of members")
        .with(OF_RING_ITSELF),
    Entry::new(Word::Records, "records", -2, "A container for backup and restore commands")
        .is(&[], ADMIN, &[])
        .with(OF_RECORDS),
];
