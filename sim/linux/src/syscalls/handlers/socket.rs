//! The calls that create, name, connect and configure sockets.

use std::mem::offset_of;

use harness::guest::InodeKind;
use libc::{
    AF_INET, AF_INET6, AF_NETLINK, AF_UNIX, IPPROTO_MPTCP, IPPROTO_TCP, IPPROTO_UDP, NETLINK_ROUTE,
    S_IFSOCK, SIOCGIFADDR, SOCK_DGRAM, SOCK_RAW, SOCK_SEQPACKET, SOCK_STREAM, c_int, c_ulong,
};
use nix::errno::Errno;

use crate::{
    abi::{
        AccessFlags, Address, EpollFlags, Fd, InterfaceList, InterfaceQuery, InterfaceValue,
        Ipv6Endpoint, MsgFlags, OFlag, Shutdown, SocketType, UserPtr, is_socket_path,
    },
    kernel::{
        file::{description::Description, interface::Direction},
        fs::{claims::ClaimKind, location::Location},
        net::interfaces::Interface,
        routines::{
            call::{OK, Outcome, value},
            files::paths::LastLink,
        },
        socket::{state::Socket, transport::Name},
        state::Kernel,
    },
};

const MAX_OPTION_BYTES: usize = 256;
const MAX_ADDRESS_BYTES: usize = size_of::<libc::sockaddr_storage>();
/// The value of `net.core.somaxconn`.
const MAX_BACKLOG: u32 = 4_096;
/// The highest type of socket that Linux knows.
const MAX_KIND: c_int = 10;

/// Checks the arguments of `socket`, and returns the type that the socket gets.
fn check_kind(
    kernel: &mut Kernel,
    family: c_int,
    kind: c_int,
    protocol: c_int,
) -> Result<c_int, Errno> {
    match (family, kind, protocol) {
        _ if !(0..=MAX_KIND).contains(&kind) => Err(Errno::EINVAL),
        (AF_INET | AF_INET6, SOCK_STREAM, 0 | IPPROTO_TCP)
        | (AF_INET | AF_INET6, SOCK_DGRAM, 0 | IPPROTO_UDP)
        | (AF_UNIX, SOCK_STREAM | SOCK_SEQPACKET | SOCK_DGRAM, 0 | AF_UNIX)
        | (AF_NETLINK, SOCK_RAW | SOCK_DGRAM, NETLINK_ROUTE) => Ok(kind),
        (AF_UNIX, SOCK_RAW, 0 | AF_UNIX) => Ok(SOCK_DGRAM),
        (AF_UNIX, _, 0 | AF_UNIX) => Err(Errno::ESOCKTNOSUPPORT),

        // Go tries multipath TCP first for every listener.
        (AF_UNIX, ..)
        | (
            AF_INET | AF_INET6,
            SOCK_STREAM | SOCK_DGRAM,
            IPPROTO_MPTCP | IPPROTO_TCP | IPPROTO_UDP,
        ) => Err(Errno::EPROTONOSUPPORT),
        (AF_NETLINK, ..) => kernel.recorder.refuse(
            format_args!("a netlink socket of the type {kind} and the protocol {protocol}"),
            Errno::EPROTONOSUPPORT,
        ),
        _ => {
            let error = match family {
                AF_INET | AF_INET6 if kind == SOCK_RAW => Errno::EPERM,
                AF_INET | AF_INET6 => Errno::EPROTONOSUPPORT,
                _ => Errno::EAFNOSUPPORT,
            };
            let what = format_args!(
                "a socket of the family {family}, the type {kind} and the protocol {protocol}"
            );
            kernel.recorder.refuse(what, error)
        }
    }
}

pub(crate) fn socket(
    kernel: &mut Kernel,
    family: c_int,
    socket_type: SocketType,
    protocol: c_int,
) -> Outcome {
    let kind = check_kind(kernel, family, socket_type.kind, protocol)?;
    let socket = Socket::new(family, kind, kernel.threads.process_id());
    value(kernel.install(socket, socket_type.flags | OFlag::O_RDWR)?)
}

pub(crate) fn socketpair(
    kernel: &mut Kernel,
    family: c_int,
    socket_type: SocketType,
    protocol: c_int,
    fds: UserPtr<[Fd; 2]>,
) -> Outcome {
    let kind = check_kind(kernel, family, socket_type.kind, protocol)?;
    if family != AF_UNIX {
        return Err(Errno::EOPNOTSUPP);
    }

    let [one, other] = Socket::pair(kind, kernel.sender());
    let flags = socket_type.flags | OFlag::O_RDWR;
    let one = kernel.install(one, flags)?;
    let other = kernel.install(other, flags).or_else(|error| kernel.close(one).and(Err(error)))?;
    kernel.store(fds, &[one, other])
}

