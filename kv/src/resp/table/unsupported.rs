//! Unsupported Redis 7.0 commands, with the reasons.

/// A group of commands that are unsupported for the same reason.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct UnsupportedGroup {
    /// The reason, as a lowercase clause without a final period.
    pub why: &'static str,
    /// The command names, in uppercase.
    pub names: &'static [&'static str],
}

/// All unsupported commands, grouped by reason.
pub const UNSUPPORTED: &[UnsupportedGroup] = &[
    UnsupportedGroup {
        why: "a command is atomic on one key only",
        names: &["COPY", "MSETNX", "RENAME", "RENAMENX"],
    },
    UnsupportedGroup {
        why: "only string values are supported",
        names: &[
            "BLMOVE",
            "BLMPOP",
            "BLPOP",
            "BRPOP",
            "BRPOPLPUSH",
            "BZMPOP",
            "BZPOPMAX",
            "BZPOPMIN",
            "GEOADD",
            "GEODIST",
            "GEOHASH",
            "GEOPOS",
            "GEORADIUS",
            "GEORADIUSBYMEMBER",
            "GEORADIUSBYMEMBER_RO",
            "GEORADIUS_RO",
            "GEOSEARCH",
            "GEOSEARCHSTORE",
            "HDEL",
            "HEXISTS",
            "HGET",
            "HGETALL",
            "HINCRBY",
            "HINCRBYFLOAT",
            "HKEYS",
            "HLEN",
            "HMGET",
            "HMSET",
            "HRANDFIELD",
            "HSCAN",
            "HSET",
            "HSETNX",
            "HSTRLEN",
            "HVALS",
            "LINDEX",
            "LINSERT",
            "LLEN",
            "LMOVE",
            "LMPOP",
            "LPOP",
            "LPOS",
            "LPUSH",
            "LPUSHX",
            "LRANGE",
            "LREM",
            "LSET",
            "LTRIM",
            "PFADD",
            "PFCOUNT",
            "PFDEBUG",
            "PFMERGE",
            "PFSELFTEST",
            "RPOP",
            "RPOPLPUSH",
            "RPUSH",
            "RPUSHX",
            "SADD",
            "SCARD",
            "SDIFF",
            "SDIFFSTORE",
            "SINTER",
            "SINTERCARD",
            "SINTERSTORE",
            "SISMEMBER",
            "SMEMBERS",
            "SMISMEMBER",
            "SMOVE",
            "SORT",
            "SORT_RO",
            "SPOP",
            "SRANDMEMBER",
            "SREM",
            "SSCAN",
            "SUNION",
            "SUNIONSTORE",
            "XACK",
            "XADD",
            "XAUTOCLAIM",
            "XCLAIM",
            "XDEL",
            "XGROUP",
            "XINFO",
            "XLEN",
            "XPENDING",
            "XRANGE",
            "XREAD",
            "XREADGROUP",
            "XREVRANGE",
            "XSETID",
            "XTRIM",
            "ZADD",
            "ZCARD",
            "ZCOUNT",
            "ZDIFF",
            "ZDIFFSTORE",
            "ZINCRBY",
            "ZINTER",
            "ZINTERCARD",
            "ZINTERSTORE",
            "ZLEXCOUNT",
            "ZMPOP",
            "ZMSCORE",
            "ZPOPMAX",
            "ZPOPMIN",
            "ZRANDMEMBER",
            "ZRANGE",
            "ZRANGEBYLEX",
            "ZRANGEBYSCORE",
            "ZRANGESTORE",
            "ZRANK",
            "ZREM",
            "ZREMRANGEBYLEX",
            "ZREMRANGEBYRANK",
            "ZREMRANGEBYSCORE",
            "ZREVRANGE",
            "ZREVRANGEBYLEX",
            "ZREVRANGEBYSCORE",
            "ZREVRANK",
            "ZSCAN",
            "ZSCORE",
            "ZUNION",
            "ZUNIONSTORE",
        ],
    },
    UnsupportedGroup {
        why: "bit operations and LCS are not supported; GET the value and compute in the client",
        names: &[
            "BITCOUNT",
            "BITFIELD",
            "BITFIELD_RO",
            "BITOP",
            "BITPOS",
            "GETBIT",
            "LCS",
            "SETBIT",
        ],
    },
    UnsupportedGroup {
        why: "use `orrery import` and `orrery export` to copy keys from and to Redis, or `orrery backup` and `orrery restore`",
        names: &["DUMP", "MIGRATE", "RESTORE", "RESTORE-ASKING"],
    },
    UnsupportedGroup {
        why: "this command is specific to Redis internals; use INFO to inspect a node",
        names: &["DEBUG", "LOLWUT", "MODULE", "MONITOR", "REPLCONF"],
    },
    UnsupportedGroup { why: "only database 0 exists", names: &["MOVE", "SWAPDB"] },
    UnsupportedGroup {
        why: "functions are not supported; use EVAL",
        names: &["FCALL", "FCALL_RO", "FUNCTION"],
    },
    UnsupportedGroup {
        why: "Pub/Sub is not supported",
        names: &[
            "PSUBSCRIBE",
            "PUBLISH",
            "PUBSUB",
            "PUNSUBSCRIBE",
            "SPUBLISH",
            "SSUBSCRIBE",
            "SUBSCRIBE",
            "SUNSUBSCRIBE",
            "UNSUBSCRIBE",
        ],
    },
    UnsupportedGroup {
        why: "replication is leaderless, and each node persists its data in its own journal",
        names: &[
            "BGREWRITEAOF",
            "BGSAVE",
            "FAILOVER",
            "LASTSAVE",
            "PSYNC",
            "REPLICAOF",
            "ROLE",
            "SAVE",
            "SHUTDOWN",
            "SLAVEOF",
            "SYNC",
        ],
    },
];

/// Returns the reason why a Redis command is unsupported, or `None` if the name is not listed.
pub fn why(name: &[u8]) -> Option<&'static str> {
    let is_match = |known: &&str| name.eq_ignore_ascii_case(known.as_bytes());
    UNSUPPORTED.iter().find(|refused| refused.names.iter().any(is_match)).map(|group| group.why)
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use super::*;
    use crate::resp::table::COMMANDS;

    #[test]
    fn unsupported_commands_are_unique_and_not_in_the_table() {
        let mut seen: BTreeSet<&str> = COMMANDS.iter().map(|entry| entry.name).collect();
        for name in UNSUPPORTED.iter().flat_map(|refused| refused.names) {
            assert!(!seen.contains(name.to_lowercase().as_str()), "{name} is supported");
            assert!(seen.insert(name), "{name} is listed twice");
        }
        assert!(why(b"rename").unwrap().contains("one key"));
        assert_eq!(why(b"NOPE"), None);
    }
}
