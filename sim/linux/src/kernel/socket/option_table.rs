//! The numeric options of sockets. Each has its effect, or has none on Linux in a network such as this. Any other is reported.

use std::ops::RangeInclusive;

use libc::{
    IP_BIND_ADDRESS_NO_PORT, IP_FREEBIND, IP_MTU_DISCOVER, IP_MULTICAST_ALL, IP_MULTICAST_LOOP,
    IP_MULTICAST_TTL, IP_PKTINFO, IP_RECVERR, IP_RECVTOS, IP_RECVTTL, IP_TOS, IP_TTL, IPPROTO_IP,
    IPPROTO_IPV6, IPPROTO_TCP, IPV6_DONTFRAG, IPV6_MTU_DISCOVER, IPV6_MULTICAST_ALL,
    IPV6_MULTICAST_HOPS, IPV6_MULTICAST_LOOP, IPV6_RECVERR, IPV6_RECVHOPLIMIT, IPV6_RECVPKTINFO,
    IPV6_RECVTCLASS, IPV6_TCLASS, IPV6_UNICAST_HOPS, IPV6_V6ONLY, SO_BROADCAST, SO_DONTROUTE,
    SO_KEEPALIVE, SO_OOBINLINE, SO_PASSCRED, SO_PRIORITY, SO_RCVLOWAT, SO_REUSEADDR, SO_REUSEPORT,
    SO_TIMESTAMP, SOL_SOCKET, TCP_CORK, TCP_DEFER_ACCEPT, TCP_FASTOPEN, TCP_FASTOPEN_CONNECT,
    TCP_KEEPCNT, TCP_KEEPIDLE, TCP_KEEPINTVL, TCP_MAXSEG, TCP_NODELAY, TCP_NOTSENT_LOWAT,
    TCP_QUICKACK, TCP_SYNCNT, TCP_USER_TIMEOUT, c_int,
};
use nix::errno::Errno;

const ANY: RangeInclusive<c_int> = c_int::MIN..=c_int::MAX;
const MAX_KEEPALIVE_SECONDS: c_int = 32_767;

enum Values {
    Flag,
    Range(RangeInclusive<c_int>),
    /// A byte that is at least `min`, or -1 for the default.
    Byte {
        min: u8,
    },
}

pub(super) struct Definition {
    values: Values,
    pub(super) default: c_int,
    /// Whether a value other than the default is reported, because its effect is missing.
    pub(super) is_reported: bool,
}

fn flag(default: bool) -> Definition {
    Definition { values: Values::Flag, default: default.into(), is_reported: false }
}

fn number(default: c_int, range: RangeInclusive<c_int>) -> Definition {
    Definition { values: Values::Range(range), default, is_reported: false }
}

fn byte(default: c_int) -> Definition {
    Definition { values: Values::Byte { min: 0 }, default, is_reported: false }
}

fn effective(level: c_int, name: c_int) -> Option<Definition> {
    Some(match (level, name) {
        (SOL_SOCKET, SO_REUSEADDR | SO_REUSEPORT | SO_KEEPALIVE | SO_PASSCRED | SO_OOBINLINE)
        | (
            IPPROTO_IP,
            IP_PKTINFO | IP_RECVTTL | IP_RECVTOS | IP_RECVERR | IP_BIND_ADDRESS_NO_PORT,
        )
        | (IPPROTO_IPV6, IPV6_RECVERR | IPV6_DONTFRAG)
        | (IPPROTO_IPV6, IPV6_V6ONLY | IPV6_RECVPKTINFO | IPV6_RECVHOPLIMIT | IPV6_RECVTCLASS) => {
            flag(false)
        }
        // MariaDB sets it on every listener. It matters only to a `bind` of a foreign address, which is reported.
        (IPPROTO_IP, IP_FREEBIND) => flag(false),
        (IPPROTO_IP, IP_MTU_DISCOVER) | (IPPROTO_IPV6, IPV6_MTU_DISCOVER) => number(1, 0..=5),
        (IPPROTO_IP, IP_TTL) => Definition { values: Values::Byte { min: 1 }, ..byte(64) },
        (IPPROTO_IPV6, IPV6_UNICAST_HOPS) => byte(64),
        (IPPROTO_IP, IP_TOS) | (IPPROTO_IPV6, IPV6_TCLASS) => byte(0),
        (IPPROTO_TCP, TCP_KEEPIDLE) => number(7_200, 1..=MAX_KEEPALIVE_SECONDS),
        (IPPROTO_TCP, TCP_KEEPINTVL) => number(75, 1..=MAX_KEEPALIVE_SECONDS),
        (IPPROTO_TCP, TCP_KEEPCNT) => number(9, 1..=127),
        (IPPROTO_TCP, TCP_SYNCNT) => number(6, 1..=127),
        (IPPROTO_TCP, TCP_USER_TIMEOUT) => number(0, 0..=c_int::MAX),
        _ => return None,
    })
}

fn harmless(level: c_int, name: c_int) -> Option<Definition> {
    Some(match (level, name) {
        // Bytes and acknowledgements always leave at once, and a stream promises nothing of how they are cut.
        (IPPROTO_TCP, TCP_NODELAY) => flag(false),
        (IPPROTO_TCP, TCP_QUICKACK) => flag(true),
        (IPPROTO_TCP, TCP_MAXSEG) => number(1_460, 0..=32_767),

        // No server gives out a cookie, as by default on Linux, so each connection has its ordinary handshake.
        (IPPROTO_TCP, TCP_FASTOPEN) => number(0, ANY),
        (IPPROTO_TCP, TCP_FASTOPEN_CONNECT) => flag(false),

        // The network has no router, and no queue in which a packet could overtake others.
        (SOL_SOCKET, SO_DONTROUTE) => flag(false),
        (SOL_SOCKET, SO_PRIORITY) => number(0, ANY),

        // Broadcasts and multicasts are reported when they are sent.
        (SOL_SOCKET, SO_BROADCAST) => flag(false),
        (IPPROTO_IP, IP_MULTICAST_LOOP | IP_MULTICAST_ALL)
        | (IPPROTO_IPV6, IPV6_MULTICAST_LOOP | IPV6_MULTICAST_ALL) => flag(true),
        (IPPROTO_IP, IP_MULTICAST_TTL) | (IPPROTO_IPV6, IPV6_MULTICAST_HOPS) => byte(1),
        _ => return None,
    })
}

fn reported(level: c_int, name: c_int) -> Option<Definition> {
    let definition = match (level, name) {
        (SOL_SOCKET, SO_RCVLOWAT) => number(1, ANY),
        (SOL_SOCKET, SO_TIMESTAMP) | (IPPROTO_TCP, TCP_CORK) => flag(false),
        (IPPROTO_TCP, TCP_DEFER_ACCEPT | TCP_NOTSENT_LOWAT) => number(0, ANY),
        _ => return None,
    };
    Some(Definition { is_reported: true, ..definition })
}

impl Definition {
    pub(super) fn of(level: c_int, name: c_int) -> Option<Self> {
        effective(level, name).or_else(|| harmless(level, name)).or_else(|| reported(level, name))
    }

    /// Returns the value that a setting reads back as.
    pub(super) fn normalize(&self, value: c_int) -> Result<c_int, Errno> {
        match &self.values {
            Values::Flag => Ok((value != 0).into()),
            Values::Range(range) if range.contains(&value) => Ok(value),
            Values::Byte { .. } if value == -1 => Ok(self.default),
            Values::Byte { min } if u8::try_from(value).is_ok_and(|byte| byte >= *min) => Ok(value),
            _ => Err(Errno::EINVAL),
        }
    }
}
