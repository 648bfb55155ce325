//! The calls that create, name, connect and configure sockets.

use std::mem::offset_of;

use harness::guest::InodeKind;
use libc::{
    AF_INET, AF_INET6, AF_NETLINK, AF_UNIX, IP_ADD_MEMBERSHIP, IPPROTO_IP, IPPROTO_IPV6,
    IPPROTO_MPTCP, IPPROTO_TCP, IPPROTO_UDP, IPV6_ADD_MEMBERSHIP, NETLINK_ROUTE, SIOCGIFADDR,
    SO_ZEROCOPY, SOCK_DGRAM, SOCK_SEQPACKET, SOCK_STREAM, SOL_SOCKET, TCP_KEEPIDLE, TCP_ULP,
    TCP_USER_TIMEOUT, c_int, c_ulong,
};
use nix::errno::Errno;
use zerocopy::IntoBytes as _;

use crate::linux::{
    abi::{
        Address, Fd, InterfaceList, InterfaceQuery, InterfaceValue, MsgFlags, NetlinkAddress,
        OFlag, SocketType, UserPtr, is_socket_path,
    },
    kernel::{
        file::{description::Description, interface::Direction},
        net::{interfaces::Interface, stack::UnixKey},
        operations::{
            call::{OK, Outcome, value},
            paths::LastLink,
        },
        socket::state::Socket,
        state::Kernel,
    },
};

const MAX_OPTION_BYTES: u32 = 256;

pub(crate) fn socket(
    kernel: &mut Kernel,
    family: c_int,
    socket_type: SocketType,
    protocol: c_int,
) -> Outcome {
    let SocketType { kind, flags } = socket_type;
    match (family, kind, protocol) {
        (AF_INET | AF_INET6, SOCK_STREAM, 0 | IPPROTO_TCP)
        | (AF_INET | AF_INET6, SOCK_DGRAM, 0 | IPPROTO_UDP)
        | (AF_UNIX, SOCK_STREAM | SOCK_SEQPACKET | SOCK_DGRAM, _)
        | (AF_NETLINK, _, NETLINK_ROUTE) => {
            value(kernel.install(Socket::new(family, kind), flags | OFlag::O_RDWR)?)
        }
        // Go tries this first for every listener.
        (AF_INET | AF_INET6, _, IPPROTO_MPTCP) => Err(Errno::EPROTONOSUPPORT),
        _ => {
            let what = format_args!(
                "a socket of the family {family}, the type {kind} and the protocol {protocol}"
            );
            kernel.recorder.refuse(what, Errno::EAFNOSUPPORT)
        }
    }
}

pub(crate) fn socketpair(
    kernel: &mut Kernel,
    family: c_int,
    socket_type: SocketType,
    _protocol: c_int,
    fds: UserPtr<[Fd; 2]>,
) -> Outcome {
    if family != AF_UNIX {
        return Err(Errno::ENOTSUP);
    }

    let [one, other] = Socket::pair(socket_type.kind);
    let flags = socket_type.flags | OFlag::O_RDWR;
    let pair = [kernel.install(one, flags)?, kernel.install(other, flags)?];
    kernel.store(fds, &pair)
}

pub(crate) fn bind(kernel: &mut Kernel, fd: Fd, address: UserPtr<Address>, length: u32) -> Outcome {
    let description = kernel.description(fd)?;
    let family = Socket::of(&description)?.family();
    if family == AF_NETLINK {
        return OK;
    }
    if Socket::of(&description)?.is_bound() {
        return Err(Errno::EINVAL);
    }

    match kernel.load_address(address, length)? {
        Address::Internet(address) if family != AF_UNIX => {
            Socket::of(&description)?.bind_port(&mut kernel.network, address).and(OK)
        }
        Address::Unix(name) if family == AF_UNIX => {
            if Socket::of(&description)?.kind() == SOCK_DGRAM {
                kernel
                    .recorder
                    .report("has bound a Unix socket for datagrams, to which nothing can send");
            }
            let key = create_name(kernel, &name)?;
            Socket::of(&description)?.bind_name(name, key);
            OK
        }
        _ => Err(Errno::EINVAL),
    }
}

