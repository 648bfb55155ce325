//! The numeric options of sockets that have their effect, or are harmless without it. Any other is reported.

use std::ops::RangeInclusive;

use libc::{
    IP_BIND_ADDRESS_NO_PORT, IP_MTU_DISCOVER, IP_MULTICAST_ALL, IP_MULTICAST_LOOP,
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
    /// A byte, or -1 for the default.
    Byte,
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
    Definition { values: Values::Byte, default, is_reported: false }
}

fn effective(level: c_int, name: c_int) -> Option<Definition> {
    Some(match (level, name) {
        (SOL_SOCKET, SO_REUSEADDR | SO_REUSEPORT | SO_KEEPALIVE | SO_PASSCRED)
        | (IPPROTO_IP, IP_PKTINFO | IP_RECVTTL | IP_RECVTOS)
        | (IPPROTO_IPV6, IPV6_V6ONLY | IPV6_RECVPKTINFO | IPV6_RECVHOPLIMIT | IPV6_RECVTCLASS) => {
            flag(false)
        }
        (IPPROTO_IP, IP_TTL) | (IPPROTO_IPV6, IPV6_UNICAST_HOPS) => byte(64),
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
        // These only tune when bytes travel and how they are cut, of which a stream promises nothing.
        (IPPROTO_TCP, TCP_NODELAY | TCP_CORK | TCP_FASTOPEN_CONNECT) => flag(false),
        (IPPROTO_TCP, TCP_QUICKACK) => flag(true),
        (IPPROTO_TCP, TCP_MAXSEG) => number(1_460, 0..=32_767),
        (IPPROTO_TCP, TCP_FASTOPEN | TCP_NOTSENT_LOWAT) | (SOL_SOCKET, SO_PRIORITY) => {
            number(0, ANY)
        }

        // Linux too hands over a connection without data, when this time has passed.
        (IPPROTO_TCP, TCP_DEFER_ACCEPT) => number(0, ANY),

        // It only saves ports.
        (IPPROTO_IP, IP_BIND_ADDRESS_NO_PORT) => flag(false),

        // The network has no router and no ICMP, and carries a datagram of any size in one piece.
        (SOL_SOCKET, SO_DONTROUTE)
        | (IPPROTO_IP, IP_RECVERR)
        | (IPPROTO_IPV6, IPV6_RECVERR | IPV6_DONTFRAG) => flag(false),
        (IPPROTO_IP, IP_MTU_DISCOVER) | (IPPROTO_IPV6, IPV6_MTU_DISCOVER) => number(1, 0..=5),

        // Urgent data, broadcasts and multicasts are reported when they are sent.
        (SOL_SOCKET, SO_OOBINLINE | SO_BROADCAST) => flag(false),
        (IPPROTO_IP, IP_MULTICAST_LOOP | IP_MULTICAST_ALL)
        | (IPPROTO_IPV6, IPV6_MULTICAST_LOOP | IPV6_MULTICAST_ALL) => flag(true),
        (IPPROTO_IP, IP_MULTICAST_TTL) | (IPPROTO_IPV6, IPV6_MULTICAST_HOPS) => byte(1),
        _ => return None,
    })
}

fn reported(level: c_int, name: c_int) -> Option<Definition> {
    let definition = match (level, name) {
        (SOL_SOCKET, SO_RCVLOWAT) => number(1, ANY),
        (SOL_SOCKET, SO_TIMESTAMP) => flag(false),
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
            Values::Byte if value == -1 => Ok(self.default),
            Values::Byte if u8::try_from(value).is_ok() => Ok(value),
            _ => Err(Errno::EINVAL),
        }
    }
}
