//! The calls that send and receive on sockets.

use std::{mem::offset_of, rc::Rc};

use libc::{
    AF_UNIX, IPPROTO_TCP, IPPROTO_UDP, MSG_FASTOPEN, MSG_MORE, SCM_CREDENTIALS, SCM_RIGHTS,
    SOCK_DGRAM, SOCK_STREAM, SOL_SOCKET, c_int,
};
use nix::errno::Errno;
use zerocopy::{FromZeros as _, IntoBytes as _};

use super::{
    io::write_stream,
    socket::{check_readable, load_target},
};
use crate::{
    abi::{
        Address, Buffer, ControlBuffer, ControlMessage, EpollFlags, Fd, MessageHeader,
        MessageResult, MsgFlags, OFlag, Timespec, Ucred, UserPtr,
    },
    kernel::{
        file::{description::Description, interface::Direction},
        routines::{
            call::{Outcome, Reply, value},
            user_memory::total_length,
        },
        socket::{
            state::Socket,
            transport::{Envelope, Message, Name},
        },
        state::Kernel,
    },
};

/// The limits of one call, as on Linux.
const MAX_CONTROL_BYTES: usize = 20 << 10;
const MAX_PASSED: usize = 253;
const MAX_MESSAGES: u32 = 1_024;

/// The result of an attempt to receive.
enum Receipt {
    /// The call waits.
    Blocked(Reply),
    /// The call's result, with the last message that it has copied, and the flags that describe that.
    Received { length: usize, message: Message, flags: MsgFlags },
}

impl Receipt {
    /// Ends a call with the bytes that it has already copied.
    fn ended(length: usize, message: Message) -> Self {
        Self::Received { length, message, flags: MsgFlags::empty() }
    }

    /// Ends a call whose message may be longer than its buffers.
    fn cut(length: usize, message: Message, mut flags: MsgFlags, is_truncated: bool) -> Self {
        flags.set(MsgFlags::MSG_TRUNC, is_truncated);
        Self::Received { length, message, flags }
    }
}

fn sender_of(message: &Message) -> Vec<u8> {
    message.sender.as_ref().map(Address::bytes).unwrap_or_default()
}

pub(crate) fn recvfrom(
    kernel: &mut Kernel,
    fd: Fd,
    start: UserPtr,
    length: usize,
    flags: MsgFlags,
    sender: UserPtr,
    sender_length: UserPtr<c_int>,
) -> Outcome {
    match receive(kernel, fd, &[Buffer { start, length }], flags)? {
        Receipt::Blocked(reply) => Ok(reply),
        Receipt::Received { length, message, .. } => {
            kernel.store_sized(sender, sender_length, &sender_of(&message)).and(value(length))
        }
    }
}

/// Reads the header of a call on a socket. An error of the descriptor comes first.
fn load_header(
    kernel: &mut Kernel,
    fd: Fd,
    header: UserPtr<MessageHeader>,
) -> Result<MessageHeader, Errno> {
    let description = kernel.description(fd)?;
    Socket::of(&description)?;
    kernel.load(header)
}

fn load_data(kernel: &mut Kernel, header: &MessageHeader) -> Result<Vec<Buffer>, Errno> {
    if header.buffer_count > libc::UIO_MAXIOV as usize {
        return Err(Errno::EMSGSIZE);
    }
    kernel.load_buffers(header.buffers, header.buffer_count)
}

pub(crate) fn recvmsg(
    kernel: &mut Kernel,
    fd: Fd,
    argument: UserPtr<MessageHeader>,
    flags: MsgFlags,
) -> Outcome {
    let header = load_header(kernel, fd, argument)?;
    let buffers = load_data(kernel, &header)?;
    let (length, message, mut returned) = match receive(kernel, fd, &buffers, flags)? {
        Receipt::Blocked(reply) => return Ok(reply),
        Receipt::Received { length, message, flags } => (length, message, flags),
    };

    let mut control =
        ControlBuffer::new(if header.control.is_null() { 0 } else { header.control_length });
    for ControlMessage { level, kind, data } in &message.control {
        control.push(*level, *kind, data);
    }
    attach_passed(kernel, &message.passed, flags, &mut control);

    let name_length = argument.at(offset_of!(MessageHeader, name_length));
    kernel.store_sized(header.name.cast(), name_length, &sender_of(&message))?;
    kernel.store_array(header.control, &control.bytes)?;

    returned |= flags & MsgFlags::MSG_CMSG_CLOEXEC;
    returned.set(MsgFlags::MSG_CTRUNC, control.is_truncated);
    let result = MessageResult { control_length: control.bytes.len(), flags: returned.bits() };
    kernel.store(argument.at(offset_of!(MessageHeader, control_length)), &result)?;
    value(length)
}

