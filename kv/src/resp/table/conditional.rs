//! The conditional commands and the script commands.

use super::{
    common::{EXPIRY_OPTIONS, FLUSH_MODES, KEY, VALUE, WRITES, WRITES_STRINGS},
    spec::{Argument, CommandSpec, Strings},
    verb::{
        ScriptVerb::{self, *},
        UpdateVerb::{self, *},
        Verb,
    },
};

const FAST_WRITES: Strings = &["write", "denyoom", "fast"];
const FAST_CHANGES: Strings = &["write", "fast"];
const UPDATES: Strings = &["RW", "access", "update"];
const ALL_NODES_OK: Strings = &["request_policy:all_nodes", "response_policy:all_succeeded"];
const SCRIPTING: Strings = &["@slow", "@scripting"];
const EVAL_FLAGS: Strings =
    &["noscript", "stale", "skip_monitor", "no_mandatory_keys", "movablekeys"];
const EVAL_RO_FLAGS: Strings =
    &["readonly", "noscript", "stale", "skip_monitor", "no_mandatory_keys", "movablekeys"];

const fn token(name: &'static str, word: &'static str) -> Argument {
    Argument::new(name, "pure-token").after(word)
}

const fn integer(name: &'static str) -> Argument {
    Argument::new(name, "integer")
}

/// Returns the expiry options, and one more.
const fn expiry_options(last: Argument) -> [Argument; 5] {
    [EXPIRY_OPTIONS[0], EXPIRY_OPTIONS[1], EXPIRY_OPTIONS[2], EXPIRY_OPTIONS[3], last]
}

const SET_CONDITIONS: &[Argument] = &[
    token("nx", "NX"),
    token("xx", "XX"),
    Argument::new("comparison-value", "string").after("IFEQ"),
];
pub(super) const SET_ARGS: &[Argument] = &[
    KEY,
    VALUE,
    Argument::of("condition", "oneof", SET_CONDITIONS).optional(),
    token("get", "GET").optional(),
    Argument::of("expiration", "oneof", &expiry_options(token("keepttl", "KEEPTTL"))).optional(),
];
const GETEX_ARGS: &[Argument] = &[
    KEY,
    Argument::of("expiration", "oneof", &expiry_options(token("persist", "PERSIST"))).optional(),
];
const TTL_CONDITIONS: &[Argument] =
    &[token("nx", "NX"), token("xx", "XX"), token("gt", "GT"), token("lt", "LT")];
const TTL_CONDITION: Argument = Argument::of("condition", "oneof", TTL_CONDITIONS).optional();

const fn script_args(first: &'static str) -> [Argument; 4] {
    let arg = Argument::new("arg", "string").optional().multiple();
    [Argument::new(first, "string"), integer("numkeys"), KEY.optional().multiple(), arg]
}

/// Defines a fast command that reads and writes the key in its first argument.
pub(super) const fn string(
    verb: UpdateVerb,
    name: &'static str,
    arity: i8,
    since: &'static str,
    summary: &'static str,
) -> CommandSpec {
    CommandSpec::new(Verb::Update(verb), name, arity, summary)
        .redis(since, "string")
        .with_flags(FAST_WRITES, &["@write", "@string", "@fast"], &[])
        .keys(1, 1, UPDATES)
        .with_args(&[KEY])
}

const fn expiry(
    verb: UpdateVerb,
    name: &'static str,
    arity: i8,
    since: &'static str,
    summary: &'static str,
) -> CommandSpec {
    string(verb, name, arity, since, summary)
        .redis(since, "generic")
        .with_flags(FAST_CHANGES, &["@keyspace", "@write", "@fast"], &[])
        .keys(1, 1, &["RW", "update"])
}

const fn script(
    verb: ScriptVerb,
    name: &'static str,
    arity: i8,
    since: &'static str,
    summary: &'static str,
) -> CommandSpec {
    CommandSpec::new(Verb::Script(verb), name, arity, summary)
        .redis(since, "scripting")
        .with_flags(EVAL_FLAGS, SCRIPTING, &[])
        .with_complexity("Depends on the script that is executed.")
}

pub(super) const INCR: CommandSpec =
    string(Incr, "incr", 2, "1.0.0", "Increment the integer value of a key by one");
pub(super) const DECR: CommandSpec =
    string(Decr, "decr", 2, "1.0.0", "Decrement the integer value of a key by one");
pub(super) const INCRBY: CommandSpec =
    string(IncrBy, "incrby", 3, "1.0.0", "Add to the integer value of a key")
        .with_args(&[KEY, integer("increment")]);
pub(super) const DECRBY: CommandSpec =
    string(DecrBy, "decrby", 3, "1.0.0", "Subtract from the integer value of a key")
        .with_args(&[KEY, integer("decrement")]);
pub(super) const INCRBYFLOAT: CommandSpec =
    string(IncrByFloat, "incrbyfloat", 3, "2.6.0", "Add to the floating-point value of a key")
        .with_args(&[KEY, Argument::new("increment", "double")]);
pub(super) const SETNX: CommandSpec =
    string(SetNx, "setnx", 3, "1.0.0", "Set the value of a key if the key does not exist")
        .keys(1, 1, &["OW", "insert"])
        .with_args(&[KEY, VALUE]);
pub(super) const GETSET: CommandSpec =
    string(GetSet, "getset", 3, "1.0.0", "Set the value of a key, and get its previous value")
        .with_args(&[KEY, VALUE]);