/// Resolves an address that is the path of a Unix socket.
fn locate(
    kernel: &mut Kernel,
    family: c_int,
    address: &Address,
    last_link: LastLink,
) -> Result<Option<Location>, Errno> {
    match address {
        Address::Unix(name) if family == AF_UNIX && is_socket_path(name) => {
            match str::from_utf8(name) {
                Ok(path) => kernel.resolve(Fd::WORKING_DIRECTORY, path, last_link).map(Some),
                Err(_) => kernel.recorder.refuse("a path that is not UTF-8", Errno::EILSEQ),
            }
        }
        _ => Ok(None),
    }
}

/// Reads an address for a socket of a family. One that is too short for that family is invalid, whatever its own family is.
fn load_name(
    kernel: &mut Kernel,
    family: c_int,
    address: UserPtr<Address>,
    length: u32,
) -> Result<Name, Errno> {
    let min_bytes = match family {
        AF_INET => size_of::<libc::sockaddr_in>(),
        AF_INET6 => size_of::<Ipv6Endpoint>(),
        _ => usize::MAX,
    };
    let has_valid_length = (min_bytes..=MAX_ADDRESS_BYTES).contains(&(length as usize));
    let foreign = if has_valid_length { Errno::EAFNOSUPPORT } else { Errno::EINVAL };

    match (family, kernel.load_address(address, length)) {
        (_, Ok(address @ Address::Unspecified))
        | (AF_INET | AF_INET6, Ok(address @ Address::Internet(_)))
        | (AF_UNIX, Ok(address @ Address::Unix(_)))
        | (AF_NETLINK, Ok(address @ Address::Netlink(_))) => Ok(Name { address, inode: None }),
        _ => check_readable(kernel, address, length).and(Err(foreign)),
    }
}

/// Checks that an address can be copied, as Linux does before it looks at the socket.
pub(super) fn check_readable(
    kernel: &mut Kernel,
    address: UserPtr<Address>,
    length: u32,
) -> Result<(), Errno> {
    if length as usize > MAX_ADDRESS_BYTES {
        return Err(Errno::EINVAL);
    }
    kernel.load_array(address.cast::<u8>(), length as usize).map(drop)
}

/// Reads the address to which a socket of a family connects or sends.
pub(super) fn load_target(
    kernel: &mut Kernel,
    family: c_int,
    address: UserPtr<Address>,
    length: u32,
) -> Result<Name, Errno> {
    let mut name = load_name(kernel, family, address, length)?;
    if let Some(location) = locate(kernel, family, &name.address, LastLink::Follow)? {
        let status = kernel.status_at(&location)?;
        if status.kind() != S_IFSOCK {
            return Err(Errno::ECONNREFUSED);
        }
        kernel.check_access(status, AccessFlags::W_OK)?;

        // A mount that is read-only still lets a socket be reached.
        let file = match location {
            Location::Own(own) => own.open()?,
            other => kernel.require_own(other)?.open()?,
        };
        kernel.claim_until_stop(&file, ClaimKind::Endpoint)?;
        name.inode = Some(file.key);
    }
    Ok(name)
}

pub(crate) fn bind(kernel: &mut Kernel, fd: Fd, address: UserPtr<Address>, length: u32) -> Outcome {
    let description = kernel.description(fd)?;
    let socket = || Socket::of(&description);
    let family = socket()?.family();
    let mut name = load_name(kernel, family, address, length)?;

    if let Some(location) = locate(kernel, family, &name.address, LastLink::Keep)? {
        if kernel.status_at(&location).is_ok() {
            return Err(Errno::EADDRINUSE);
        }
        if !socket()?.transport.local_address().unix()?.is_empty() {
            return Err(Errno::EINVAL);
        }
        let file = kernel.create_inode(location, InodeKind::Socket, 0o777)?;
        kernel.claim_while_open(&description, &file, ClaimKind::Endpoint)?;
        name.inode = Some(file.key);
    }
    kernel.with_context(|context| socket()?.transport.bind(context, &name)).and(OK)
}

