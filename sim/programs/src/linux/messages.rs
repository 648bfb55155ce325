//! The calls that send and receive on sockets.

use std::{any::Any, rc::Rc};

use libc::*;
use nix::errno::Errno;

use super::{
    address::Address,
    bytes::{i32_at, u64_at, words},
    memory::{Buffer, total_length},
    namespace::errno_of,
    pipe::Chunk,
    socket::{Link, Socket},
    state::{Outcome, Reply, Supervisor, value},
};

const MAX_DATAGRAM_BYTES: usize = 65_507;
const MAX_CONTROL_BYTES: u64 = 4_096;
/// The offsets of the fields of a `msghdr`, and of the length in an `mmsghdr`.
const NAME: usize = 0;
const NAME_LENGTH: usize = 8;
const BUFFERS: usize = 16;
const BUFFER_COUNT: usize = 24;
const CONTROL: usize = 32;
const CONTROL_LENGTH: usize = 40;
const FLAGS: usize = 48;
const TRANSFERRED: usize = 56;

/// The result of an attempt to receive.
enum Receipt {
    /// The call waits, or ends without further data.
    Blocked(Reply),
    /// The call's result, the sender as a `sockaddr`, and the descriptors that have come along.
    Received { length: usize, from: Vec<u8>, passed: Vec<Rc<dyn Any>>, is_truncated: bool },
}

impl Supervisor {
    /// Takes bytes of a stream, or a whole datagram. Returns them with the sender's `sockaddr`.
    fn take_chunk(
        &mut self,
        socket: &mut Socket,
        limit: usize,
        peeks: bool,
    ) -> Result<(Chunk, Vec<u8>), Errno> {
        let plain = |bytes| Chunk { bytes, passed: Vec::new() };
        let taken = match &mut socket.link {
            Link::Stream(stream) => {
                stream.read(limit, peeks).map_err(errno_of).map(|bytes| (plain(bytes), Vec::new()))
            }
            Link::Unix(endpoint) => endpoint
                .read(limit, peeks)
                .inspect(|_| self.notify())
                .map(|chunk| (chunk, Vec::new())),
            Link::Netlink(messages) => {
                let message = if peeks { messages.front().cloned() } else { messages.pop_front() };
                message
                    .map(|bytes| (plain(bytes), self.netlink_address(false)))
                    .ok_or(Errno::EAGAIN)
            }
            Link::Udp(share) if share.pending() > 0 => {
                let datagram = share.port.inner.receive(peeks).ok_or(Errno::EAGAIN)?;
                socket.taken += u64::from(!peeks);
                let [_, peer] = self.addresses_with(socket, datagram.from)?;
                Ok((plain(datagram.bytes), Address::Internet((peer, datagram.port).into()).bytes()))
            }
            _ if socket.kind == SOCK_DGRAM => Err(Errno::EAGAIN),
            _ => Err(Errno::ENOTCONN),
        };

        // After a shutdown for reading, an empty socket is at its end.
        if socket.has_stopped_reading && matches!(taken, Err(Errno::EAGAIN)) {
            return Ok(Default::default());
        }
        taken
    }

    fn receive(&mut self, fd: c_int, buffers: &[Buffer], flags: c_int) -> Result<Receipt, Errno> {
        // No socket has urgent data or queued errors.
        if flags & (MSG_OOB | MSG_ERRQUEUE) != 0 {
            return Err(Errno::EAGAIN);
        }

        let capacity = total_length(buffers);
        let peeks = flags & MSG_PEEK != 0;
        let is_stream = self.with_socket(fd, |_, socket| Ok(socket.kind == SOCK_STREAM))?;

        loop {
            let done = self.thread().progress.transferred;
            let taken = self.with_socket(fd, |supervisor, socket| {
                supervisor.take_chunk(socket, capacity - done, peeks)
            });
            let (Chunk { bytes, passed }, from) = match taken {
                Err(Errno::EAGAIN) => {
                    let description = self.description(fd)?;
                    return self.block(&description, flags, SO_RCVTIMEO).map(Receipt::Blocked);
                }
                taken => taken?,
            };
            self.scatter(buffers, done, &bytes)?;

            // `MSG_WAITALL` goes on until the buffers are full or the stream ends, over several attempts if it must.
            let total = done + bytes.len();
            let waits_for_all = is_stream && !peeks && flags & MSG_WAITALL != 0;
            if waits_for_all && !bytes.is_empty() && total < capacity {
                self.thread().progress.transferred = total;
                continue;
            }

            // A datagram may be longer than the buffers. Its rest is lost, and `MSG_TRUNC` asks for its full length.
            let length = if flags & MSG_TRUNC == 0 { total.min(capacity) } else { total };
            return Ok(Receipt::Received { length, from, passed, is_truncated: total > capacity });
        }
    }

