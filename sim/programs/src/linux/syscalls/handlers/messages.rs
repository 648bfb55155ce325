//! The calls that send and receive on sockets.

use std::{mem::offset_of, rc::Rc};

use libc::{AF_NETLINK, SCM_RIGHTS, SOCK_DGRAM, SOCK_STREAM, SOL_SOCKET, c_int};
use nix::errno::Errno;
use zerocopy::{FromZeros as _, IntoBytes as _};

use super::io::write_stream;
use crate::linux::{
    abi::{
        Address, Buffer, ControlHeader, Fd, MessageHeader, MessageResult, MsgFlags, UserPtr,
        split_structure,
    },
    kernel::{
        file::{description::Description, interface::Direction},
        operations::{
            call::{Outcome, Reply, value},
            user_memory::total_length,
        },
        socket::{state::Socket, transfer::Message},
        state::Kernel,
    },
};

const MAX_CONTROL_BYTES: usize = 4_096;

/// The result of an attempt to receive.
enum Receipt {
    /// The call waits, or ends without further data.
    Blocked(Reply),
    /// The call's result, with the last message that it has copied.
    Received { length: usize, message: Message, is_truncated: bool },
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
            kernel.store_sized(sender, sender_length, &message.sender).and(value(length))
        }
    }
}

pub(crate) fn recvmsg(
    kernel: &mut Kernel,
    fd: Fd,
    argument: UserPtr<MessageHeader>,
    flags: MsgFlags,
) -> Outcome {
    let header = kernel.load(argument)?;
    let buffers = kernel.load_buffers(header.buffers, header.buffer_count)?;
    let (length, mut message, is_truncated) = match receive(kernel, fd, &buffers, flags)? {
        Receipt::Blocked(reply) => return Ok(reply),
        Receipt::Received { length, message, is_truncated } => (length, message, is_truncated),
    };

    // Descriptions that do not fit in the control buffer are dropped.
    let max_passed =
        header.control_length.saturating_sub(size_of::<ControlHeader>()) / size_of::<Fd>();
    let mut losses = MsgFlags::empty();
    losses.set(MsgFlags::MSG_TRUNC, is_truncated);
    losses.set(MsgFlags::MSG_CTRUNC, message.passed.len() > max_passed);
    message.passed.truncate(max_passed);
    let control = attach_passed(kernel, message.passed, flags)?;

    let name_length = argument.at(offset_of!(MessageHeader, name_length));
    kernel.store_sized(header.name.cast(), name_length, &message.sender)?;
    kernel.store_array(header.control, &control)?;

    let result = MessageResult { control_length: control.len(), flags: losses.bits() };
    kernel.store(argument.at(offset_of!(MessageHeader, control_length)), &result)?;
    value(length)
}

pub(crate) fn recvmmsg(
    kernel: &mut Kernel,
    fd: Fd,
    first: UserPtr<MessageHeader>,
    count: u32,
    flags: MsgFlags,
) -> Outcome {
    transfer_first(kernel, first, count, |kernel| recvmsg(kernel, fd, first, flags))
}

fn receive(
    kernel: &mut Kernel,
    fd: Fd,
    buffers: &[Buffer],
    flags: MsgFlags,
) -> Result<Receipt, Errno> {
    // No socket has urgent data or queued errors.
    if flags.intersects(MsgFlags::MSG_OOB | MsgFlags::MSG_ERRQUEUE) {
        return Err(Errno::EAGAIN);
    }

    let description = kernel.description(fd)?;
    let capacity = total_length(buffers);
    let peeks = flags.contains(MsgFlags::MSG_PEEK);
    let is_stream = Socket::of(&description)?.kind() == SOCK_STREAM;
    let waits_for_all = is_stream && !peeks && flags.contains(MsgFlags::MSG_WAITALL);

    loop {
        let done = kernel.progress().transferred;
        let received = kernel.with_context(|context| {
            Socket::of(&description)?.receive(context, capacity - done, peeks)
        });
        let message = match received {
            Err(Errno::EAGAIN) => {
                return kernel.block(&description, Direction::Input, flags).map(Receipt::Blocked);
            }
            message => message?,
        };
        kernel.scatter(buffers, done, &message.bytes)?;

        // `MSG_WAITALL` goes on until the buffers are full or the stream ends, over several attempts if it must.
        let total = done + message.bytes.len();
        if waits_for_all && !message.bytes.is_empty() && total < capacity {
            kernel.progress().transferred = total;
            continue;
        }

        // A datagram may be longer than the buffers. Its rest is lost, and `MSG_TRUNC` asks for its full length.
        let length = if flags.contains(MsgFlags::MSG_TRUNC) { total } else { total.min(capacity) };
        return Ok(Receipt::Received { length, message, is_truncated: total > capacity });
    }
}