/// Returns the header with an index in an array of `mmsghdr`.
fn header_at(first: UserPtr<MessageHeader>, index: usize) -> UserPtr<MessageHeader> {
    first.at(index * size_of::<libc::mmsghdr>())
}

/// Stores the result of one message of an array, which has not waited, and returns its length.
fn store_length(
    kernel: &mut Kernel,
    header: UserPtr<MessageHeader>,
    outcome: Outcome,
) -> Result<usize, Errno> {
    kernel.progress().transferred = 0;
    let Reply::Value(length) = outcome? else { return Err(Errno::EAGAIN) };
    kernel.store(header.at(offset_of!(libc::mmsghdr, msg_len)), &(length as u32))?;
    Ok(length as usize)
}

pub(crate) fn recvmmsg(
    kernel: &mut Kernel,
    fd: Fd,
    first: UserPtr<MessageHeader>,
    count: u32,
    flags: MsgFlags,
    timeout: UserPtr<Timespec>,
) -> Outcome {
    let description = kernel.description(fd)?;
    let has_timeout = kernel.load_time(timeout)?.is_some();
    let waits_for_all = !flags.contains(MsgFlags::MSG_WAITFORONE) && may_wait(&description, flags);

    // Between its attempts, the progress of this call counts messages.
    let mut done = std::mem::take(&mut kernel.progress().transferred);
    while done < count.min(MAX_MESSAGES) as usize {
        if done > 0 && Socket::of(&description)?.has_event(EpollFlags::EPOLLERR) {
            break;
        }

        // A socket whose input has ended never parks the call, and returns its end only to one that may wait.
        let header = header_at(first, done);
        let is_at_end = done == 0 && Socket::of(&description)?.has_input_ended();
        let outcome = recvmsg(
            kernel,
            fd,
            header,
            if is_at_end { flags } else { flags | MsgFlags::MSG_DONTWAIT },
        );

        match store_length(kernel, header, outcome) {
            Ok(_) => done += 1,
            Err(Errno::EAGAIN) if done > 0 && waits_for_all && has_timeout => {
                kernel.recorder.report("gives recvmmsg a timeout, which ends at the first message");
                break;
            }
            Err(Errno::EAGAIN)
                if done == 0 || waits_for_all && !Socket::of(&description)?.has_input_ended() =>
            {
                kernel.progress().transferred = done;
                return kernel.block(&description, Direction::Input, flags);
            }
            Err(error) if done == 0 => return Err(error),
            Err(_) => break,
        }
    }
    value(done)
}

/// Returns whether a TCP socket has reached its urgent byte or its end, at either of which a read stops.
fn is_at_boundary(socket: &Socket) -> bool {
    socket.transport.is_at_mark() || socket.has_input_ended() && socket.transport.unread() == 0
}

fn may_wait(description: &Description, flags: MsgFlags) -> bool {
    !description.flags().contains(OFlag::O_NONBLOCK) && !flags.contains(MsgFlags::MSG_DONTWAIT)
}

/// Takes a queued error or an urgent byte, if the flags ask for one and the protocol has such. Neither waits.
fn receive_out_of_band(
    kernel: &mut Kernel,
    socket: &mut Socket,
    buffers: &[Buffer],
    flags: MsgFlags,
) -> Result<Option<Receipt>, Errno> {
    let protocol = socket.protocol();
    let (kind, message) = if flags.contains(MsgFlags::MSG_ERRQUEUE) && protocol != 0 {
        (MsgFlags::MSG_ERRQUEUE, socket.transport.receive_error()?)
    } else if !flags.contains(MsgFlags::MSG_OOB) || protocol == IPPROTO_UDP {
        return Ok(None);
    } else if socket.kind() == SOCK_STREAM {
        (MsgFlags::MSG_OOB, socket.transport.receive_urgent(flags.contains(MsgFlags::MSG_PEEK))?)
    } else {
        return Err(Errno::EOPNOTSUPP);
    };

    if protocol != IPPROTO_TCP || !flags.contains(MsgFlags::MSG_TRUNC) {
        kernel.scatter(buffers, 0, &message.bytes)?;
    }
    let length = message.bytes.len().min(total_length(buffers));
    let is_truncated = length < message.bytes.len();
    Ok(Some(Receipt::cut(length, message, kind, is_truncated)))
}

