//! Arguments, flags, ACL categories and tips that several commands share, as Redis 7.0 names them.

use super::spec::{Argument, Strings};

pub(crate) const KEY: Argument = Argument::new("key", "key");
pub(crate) const VALUE: Argument = Argument::new("value", "string");
pub(crate) const EXPIRY_OPTIONS: &[Argument] = &[
    Argument::new("seconds", "integer").after("EX"),
    Argument::new("milliseconds", "integer").after("PX"),
    Argument::new("unix-time-seconds", "unix-time").after("EXAT"),
    Argument::new("unix-time-milliseconds", "unix-time").after("PXAT"),
];
pub(crate) const FLUSH_MODES: &[Argument] = &[
    Argument::new("async", "pure-token").after("ASYNC"),
    Argument::new("sync", "pure-token").after("SYNC"),
];
pub(crate) const RANGE_ARGS: &[Argument] =
    &[KEY, Argument::new("start", "integer"), Argument::new("end", "integer")];
pub(crate) const NODE: Argument = Argument::new("id", "string");
pub(crate) const NAMES: &[Argument] =
    &[Argument::new("command-name", "string").optional().multiple()];

pub(crate) const READS: Strings = &["readonly", "fast"];
pub(crate) const WRITES: Strings = &["write", "denyoom"];
pub(crate) const LOADING_FLAGS: Strings = &["loading", "stale"];
pub(crate) const HANDSHAKE: Strings =
    &["noscript", "loading", "stale", "fast", "no_auth", "allow_busy"];
pub(crate) const CLIENT_FLAGS: Strings = &["noscript", "loading", "stale"];
pub(crate) const CLIENT_ADMIN_FLAGS: Strings = &["admin", "noscript", "loading", "stale"];
pub(crate) const TRANSACTION_FLAGS: Strings =
    &["noscript", "loading", "stale", "fast", "allow_busy"];
pub(crate) const RING_FLAGS: Strings = &["admin", "noscript"];

pub(crate) const READS_STRINGS: Strings = &["@read", "@string", "@fast"];
pub(crate) const WRITES_STRINGS: Strings = &["@write", "@string", "@slow"];
pub(crate) const SLOW_STRINGS: Strings = &["@read", "@string", "@slow"];
pub(crate) const FAST_CONNECTION: Strings = &["@fast", "@connection"];
pub(crate) const SLOW_CONNECTION: Strings = &["@slow", "@connection"];
pub(crate) const FAST_TRANSACTION: Strings = &["@fast", "@transaction"];
pub(crate) const ADMIN_CONNECTION: Strings = &["@admin", "@slow", "@dangerous", "@connection"];
pub(crate) const ADMIN: Strings = &["@admin", "@slow", "@dangerous"];

pub(crate) const ALL_SHARDS_SUM: Strings =
    &["request_policy:all_shards", "response_policy:agg_sum"];
pub(crate) const ALL_SHARDS_OK: Strings =
    &["request_policy:all_shards", "response_policy:all_succeeded"];
pub(crate) const SHARDS_SUM: Strings = &["request_policy:multi_shard", "response_policy:agg_sum"];
pub(crate) const SHARDS_OK: Strings =
    &["request_policy:multi_shard", "response_policy:all_succeeded"];
pub(crate) const UNORDERED: Strings = &["nondeterministic_output_order"];
