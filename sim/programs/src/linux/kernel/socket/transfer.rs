//! Sending and receiving on a socket.

use std::{any::Any, rc::Rc};

use libc::{AF_UNIX, SOCK_DGRAM};
use nix::errno::Errno;
use zerocopy::IntoBytes as _;

use super::state::{Link, Socket};
use crate::linux::{
    abi::{Address, NetlinkAddress, errno_of},
    kernel::{
        channel::Chunk,
        file::{description::Description, interface::Context},
        net::interfaces::answer_netlink,
    },
};

const MAX_DATAGRAM_BYTES: usize = 65_507;

/// Bytes of a stream, or an entire datagram.
#[derive(Default)]
pub(crate) struct Message {
    pub(crate) bytes: Vec<u8>,
    /// The `sockaddr` of the sender of a datagram.
    pub(crate) sender: Vec<u8>,
    /// The descriptions that have come along.
    pub(crate) passed: Vec<Rc<Description>>,
}

impl Socket {
    /// Takes up to `limit` bytes of a stream, or the next datagram.
    pub(crate) fn receive(
        &mut self,
        context: &mut Context<'_>,
        limit: usize,
        peeks: bool,
    ) -> Result<Message, Errno> {
        match self.next_message(context, limit, peeks) {
            // After a shutdown for reading, an empty socket is at its end.
            Err(Errno::EAGAIN) if self.has_stopped_reading => Ok(Message::default()),
            message => message,
        }
    }

    fn next_message(
        &mut self,
        context: &mut Context<'_>,
        limit: usize,
        peeks: bool,
    ) -> Result<Message, Errno> {
        let mut message = Message::default();
        match &mut self.link {
            Link::Stream(stream) => message.bytes = stream.read(limit, peeks).map_err(errno_of)?,
            Link::Unix(endpoint) => {
                let chunk = endpoint.read(limit, peeks)?;
                context.wakes_waiters = true;
                message.bytes = chunk.bytes;
                message.passed = chunk.passed.into_iter().flat_map(Rc::downcast).collect();
            }
            Link::Netlink(answers) => {
                let answer = if peeks { answers.front().cloned() } else { answers.pop_front() };
                message.bytes = answer.ok_or(Errno::EAGAIN)?;
                message.sender = NetlinkAddress::KERNEL.as_bytes().to_vec();
            }
            Link::Udp(share) if share.pending() > 0 => {
                let datagram = share.port.inner.receive(peeks).ok_or(Errno::EAGAIN)?;
                self.taken += u64::from(!peeks);

                let [_, peer] = self.addresses_of(context.network.hosts().own(), datagram.from)?;
                message.bytes = datagram.bytes;
                message.sender = Address::Internet((peer, datagram.port).into()).bytes();
            }
            _ if self.kind == SOCK_DGRAM => return Err(Errno::EAGAIN),
            _ => return Err(Errno::ENOTCONN),
        }
        Ok(message)
    }

    /// Sends the bytes that fit, and returns their number.
    pub(crate) fn send(
        &mut self,
        context: &mut Context<'_>,
        bytes: Vec<u8>,
        passed: Vec<Rc<Description>>,
        to: Option<&Address>,
    ) -> Result<usize, Errno> {
        match &mut self.link {
            Link::Stream(stream) => stream.write(&bytes).map_err(errno_of),
            Link::Unix(endpoint) => {
                let passed = passed.into_iter().map(|it| it as Rc<dyn Any>).collect();
                endpoint.write(Chunk { bytes, passed }).inspect(|_| context.wakes_waiters = true)
            }
            Link::Netlink(answers) => {
                *answers = answer_netlink(context.network.hosts().own(), context.process, &bytes)?;
                Ok(bytes.len())
            }
            _ if self.kind != SOCK_DGRAM => Err(Errno::EPIPE),
            _ if self.family == AF_UNIX => Err(Errno::ECONNREFUSED),
            _ => self.send_datagram(context, bytes, to),
        }
    }

    fn send_datagram(
        &mut self,
        context: &mut Context<'_>,
        bytes: Vec<u8>,
        to: Option<&Address>,
    ) -> Result<usize, Errno> {
        let target = to.or(self.peer.as_ref()).ok_or(Errno::EDESTADDRREQ)?.internet()?;
        let node = context.network.hosts().route(target, context.recorder)?;
        let length = bytes.len();
        if length > MAX_DATAGRAM_BYTES {
            return Err(Errno::EMSGSIZE);
        }

        // A connected socket learns at once that its own node has no such port, so a query for an unknown host fails.
        let is_local = node == context.network.hosts().own();
        if self.peer.is_some() && is_local && !context.network.has_udp_port(target.port()) {
            return Err(Errno::ECONNREFUSED);
        }

        if matches!(self.link, Link::None) {
            self.bind_port(context.network, self.local.internet()?)?;
        }
        if let Link::Udp(share) = &self.link {
            share.port.inner.send(node, target.port(), bytes);
        }
        Ok(length)
    }
}