fn receive(
    kernel: &mut Kernel,
    fd: Fd,
    buffers: &[Buffer],
    flags: MsgFlags,
) -> Result<Receipt, Errno> {
    let description = kernel.description(fd)?;
    let socket = || Socket::of(&description);
    let is_stream = socket()?.kind() == SOCK_STREAM;
    let protocol = socket()?.protocol();

    if let Some(receipt) = receive_out_of_band(kernel, &mut *socket()?, buffers, flags)? {
        return Ok(receipt);
    }

    let capacity = total_length(buffers);
    let peeks = flags.contains(MsgFlags::MSG_PEEK);
    let waits_for_all = is_stream && flags.contains(MsgFlags::MSG_WAITALL);
    let discards = protocol == IPPROTO_TCP && flags.contains(MsgFlags::MSG_TRUNC);

    let mut last = Message::default();
    loop {
        // The bytes that were copied count. TCP keeps its error for the next call, and a Unix socket drops it.
        let done = kernel.progress().transferred;
        if done > 0 && protocol == IPPROTO_TCP && is_at_boundary(&*socket()?) {
            return Ok(Receipt::ended(done, last));
        }

        let message = match kernel
            .with_context(|context| socket()?.transport.receive(context, capacity - done, peeks))
        {
            Err(Errno::EAGAIN) if may_wait(&description, flags) && socket()?.has_input_ended() => {
                return Ok(Receipt::ended(done, last));
            }
            Err(Errno::EAGAIN) => {
                return Ok(match kernel.block(&description, Direction::Input, flags)? {
                    Reply::Value(_) => Receipt::ended(done, last),
                    reply => Receipt::Blocked(reply),
                });
            }
            Err(_) if done > 0 => return Ok(Receipt::ended(done, last)),
            Ok(end) if done > 0 && end.bytes.is_empty() => return Ok(Receipt::ended(done, last)),
            message => message?,
        };
        if !discards {
            kernel.scatter(buffers, done, &message.bytes)?;
        }

        // `MSG_WAITALL` goes on until the buffers are full or the stream ends, over several attempts if it must.
        let total = done + message.bytes.len();
        if waits_for_all && total > done && total < capacity && message.passed.is_empty() {
            if !peeks {
                kernel.progress().transferred = total;
                last = message;
                continue;
            }
            if protocol == IPPROTO_TCP
                && !socket()?.has_input_ended()
                && !socket()?.has_event(EpollFlags::EPOLLPRI)
                && let Ok(reply) = kernel.block(&description, Direction::Input, flags)
            {
                return Ok(Receipt::Blocked(reply));
            }
        }

        // A datagram may be longer than the buffers. Its rest is lost, and `MSG_TRUNC` asks for its full length.
        let length = if flags.contains(MsgFlags::MSG_TRUNC) { total } else { total.min(capacity) };
        return Ok(Receipt::cut(length, message, MsgFlags::empty(), total > capacity));
    }
}

/// Gives descriptors to descriptions that have been passed. Those that do not fit in the buffer or the table are dropped.
fn attach_passed(
    kernel: &mut Kernel,
    passed: &[Rc<Description>],
    flags: MsgFlags,
    control: &mut ControlBuffer,
) {
    let closes_on_exec = flags.contains(MsgFlags::MSG_CMSG_CLOEXEC);
    let mut fds = Vec::new();
    for description in passed.iter().take(control.data_space() / size_of::<Fd>()) {
        fds.extend(kernel.attach(description.clone(), closes_on_exec, Fd(0)));
    }

    control.is_truncated |= fds.len() < passed.len();
    if !fds.is_empty() {
        control.push(SOL_SOCKET, SCM_RIGHTS, fds.as_bytes());
    }
}

pub(crate) fn sendto(
    kernel: &mut Kernel,
    fd: Fd,
    start: UserPtr,
    length: usize,
    flags: MsgFlags,
    name: UserPtr<Address>,
    name_length: u32,
) -> Outcome {
    let header = MessageHeader { name, name_length, ..MessageHeader::new_zeroed() };
    send(kernel, fd, &header, &[Buffer { start, length }], flags)
}

pub(crate) fn sendmsg(
    kernel: &mut Kernel,
    fd: Fd,
    header: UserPtr<MessageHeader>,
    flags: MsgFlags,
) -> Outcome {
    let header = load_header(kernel, fd, header)?;
    let buffers = load_data(kernel, &header)?;
    send(kernel, fd, &header, &buffers, flags)
}

pub(crate) fn sendmmsg(
    kernel: &mut Kernel,
    fd: Fd,
    first: UserPtr<MessageHeader>,
    count: u32,
    flags: MsgFlags,
) -> Outcome {
    let description = kernel.description(fd)?;
    let is_stream = Socket::of(&description)?.kind() == SOCK_STREAM;

    // Between its attempts, the progress of this call counts messages.
    let mut done = std::mem::take(&mut kernel.progress().transferred);
    while done < count.min(MAX_MESSAGES) as usize {
        let header = header_at(first, done);
        let outcome = sendmsg(kernel, fd, header, flags | MsgFlags::MSG_DONTWAIT);

        match store_length(kernel, header, outcome) {
            // Nothing may follow a message of which a stream has taken only a part.
            Ok(sent) if is_stream && sent < message_length(kernel, header)? => {
                return value(done + 1);
            }
            Ok(_) => done += 1,
            Err(Errno::EAGAIN) => {
                kernel.progress().transferred = done;
                return kernel.block(&description, Direction::Output, flags);
            }
            Err(error) if done == 0 => return Err(error),
            Err(_) => break,
        }
    }
    value(done)
}