/// Creates the inode of a Unix socket, if its name is a path.
fn create_name(kernel: &mut Kernel, name: &[u8]) -> Result<UnixKey, Errno> {
    if !is_socket_path(name) {
        return Ok(UnixKey::Abstract(name.to_vec()));
    }

    let location =
        kernel.resolve(Fd::WORKING_DIRECTORY, &String::from_utf8_lossy(name), LastLink::Keep)?;
    match kernel.create_inode(location, InodeKind::Socket, 0o777) {
        Err(Errno::EEXIST) => Err(Errno::EADDRINUSE),
        file => Ok(UnixKey::Inode(file?.key)),
    }
}

fn find_name(kernel: &mut Kernel, name: &[u8]) -> Result<UnixKey, Errno> {
    if !is_socket_path(name) {
        return Ok(UnixKey::Abstract(name.to_vec()));
    }

    let location =
        kernel.resolve(Fd::WORKING_DIRECTORY, &String::from_utf8_lossy(name), LastLink::Follow)?;
    kernel.status_at(&location)?;
    Ok(UnixKey::Inode(kernel.require_own(location)?.open()?.key))
}

pub(crate) fn listen(kernel: &mut Kernel, fd: Fd) -> Outcome {
    let description = kernel.description(fd)?;
    Socket::of(&description)?.listen(&mut kernel.network).and(OK)
}

pub(crate) fn connect(
    kernel: &mut Kernel,
    fd: Fd,
    address: UserPtr<Address>,
    length: u32,
) -> Outcome {
    // Only the first attempt starts a connection. A later one, or a second call, finds it in progress.
    let description = kernel.description(fd)?;
    let is_first_attempt = Socket::of(&description)?.can_connect();
    if is_first_attempt {
        start_connection(kernel, &description, address, length)?;
    } else if !Socket::of(&description)?.is_connecting() {
        return Err(Errno::EISCONN);
    }

    if Socket::of(&description)?.poll_connection()? {
        return OK;
    }

    // A call that cannot wait, or times out, leaves the connection in progress.
    let is_repeated = !is_first_attempt && description.flags().contains(OFlag::O_NONBLOCK);
    let waited = kernel.block(&description, Direction::Output, MsgFlags::empty());
    waited.map_err(|_| if is_repeated { Errno::EALREADY } else { Errno::EINPROGRESS })
}

fn start_connection(
    kernel: &mut Kernel,
    description: &Description,
    address: UserPtr<Address>,
    length: u32,
) -> Result<(), Errno> {
    let socket = || Socket::of(description);
    match kernel.load_address(address, length) {
        // This dissolves the association of a UDP socket.
        Err(Errno::EAFNOSUPPORT) if socket()?.kind() == SOCK_DGRAM => {
            socket()?.disconnect();
            Ok(())
        }
        Ok(Address::Unix(name)) if socket()?.family() == AF_UNIX => {
            let key = find_name(kernel, &name)?;
            kernel.with_context(|context| socket()?.connect_to_name(context, name, &key))
        }
        address => {
            kernel.with_context(|context| socket()?.connect_to_port(context, address?.internet()?))
        }
    }
}

pub(crate) fn accept(
    kernel: &mut Kernel,
    fd: Fd,
    address: UserPtr,
    length: UserPtr<c_int>,
) -> Outcome {
    accept4(kernel, fd, address, length, OFlag::empty())
}

pub(crate) fn accept4(
    kernel: &mut Kernel,
    fd: Fd,
    address: UserPtr,
    length: UserPtr<c_int>,
    flags: OFlag,
) -> Outcome {
    let description = kernel.description(fd)?;
    let Some(socket) = Socket::of(&description)?.accept(kernel.network.hosts().own())? else {
        return kernel.block(&description, Direction::Input, MsgFlags::empty());
    };

    // The next connection may be for another socket of the port.
    kernel.tasks.notify();

    let peer = socket.peer_address().map(Address::bytes).unwrap_or_default();
    kernel.store_sized(address, length, &peer)?;
    value(kernel.install(socket, flags | OFlag::O_RDWR)?)
}