/// Gives descriptors to descriptions that have been passed, and returns the control message with their numbers.
fn attach_passed(
    kernel: &mut Kernel,
    passed: Vec<Rc<Description>>,
    flags: MsgFlags,
) -> Result<Vec<u8>, Errno> {
    if passed.is_empty() {
        return Ok(Vec::new());
    }

    let mut fds = Vec::new();
    for description in passed {
        fds.push(kernel.attach(description, flags.contains(MsgFlags::MSG_CMSG_CLOEXEC), Fd(0))?);
    }

    let length = size_of::<ControlHeader>() + size_of_val(&*fds);
    let header = ControlHeader { length, level: SOL_SOCKET, kind: SCM_RIGHTS };
    Ok([header.as_bytes(), fds.as_bytes()].concat())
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
    send(kernel, fd, &header, &[Buffer { start, length }], Vec::new(), flags)
}

pub(crate) fn sendmsg(
    kernel: &mut Kernel,
    fd: Fd,
    header: UserPtr<MessageHeader>,
    flags: MsgFlags,
) -> Outcome {
    let header = kernel.load(header)?;
    let buffers = kernel.load_buffers(header.buffers, header.buffer_count)?;
    let control =
        kernel.load_array(header.control, header.control_length.min(MAX_CONTROL_BYTES))?;

    let passed = passed_descriptions(kernel, &control)?;
    send(kernel, fd, &header, &buffers, passed, flags)
}

pub(crate) fn sendmmsg(
    kernel: &mut Kernel,
    fd: Fd,
    first: UserPtr<MessageHeader>,
    count: u32,
    flags: MsgFlags,
) -> Outcome {
    transfer_first(kernel, first, count, |kernel| sendmsg(kernel, fd, first, flags))
}

/// Parses control messages. Only those that pass descriptors have an effect.
fn passed_descriptions(
    kernel: &mut Kernel,
    mut control: &[u8],
) -> Result<Vec<Rc<Description>>, Errno> {
    let mut passed = Vec::new();
    while let Ok((header, _)) = split_structure::<ControlHeader>(control) {
        let data = control.get(size_of::<ControlHeader>()..header.length).ok_or(Errno::EINVAL)?;
        if header.level == SOL_SOCKET && header.kind == SCM_RIGHTS {
            for fd in data.as_chunks().0 {
                passed.push(kernel.description(Fd(c_int::from_ne_bytes(*fd)))?);
            }
        }

        let padded_length = header.length.next_multiple_of(align_of::<ControlHeader>());
        control = control.get(padded_length..).unwrap_or_default();
    }
    Ok(passed)
}

fn send(
    kernel: &mut Kernel,
    fd: Fd,
    header: &MessageHeader,
    buffers: &[Buffer],
    mut passed: Vec<Rc<Description>>,
    flags: MsgFlags,
) -> Outcome {
    let description = kernel.description(fd)?;
    let socket = || Socket::of(&description);
    let takes_name = socket()?.kind() == SOCK_DGRAM && socket()?.family() != AF_NETLINK;
    let has_name = takes_name && !header.name.is_null();
    let to = has_name.then(|| kernel.load_address(header.name, header.name_length)).transpose()?;

    // Descriptions travel with the first chunk, which an earlier attempt may have sent.
    if kernel.progress().transferred > 0 {
        passed.clear();
    }

    write_stream(kernel, &description, buffers, flags, |context, bytes| {
        socket()?.send(context, bytes, std::mem::take(&mut passed), to.as_ref())
    })
}

/// Handles `sendmmsg` or `recvmmsg`, which may always stop after their first message.
fn transfer_first(
    kernel: &mut Kernel,
    first: UserPtr<MessageHeader>,
    count: u32,
    transfer: impl FnOnce(&mut Kernel) -> Outcome,
) -> Outcome {
    if count == 0 {
        return kernel.refuse_call();
    }

    match transfer(kernel)? {
        Reply::Value(length) => {
            kernel.store(first.at(offset_of!(libc::mmsghdr, msg_len)), &(length as u32))?;
            value(1)
        }
        other => Ok(other),
    }
}