    pub(super) fn receive_from(
        &mut self,
        fd: c_int,
        buffers: &[Buffer],
        flags: c_int,
        address: u64,
        length_address: u64,
    ) -> Outcome {
        match self.receive(fd, buffers, flags)? {
            Receipt::Blocked(reply) => Ok(reply),
            Receipt::Received { length, from, .. } => {
                self.store_sized(address, length_address, &from).and(value(length))
            }
        }
    }

    pub(super) fn receive_message(&mut self, fd: c_int, address: u64, flags: c_int) -> Outcome {
        let header = self.load_bytes(address, FLAGS)?;
        let buffers = self.load_buffers(u64_at(&header, BUFFERS), u64_at(&header, BUFFER_COUNT))?;
        let field = |offset: usize| address + offset as u64;

        match self.receive(fd, &buffers, flags)? {
            Receipt::Blocked(reply) => Ok(reply),
            Receipt::Received { length, from, mut passed, is_truncated } => {
                // Descriptions that do not fit in the control buffer are dropped.
                let control_bytes = u64_at(&header, CONTROL_LENGTH) as usize;
                let max_passed = control_bytes.saturating_sub(size_of::<cmsghdr>()) / 4;
                let lost = if passed.len() > max_passed { MSG_CTRUNC } else { 0 };
                passed.truncate(max_passed);
                let control = self.accept_descriptors(passed, flags & MSG_CMSG_CLOEXEC != 0)?;

                self.store_sized(u64_at(&header, NAME), field(NAME_LENGTH), &from)?;
                self.store(u64_at(&header, CONTROL), &control)?;

                // The flags follow the length of the control data, so one write stores both.
                let flags = lost | if is_truncated { MSG_TRUNC } else { 0 };
                self.store(
                    field(CONTROL_LENGTH),
                    &[&words(&[control.len() as u64])[..], &flags.to_le_bytes()].concat(),
                )?;
                value(length)
            }
        }
    }

    /// Gives descriptors to descriptions that have been passed, and returns the control message with their numbers.
    fn accept_descriptors(
        &mut self,
        passed: Vec<Rc<dyn Any>>,
        closes_on_exec: bool,
    ) -> Result<Vec<u8>, Errno> {
        if passed.is_empty() {
            return Ok(Vec::new());
        }

        let mut control = words(&[(size_of::<cmsghdr>() + 4 * passed.len()) as u64]);
        control.extend([SOL_SOCKET, SCM_RIGHTS].map(c_int::to_le_bytes).concat());
        for description in passed.into_iter().flat_map(Rc::downcast) {
            control.extend(self.attach(description, closes_on_exec, 0)?.to_le_bytes());
        }
        Ok(control)
    }

    /// Sends the bytes that fit, and returns their number.
    pub(super) fn send_chunk(
        &mut self,
        socket: &mut Socket,
        chunk: Chunk,
        to: Option<&Address>,
    ) -> Result<usize, Errno> {
        match &mut socket.link {
            Link::Stream(stream) => stream.write(&chunk.bytes).map_err(errno_of),
            Link::Unix(endpoint) => endpoint.write(chunk).inspect(|_| self.notify()),
            Link::Netlink(messages) => {
                *messages = self.answer_netlink(&chunk.bytes)?;
                Ok(chunk.bytes.len())
            }
            _ if socket.kind != SOCK_DGRAM => Err(Errno::EPIPE),
            _ if socket.family == AF_UNIX => Err(Errno::ECONNREFUSED),
            _ => self.send_datagram(socket, chunk.bytes, to),
        }
    }