fn message_length(kernel: &mut Kernel, header: UserPtr<MessageHeader>) -> Result<usize, Errno> {
    let header = kernel.load(header)?;
    Ok(total_length(&load_data(kernel, &header)?))
}

/// Reads the control messages of a send. Each protocol ignores those of the others.
fn load_control(
    kernel: &mut Kernel,
    header: &MessageHeader,
    is_unix: bool,
) -> Result<Envelope, Errno> {
    let mut envelope = Envelope::default();
    let bytes = match header.control_length {
        0 => return Ok(envelope),
        length @ 1..=MAX_CONTROL_BYTES => kernel.load_array(header.control, length)?,
        _ => return Err(Errno::ENOBUFS),
    };

    for message in ControlMessage::parse_all(&bytes)? {
        match (message.level, message.kind) {
            (SOL_SOCKET, SCM_RIGHTS | SCM_CREDENTIALS) if !is_unix => {}
            (SOL_SOCKET, SCM_RIGHTS) => {
                for fd in message.data.as_chunks().0 {
                    envelope.passed.push(kernel.description(Fd(c_int::from_ne_bytes(*fd)))?);
                }
            }
            // A user can claim only the credentials that every packet has anyway.
            (SOL_SOCKET, SCM_CREDENTIALS) => {
                if message.value::<Ucred>()? != kernel.sender() {
                    return Err(Errno::EPERM);
                }
            }
            (SOL_SOCKET, kind) => {
                let what = format_args!("the control message {kind} of level {SOL_SOCKET}");
                return kernel.recorder.refuse(what, Errno::EINVAL);
            }
            _ => envelope.control.push(message),
        }
    }
    if envelope.passed.len() > MAX_PASSED { Err(Errno::EINVAL) } else { Ok(envelope) }
}

/// Reads the address of a send, if its socket uses one.
fn load_recipient(
    kernel: &mut Kernel,
    description: &Description,
    header: &MessageHeader,
) -> Result<Option<Name>, Errno> {
    if header.name.is_null() || header.name_length == 0 {
        return Ok(None);
    }

    let family = Socket::of(description)?.family();
    let kind = Socket::of(description)?.kind();
    match kind {
        SOCK_DGRAM => load_target(kernel, family, header.name, header.name_length).map(Some),
        SOCK_STREAM if family == AF_UNIX => {
            check_readable(kernel, header.name, header.name_length)?;
            let is_connected = Socket::of(description)?.transport.peer_address().is_some();
            Err(if is_connected { Errno::EISCONN } else { Errno::EOPNOTSUPP })
        }
        _ => check_readable(kernel, header.name, header.name_length).and(Ok(None)),
    }
}

fn send(
    kernel: &mut Kernel,
    fd: Fd,
    header: &MessageHeader,
    buffers: &[Buffer],
    flags: MsgFlags,
) -> Outcome {
    let description = kernel.description(fd)?;
    let socket = || Socket::of(&description);
    let is_unix = socket()?.family() == AF_UNIX;
    let is_urgent = flags.contains(MsgFlags::MSG_OOB);
    if is_urgent && socket()?.kind() != SOCK_STREAM {
        return Err(Errno::EOPNOTSUPP);
    }
    if is_urgent && is_unix {
        return kernel.recorder.refuse("urgent data (MSG_OOB) on a Unix socket", Errno::EOPNOTSUPP);
    }
    if flags.bits() & MSG_FASTOPEN != 0 {
        return kernel.recorder.refuse("TCP Fast Open (MSG_FASTOPEN)", Errno::EOPNOTSUPP);
    }

    // Descriptions travel with the first chunk, which an earlier attempt may have sent.
    let has_begun = kernel.progress().transferred > 0;
    let mut envelope =
        if has_begun { Envelope::default() } else { load_control(kernel, header, is_unix)? };
    envelope.to = load_recipient(kernel, &description, header)?;
    envelope.has_more = flags.bits() & MSG_MORE != 0;

    let mut unsent = total_length(buffers) - kernel.progress().transferred;
    write_stream(kernel, &description, buffers, flags, |context, bytes| {
        envelope.is_urgent = is_urgent && bytes.len() == unsent;
        let count = socket()?.transport.send(context, bytes, &std::mem::take(&mut envelope))?;
        unsent -= count;
        Ok(count)
    })
}