pub(super) const GETDEL: CommandSpec =
    string(GetDel, "getdel", 2, "6.2.0", "Get the value of a key, and delete the key")
        .with_flags(FAST_CHANGES, &["@write", "@string", "@fast"], &[])
        .keys(1, 1, &["RW", "access", "delete"]);
pub(super) const GETEX: CommandSpec =
    string(GetEx, "getex", -2, "6.2.0", "Get the value of a key, and change its expiration")
        .with_flags(FAST_CHANGES, &["@write", "@string", "@fast"], &[])
        .with_args(GETEX_ARGS);
pub(super) const APPEND: CommandSpec =
    string(Append, "append", 3, "2.0.0", "Append to the value of a key")
        .keys(1, 1, &["RW", "insert"])
        .with_args(&[KEY, VALUE]);
pub(super) const SETRANGE: CommandSpec =
    string(SetRange, "setrange", 4, "2.2.0", "Overwrite part of the value of a key")
        .with_flags(WRITES, WRITES_STRINGS, &[])
        .keys(1, 1, &["RW", "update"])
        .with_args(&[KEY, integer("offset"), VALUE]);

pub(super) const EXPIRE: CommandSpec =
    expiry(Expire, "expire", -3, "1.0.0", "Set the time to live of a key in seconds").with_args(&[
        KEY,
        integer("seconds"),
        TTL_CONDITION,
    ]);
pub(super) const PEXPIRE: CommandSpec =
    expiry(PExpire, "pexpire", -3, "2.6.0", "Set the time to live of a key in milliseconds")
        .with_args(&[KEY, integer("milliseconds"), TTL_CONDITION]);
pub(super) const EXPIREAT: CommandSpec =
    expiry(ExpireAt, "expireat", -3, "1.2.0", "Set the expiration of a key as a Unix timestamp")
        .with_args(&[KEY, Argument::new("unix-time-seconds", "unix-time"), TTL_CONDITION]);
pub(super) const PEXPIREAT: CommandSpec = expiry(
    PExpireAt,
    "pexpireat",
    -3,
    "2.6.0",
    "Set the expiration of a key as a Unix timestamp in milliseconds",
)
.with_args(&[KEY, Argument::new("unix-time-milliseconds", "unix-time"), TTL_CONDITION]);
pub(super) const PERSIST: CommandSpec =
    expiry(Persist, "persist", 2, "2.2.0", "Remove the expiration of a key");

pub(super) const EVAL: CommandSpec =
    script(Eval, "eval", -3, "2.6.0", "Run a Lua script on at most one key")
        .with_args(&script_args("script"));
pub(super) const EVALSHA: CommandSpec =
    script(EvalSha, "evalsha", -3, "2.6.0", "Run a cached Lua script on at most one key")
        .with_args(&script_args("sha1"));
pub(super) const EVAL_RO: CommandSpec =
    script(EvalRo, "eval_ro", -3, "7.0.0", "Run a read-only Lua script on at most one key")
        .with_flags(EVAL_RO_FLAGS, SCRIPTING, &[])
        .with_args(&script_args("script"));
pub(super) const EVALSHA_RO: CommandSpec = script(
    EvalShaRo,
    "evalsha_ro",
    -3,
    "7.0.0",
    "Run a cached read-only Lua script on at most one key",
)
.with_flags(EVAL_RO_FLAGS, SCRIPTING, &[])
.with_args(&script_args("sha1"));
pub(super) const SCRIPT: CommandSpec =
    CommandSpec::new(Verb::ScriptContainer, "script", -2, "A container for script cache commands")
        .redis("2.6.0", "scripting")
        .with_flags(&[], &["@slow"], &[])
        .with_complexity("Depends on subcommand.")
        .with_subcommands(SCRIPT_SUBCOMMANDS);

const SCRIPT_SUBCOMMANDS: &[CommandSpec] = &[
    script(Exists, "script|exists", -3, "2.6.0", "Check which scripts this node has cached")
        .with_flags(
            &["noscript"],
            SCRIPTING,
            &["request_policy:all_shards", "response_policy:agg_logical_and"],
        )
        .with_complexity("O(N) where N is the number of scripts to check.")
        .with_args(&[Argument::new("sha1", "string").multiple()]),
    script(
        Flush,
        "script|flush",
        -2,
        "2.6.0",
        "Empty the script caches of this node and of the connected members",
    )
    .with_flags(&["noscript"], SCRIPTING, ALL_NODES_OK)
    .with_complexity("O(N) where N is the number of cached scripts.")
    .with_args(&[Argument::of("flush-type", "oneof", FLUSH_MODES).optional()]),
    script(Load, "script|load", 3, "2.6.0", "Cache a Lua script, and get its SHA-1 digest")
        .with_flags(&["noscript", "stale"], SCRIPTING, ALL_NODES_OK)
        .with_complexity("O(N) where N is the length of the script.")
        .with_args(&[Argument::new("script", "string")]),
];

impl CommandSpec {
    /// Returns the key specification flags of a command whose third argument is its number of keys.
    pub(crate) fn script_key_access(&self) -> Option<Strings> {
        let access = if self.flags.contains(&"readonly") { &["RO", "access"] } else { UPDATES };
        self.flags.contains(&"movablekeys").then_some(access)
    }
}