pub(crate) fn listen(kernel: &mut Kernel, fd: Fd, backlog: u32) -> Outcome {
    // Linux lets one more connection wait than the backlog says.
    let capacity = backlog.min(MAX_BACKLOG) as usize + 1;
    let description = kernel.description(fd)?;
    kernel
        .with_context(|context| Socket::of(&description)?.transport.listen(context, capacity))
        .and(OK)
}

pub(crate) fn connect(
    kernel: &mut Kernel,
    fd: Fd,
    address: UserPtr<Address>,
    length: u32,
) -> Outcome {
    let description = kernel.description(fd)?;
    let socket = || Socket::of(&description);
    let family = socket().map(|socket| socket.family());
    let name = match family.and_then(|family| load_target(kernel, family, address, length)) {
        Ok(name) => name,
        Err(error) => return refuse_target(kernel, &description, address, length, error),
    };

    if kernel.with_observer(|observer, kernel| observer.accept(kernel, fd, &name.address))? {
        return OK;
    }

    // A handshake within the node is over at once, so a call that may wait has no need to.
    let mut attempt = || kernel.with_context(|context| socket()?.transport.connect(context, &name));
    let mut connected = attempt();
    let has_begun = connected == Err(Errno::EINPROGRESS);
    if has_begun && !description.flags().contains(OFlag::O_NONBLOCK) {
        connected = attempt();
    }

    // A later attempt finds the handshake that the first has begun.
    let unfinished = match connected {
        Err(Errno::EALREADY) if has_begun || kernel.progress().parked.is_some() => {
            Errno::EINPROGRESS
        }
        Err(error @ (Errno::EINPROGRESS | Errno::EALREADY | Errno::EAGAIN)) => error,
        result => return result.and(OK),
    };

    // A call that cannot wait, or times out, leaves the handshake in progress.
    kernel.block(&description, Direction::Output, MsgFlags::empty()).map_err(|_| unfinished)
}

/// Fails a `connect` whose target has this error, unless Linux finds another first.
fn refuse_target(
    kernel: &mut Kernel,
    description: &Description,
    address: UserPtr<Address>,
    length: u32,
    error: Errno,
) -> Outcome {
    check_readable(kernel, address, length)?;

    // TCP looks at its own state before it looks at more than the family.
    let socket = Socket::of(description)?;
    let is_taken = socket.transport.is_listening() || socket.transport.peer_address().is_some();
    let has_family = length as usize >= size_of::<libc::sa_family_t>();
    Err(if socket.protocol() == IPPROTO_TCP && is_taken && has_family {
        Errno::EISCONN
    } else {
        error
    })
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
    let listener = || Socket::of(&description);
    if !(OFlag::O_NONBLOCK | OFlag::O_CLOEXEC).contains(flags) {
        return Err(Errno::EINVAL);
    }

    // Linux takes a descriptor before it looks at the socket. Without one, a connection must stay in its queue.
    if kernel.progress().parked.is_none() || listener()?.has_event(EpollFlags::EPOLLIN) {
        let free = kernel.attach(description.clone(), false, Fd(0))?;
        kernel.threads.process().descriptors.remove(free)?;
    }

    let may_wait = !description.flags().contains(OFlag::O_NONBLOCK);
    let (socket, peer) = match kernel.with_context(|context| listener()?.accept(context)) {
        Err(Errno::EAGAIN) if may_wait && listener()?.has_input_ended() => {
            return Err(Errno::EINVAL);
        }
        Err(Errno::EAGAIN) => {
            return kernel.block(&description, Direction::Input, MsgFlags::empty());
        }
        accepted => accepted?,
    };

    kernel.store_sized(address, length, &peer.bytes())?;
    value(kernel.install(socket, flags | OFlag::O_RDWR)?)
}

pub(crate) fn shutdown(kernel: &mut Kernel, fd: Fd, how: c_int) -> Outcome {
    // Waiters only try again after this call, so they can be woken first.
    kernel.threads.notify();

    let description = kernel.description(fd)?;
    Socket::of(&description)?.transport.shut_down(Shutdown::parse(how)?).and(OK)
}

/// Writes a result that the program cannot omit, cut to the capacity at `length`, and replaces that with its full length.
fn store_required(
    kernel: &mut Kernel,
    to: UserPtr,
    length: UserPtr<c_int>,
    bytes: &[u8],
) -> Outcome {
    let capacity = kernel.load_capacity(length)?;
    kernel.store_array(to, &bytes[..bytes.len().min(capacity)])?;
    kernel.store(length, &(bytes.len() as c_int))
}

