//! Commands of Redis 7.0 that are not here, and why.

/// Why some commands are not here.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Refused {
    /// What they have in common, as a sentence without its end.
    pub why: &'static str,
    /// Their names, in capitals.
    pub names: &'static [&'static str],
}

/// All of them.
pub const REFUSED: &[Refused] = &[
    Refused {
        why: "it writes what depends on what it reads, and there are no conditional writes here",
        names: &[
            "APPEND",
            "BITFIELD",
            "BITOP",
            "COPY",
            "DECR",
            "DECRBY",
            "EXPIRE",
            "EXPIREAT",
            "GETDEL",
            "GETEX",
            "GETSET",
            "INCR",
            "INCRBY",
            "INCRBYFLOAT",
            "MSETNX",
            "PERSIST",
            "PEXPIRE",
            "PEXPIREAT",
            "RENAME",
            "RENAMENX",
            "SETBIT",
            "SETNX",
            "SETRANGE",
        ],
    },
    Refused {
        why: "a value is a string here",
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
    Refused {
        why: "a client can get the value and look into it",
        names: &["BITCOUNT", "BITFIELD_RO", "BITPOS", "GETBIT", "LCS"],
    },
    Refused {
        why: "a backup has all keys, and can be restored into any cluster",
        names: &["DUMP", "MIGRATE", "RESTORE", "RESTORE-ASKING"],
    },
    Refused {
        why: "it looks into a server of Redis; INFO tells what there is to be known here",
        names: &["DEBUG", "LOLWUT", "MODULE", "MONITOR", "REPLCONF"],
    },
    Refused { why: "there is one database here", names: &["MOVE", "SWAPDB"] },
    Refused {
        why: "there are no scripts here",
        names: &[
            "EVAL",
            "EVALSHA",
            "EVALSHA_RO",
            "EVAL_RO",
            "FCALL",
            "FCALL_RO",
            "FUNCTION",
            "SCRIPT",
        ],
    },
    Refused {
        why: "nodes pass on no messages of clients",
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
    Refused {
        why: "there are no users here: let only those reach a node whom you trust",
        names: &["ACL", "AUTH"],
    },
    Refused {
        why: "all nodes are equal here, and each keeps its own journal",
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

/// Why there is no command of this name, where Redis has one.
pub fn why(name: &[u8]) -> Option<&'static str> {
    let is_it = |known: &&str| name.eq_ignore_ascii_case(known.as_bytes());
    REFUSED.iter().find(|refused| refused.names.iter().any(is_it)).map(|it| it.why)
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use super::*;
    use crate::resp::table::COMMANDS;

    #[test]
    fn what_is_refused_is_named_once_and_is_not_here() {
        let mut seen: BTreeSet<&str> = COMMANDS.iter().map(|entry| entry.name).collect();
        for name in REFUSED.iter().flat_map(|refused| refused.names) {
            assert!(!seen.contains(name.to_lowercase().as_str()), "{name} is here");
            assert!(seen.insert(name), "{name} is named twice");
        }
        assert!(why(b"expire").unwrap().contains("no conditional writes"));
        assert_eq!(why(b"NOPE"), None);
    }
}
