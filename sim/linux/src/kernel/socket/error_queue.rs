//! The errors that a UDP socket with `IP_RECVERR` reads with `MSG_ERRQUEUE`, as in ip(7). The only one is ICMP's "port
//! unreachable", from the node itself.

use std::net::SocketAddr;

use libc::{
    IP_RECVERR, IPPROTO_IP, IPPROTO_IPV6, IPV6_RECVERR, SO_EE_ORIGIN_ICMP, SO_EE_ORIGIN_ICMP6,
};
use nix::errno::Errno;
use zerocopy::IntoBytes as _;

use super::{internet::LocalAddress, transport::Message};
use crate::{
    abi::{ControlMessage, ExtendedError},
    kernel::net::datagrams::Datagram,
};

/// How a version of ICMP says that no socket has a port.
struct PortUnreachable {
    origin: u8,
    kind: u8,
    code: u8,
    /// The bytes of a datagram that fit behind the headers, in the smallest packet that every link carries.
    quoted_bytes: usize,
}

const ICMP: PortUnreachable =
    PortUnreachable { origin: SO_EE_ORIGIN_ICMP, kind: 3, code: 3, quoted_bytes: 520 };
const ICMP6: PortUnreachable =
    PortUnreachable { origin: SO_EE_ORIGIN_ICMP6, kind: 1, code: 4, quoted_bytes: 1_184 };

/// Describes a refused datagram to the socket that has sent it.
pub(super) fn describe_refusal(local: &LocalAddress, datagram: Datagram) -> Message {
    let Datagram { header, mut bytes } = datagram;
    let PortUnreachable { origin, kind, code, quoted_bytes } =
        if header.target.is_ipv4() { ICMP } else { ICMP6 };
    bytes.truncate(quoted_bytes);

    let error =
        ExtendedError { number: Errno::ECONNREFUSED as u32, origin, kind, code, rest: [0; 9] };
    let reporter = local.present(SocketAddr::new(header.target.ip(), 0));
    let data = [error.as_bytes(), &reporter.bytes()].concat();
    let control = if local.is_ipv6() {
        ControlMessage { level: IPPROTO_IPV6, kind: IPV6_RECVERR, data }
    } else {
        ControlMessage { level: IPPROTO_IP, kind: IP_RECVERR, data }
    };

    let sender = Some(local.present(header.target));
    Message { bytes, sender, passed: Vec::new(), control: vec![control] }
}