pub(crate) fn shutdown(kernel: &mut Kernel, fd: Fd, how: c_int) -> Outcome {
    // Waiters only try again after this call, so they can be woken first.
    kernel.tasks.notify();

    let description = kernel.description(fd)?;
    Socket::of(&description)?.shut_down(how).and(OK)
}

pub(crate) fn getsockname(
    kernel: &mut Kernel,
    fd: Fd,
    address: UserPtr,
    length: UserPtr<c_int>,
) -> Outcome {
    let description = kernel.description(fd)?;
    let socket = Socket::of(&description)?;

    let bytes = if socket.family() == AF_NETLINK {
        NetlinkAddress::of(kernel.tasks.process_id()).as_bytes().to_vec()
    } else {
        socket.local_address().bytes()
    };
    kernel.store_sized(address, length, &bytes)
}

pub(crate) fn getpeername(
    kernel: &mut Kernel,
    fd: Fd,
    address: UserPtr,
    length: UserPtr<c_int>,
) -> Outcome {
    let description = kernel.description(fd)?;
    let socket = Socket::of(&description)?;

    let peer = socket.peer_address().filter(|_| socket.is_established()).ok_or(Errno::ENOTCONN)?;
    kernel.store_sized(address, length, &peer.bytes())
}

pub(crate) fn getsockopt(
    kernel: &mut Kernel,
    fd: Fd,
    level: c_int,
    name: c_int,
    result: UserPtr,
    length: UserPtr<c_int>,
) -> Outcome {
    let description = kernel.description(fd)?;
    let mut bytes = Socket::of(&description)?.option(level, name, kernel.tasks.process_id());

    bytes.truncate(kernel.load_capacity(length)?);
    kernel.store_sized(result, length, &bytes)
}

pub(crate) fn setsockopt(
    kernel: &mut Kernel,
    fd: Fd,
    level: c_int,
    name: c_int,
    setting: UserPtr,
    length: u32,
) -> Outcome {
    match (level, name) {
        (IPPROTO_IP, IP_ADD_MEMBERSHIP) | (IPPROTO_IPV6, IPV6_ADD_MEMBERSHIP) => {
            return kernel.recorder.refuse("multicast", Errno::ENODEV);
        }
        (IPPROTO_TCP, TCP_ULP) | (SOL_SOCKET, SO_ZEROCOPY) | (IPPROTO_UDP, _) => {
            return Err(Errno::ENOPROTOOPT);
        }
        (IPPROTO_TCP, TCP_USER_TIMEOUT | TCP_KEEPIDLE) => {
            kernel.recorder.report("sets timeouts of TCP, which keep the simulation's values")
        }
        _ => {}
    }

    let bytes = kernel.load_array(setting, length.min(MAX_OPTION_BYTES) as usize)?;
    let description = kernel.description(fd)?;
    Socket::of(&description)?.set_option(level, name, bytes).and(OK)
}

/// Handles `SIOCGIFCONF`. Without a buffer, it only returns the length that it needs.
pub(super) fn list_interfaces(kernel: &mut Kernel, argument: UserPtr<InterfaceList>) -> Outcome {
    let list = kernel.load(argument)?;
    let interfaces = Interface::all_of(kernel.network.hosts().own());
    let mut entries = Vec::from_iter(interfaces.iter().filter_map(|it| it.describe(SIOCGIFADDR)));
    if !list.entries.is_null() {
        entries.truncate(list.length as usize / size_of::<InterfaceValue>());
    }

    kernel.store_array(list.entries, &entries)?;
    kernel.store(argument.at(offset_of!(InterfaceList, length)), &(size_of_val(&*entries) as c_int))
}

/// Handles an `ioctl` request on one interface.
pub(super) fn describe_interface(
    kernel: &mut Kernel,
    request: c_ulong,
    argument: UserPtr<InterfaceQuery>,
) -> Outcome {
    let query = kernel.load(argument)?;
    let interfaces = Interface::all_of(kernel.network.hosts().own());
    let interface = interfaces.iter().find(|it| it.is_selected(request, &query));

    match interface.ok_or(Errno::ENODEV)?.describe(request) {
        Some(answer) => kernel.store(argument.cast(), &answer),
        None => {
            kernel.recorder.refuse(format_args!("the ioctl request {request:#x}"), Errno::EPERM)
        }
    }
}