pub(crate) fn getsockname(
    kernel: &mut Kernel,
    fd: Fd,
    address: UserPtr,
    length: UserPtr<c_int>,
) -> Outcome {
    let description = kernel.description(fd)?;
    let local = Socket::of(&description)?.transport.local_address();
    store_required(kernel, address, length, &local.bytes())
}

pub(crate) fn getpeername(
    kernel: &mut Kernel,
    fd: Fd,
    address: UserPtr,
    length: UserPtr<c_int>,
) -> Outcome {
    let description = kernel.description(fd)?;
    let peer = Socket::of(&description)?.transport.peer_address().ok_or(Errno::ENOTCONN)?;
    store_required(kernel, address, length, &peer.bytes())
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
    let mut socket = Socket::of(&description)?;
    socket.check_readable_level(level)?;

    // A bad length must not cost the socket its pending error.
    let capacity = kernel.load_capacity(length)?;
    let mut bytes = socket.option(level, name, &mut kernel.recorder)?;
    bytes.truncate(capacity);
    store_required(kernel, result, length, &bytes)
}

pub(crate) fn setsockopt(
    kernel: &mut Kernel,
    fd: Fd,
    level: c_int,
    name: c_int,
    setting: UserPtr,
    length: c_int,
) -> Outcome {
    let description = kernel.description(fd)?;
    let mut socket = Socket::of(&description)?;
    let length = usize::try_from(length).map_err(|_| Errno::EINVAL)?;
    socket.check_setting(level, name, length)?;

    let bytes = kernel.load_array(setting, length.min(MAX_OPTION_BYTES))?;
    socket.set_option(level, name, &bytes, &mut kernel.recorder)?;

    // A larger buffer lets a writer go on, and an inline byte a reader.
    if matches!(name, libc::SO_SNDBUF | libc::SO_RCVBUF | libc::SO_OOBINLINE) {
        kernel.threads.notify();
    }
    OK
}

/// Handles `SIOCOUTQ`.
pub(super) fn count_in_flight(
    kernel: &mut Kernel,
    description: &Description,
    result: UserPtr<c_int>,
) -> Outcome {
    let count = Socket::of(description).map_err(|_| Errno::ENOTTY)?.transport.in_flight();
    kernel.store(result, &(count as c_int))
}

/// Handles `SIOCATMARK`.
pub(super) fn find_mark(
    kernel: &mut Kernel,
    description: &Description,
    result: UserPtr<c_int>,
) -> Outcome {
    let socket = Socket::of(description).map_err(|_| Errno::ENOTTY)?;
    if socket.protocol() != IPPROTO_TCP && socket.family() != AF_UNIX {
        return Err(Errno::ENOTTY);
    }
    kernel.store(result, &c_int::from(socket.transport.is_at_mark()))
}

/// Handles `F_SETOWN`. Without `O_ASYNC`, which is reported by itself, only the owner of a TCP socket would get a signal.
pub(super) fn set_owner(kernel: &mut Kernel, description: &Description) -> Outcome {
    if Socket::of(description).is_ok_and(|socket| socket.protocol() == IPPROTO_TCP) {
        kernel.recorder.report("was refused SIGURG for its sockets");
    }
    OK
}

/// Handles `SIOCGIFCONF`. Without a buffer, it only returns the length that it needs.
pub(super) fn list_interfaces(kernel: &mut Kernel, argument: UserPtr<InterfaceList>) -> Outcome {
    let list = kernel.load(argument)?;
    let interfaces = Interface::all_of(kernel.network.hosts());
    let mut entries = Vec::from_iter(interfaces.iter().filter_map(|it| it.describe(SIOCGIFADDR)));
    if !list.entries.is_null() {
        entries.truncate(list.length as usize / size_of::<InterfaceValue>());
        kernel.store_array(list.entries, &entries)?;
    }

    kernel.store(argument.at(offset_of!(InterfaceList, length)), &(size_of_val(&*entries) as c_int))
}

/// Handles an `ioctl` request on one interface.
pub(super) fn describe_interface(
    kernel: &mut Kernel,
    request: c_ulong,
    argument: UserPtr<InterfaceQuery>,
) -> Outcome {
    let query = kernel.load(argument)?;
    let interfaces = Interface::all_of(kernel.network.hosts());
    let interface = interfaces.iter().find(|it| it.is_selected(request, &query));

    match interface.ok_or(Errno::ENODEV)?.describe(request) {
        Some(answer) => kernel.store(argument.cast(), &answer),
        None => {
            kernel.recorder.refuse(format_args!("the ioctl request {request:#x}"), Errno::EPERM)
        }
    }
}