    fn send_datagram(
        &mut self,
        socket: &mut Socket,
        bytes: Vec<u8>,
        to: Option<&Address>,
    ) -> Result<usize, Errno> {
        let target = to.or(socket.peer.as_ref()).ok_or(Errno::EDESTADDRREQ)?.internet()?;
        let node = self.route(target)?;
        let length = bytes.len();
        if length > MAX_DATAGRAM_BYTES {
            return Err(Errno::EMSGSIZE);
        }

        // A connected socket learns at once that its own node has no such port, so a query for an unknown host fails.
        if socket.peer.is_some()
            && node == self.hosts.own
            && !self.ports.udp.numbers().any(|port| port == target.port())
        {
            return Err(Errno::ECONNREFUSED);
        }

        if matches!(socket.link, Link::None) {
            self.bind_port(socket, socket.local.internet()?)?;
        }
        if let Link::Udp(share) = &socket.link {
            share.port.inner.send(node, target.port(), bytes);
        }
        Ok(length)
    }

    fn send(
        &mut self,
        fd: c_int,
        buffers: &[Buffer],
        flags: c_int,
        name: Buffer,
        mut passed: Vec<Rc<dyn Any>>,
    ) -> Outcome {
        let description = self.description(fd)?;
        let has_name = self.with_socket(fd, |_, socket| {
            Ok(name.address != 0 && socket.kind == SOCK_DGRAM && socket.family != AF_NETLINK)
        })?;
        let to = if has_name { Some(self.load_address(name.address, name.length)?) } else { None };

        // Descriptions travel with the first chunk, which an earlier attempt may have sent.
        if self.thread().progress.transferred > 0 {
            passed.clear();
        }

        self.write_stream(&description, buffers, flags, |supervisor, bytes| {
            let chunk = Chunk { bytes, passed: std::mem::take(&mut passed) };
            supervisor.with_socket(fd, |supervisor, socket| {
                supervisor.send_chunk(socket, chunk, to.as_ref())
            })
        })
    }

    pub(super) fn send_to(
        &mut self,
        fd: c_int,
        buffers: &[Buffer],
        flags: c_int,
        address: u64,
        length: u64,
    ) -> Outcome {
        self.send(fd, buffers, flags, Buffer { address, length }, Vec::new())
    }

    pub(super) fn send_message(&mut self, fd: c_int, address: u64, flags: c_int) -> Outcome {
        let header = self.load_bytes(address, FLAGS)?;
        let buffers = self.load_buffers(u64_at(&header, BUFFERS), u64_at(&header, BUFFER_COUNT))?;
        let name = Buffer { address: u64_at(&header, NAME), length: u64_at(&header, NAME_LENGTH) };
        let control = self.load_bytes(
            u64_at(&header, CONTROL),
            u64_at(&header, CONTROL_LENGTH).min(MAX_CONTROL_BYTES) as usize,
        )?;

        // Each control message has its length, a level and a type. Only those that pass descriptors have an effect.
        let mut passed: Vec<Rc<dyn Any>> = Vec::new();
        let mut rest = &control[..];
        while rest.len() >= size_of::<cmsghdr>() {
            let length = u64_at(rest, 0) as usize;
            let data = rest.get(size_of::<cmsghdr>()..length).ok_or(Errno::EINVAL)?;
            if [i32_at(rest, 8), i32_at(rest, 12)] == [SOL_SOCKET, SCM_RIGHTS] {
                for fd in data.as_chunks().0 {
                    passed.push(self.description(c_int::from_le_bytes(*fd))?);
                }
            }
            rest = rest.get(length.next_multiple_of(8)..).unwrap_or_default();
        }
        self.send(fd, &buffers, flags, name, passed)
    }

    /// Handles `sendmmsg` or `recvmmsg`, which may always stop after their first message.
    pub(super) fn transfer_first_message(
        &mut self,
        address: u64,
        transfer: impl FnOnce(&mut Self) -> Outcome,
    ) -> Outcome {
        match transfer(self)? {
            Reply::Value(length) => self
                .store(address + TRANSFERRED as u64, &(length as u32).to_le_bytes())
                .and(value(1)),
            other => Ok(other),
        }
    }
}
