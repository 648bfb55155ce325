//! The state of a socket, and its events.

use std::{
    cell::RefMut,
    collections::{BTreeMap, VecDeque},
    rc::Rc,
};

use harness::guest::{Listener, Stream, UdpSocket};
use libc::{
    AF_NETLINK, AF_UNIX, S_IFSOCK, SO_LINGER, SO_RCVTIMEO, SO_SNDTIMEO, SOCK_STREAM, SOL_SOCKET,
    c_int,
};
use nix::errno::Errno;

use crate::linux::{
    abi::{Address, EpollFlags, Linger, SignalSet, Timeval},
    kernel::{
        channel::Endpoint,
        file::{
            description::Description,
            interface::{Context, Direction, File},
        },
        fs::status::Status,
        net::{
            ports::Share,
            stack::{Backlog, UnixKey},
        },
        readiness::Readiness,
    },
};

/// The connection or the port of a socket.
pub(super) enum Link {
    None,
    Listener(Share<Listener>),
    Stream(Stream),
    Udp(Share<UdpSocket>),
    UnixListener(Rc<Backlog>),
    Unix(Endpoint),
    /// A netlink socket, with the messages that wait.
    Netlink(VecDeque<Vec<u8>>),
}

pub(crate) struct Socket {
    pub(super) family: c_int,
    pub(super) kind: c_int,
    pub(super) local: Address,
    pub(super) peer: Option<Address>,
    pub(super) unix_key: Option<UnixKey>,
    pub(super) link: Link,
    /// The values that the program has set, by level and name.
    pub(super) options: BTreeMap<(c_int, c_int), Vec<u8>>,
    /// The number of connections or datagrams that it has taken.
    pub(super) taken: u64,
    /// Whether a `connect` has yet to return its result.
    pub(super) is_connecting: bool,
    pub(super) has_stopped_reading: bool,
}

impl Socket {
    pub(crate) fn new(family: c_int, kind: c_int) -> Self {
        let link = if family == AF_NETLINK { Link::Netlink(VecDeque::new()) } else { Link::None };
        Self::with_link(family, kind, link)
    }

    /// Returns two Unix sockets that are connected to each other.
    pub(crate) fn pair(kind: c_int) -> [Self; 2] {
        Endpoint::pair(kind != SOCK_STREAM)
            .map(|end| Self::with_link(AF_UNIX, kind, Link::Unix(end)))
    }

    pub(super) fn with_link(family: c_int, kind: c_int, link: Link) -> Self {
        Self {
            family,
            kind,
            local: Address::unspecified(family),
            peer: matches!(link, Link::Unix(_)).then(|| Address::Unix(Vec::new())),
            unix_key: None,
            link,
            options: BTreeMap::new(),
            taken: 0,
            is_connecting: false,
            has_stopped_reading: false,
        }
    }

    /// Borrows the socket of a description.
    pub(crate) fn of(description: &Description) -> Result<RefMut<'_, Self>, Errno> {
        description.downcast().ok_or(Errno::ENOTSOCK)
    }

    pub(crate) fn family(&self) -> c_int {
        self.family
    }

    pub(crate) fn kind(&self) -> c_int {
        self.kind
    }

    pub(super) fn is_listening(&self) -> bool {
        matches!(self.link, Link::Listener(_) | Link::UnixListener(_))
    }
}

impl File for Socket {
    fn is_seekable(&self) -> bool {
        false
    }

    fn status(&self, number: u64) -> Result<Status, Errno> {
        Ok(Status::made_up(number, S_IFSOCK | 0o777, 0))
    }

    fn readiness(&self, _: SignalSet) -> Readiness {
        // Taken and waiting items add up to all arrivals, so each arrival is an edge, and taking one is not.
        let waiting = |count: usize| {
            Readiness::new(self.taken + count as u64).with(EpollFlags::EPOLLIN, count > 0)
        };

        let readiness = match &self.link {
            Link::None => Readiness::NONE
                .with(EpollFlags::EPOLLOUT, true)
                .with(EpollFlags::EPOLLHUP, self.kind == SOCK_STREAM),
            Link::Listener(share) => waiting(share.pending()),
            Link::UnixListener(backlog) => waiting(backlog.borrow().len()),
            Link::Udp(share) => waiting(share.pending()).with(EpollFlags::EPOLLOUT, true),
            Link::Netlink(messages) => waiting(messages.len()).with(EpollFlags::EPOLLOUT, true),
            Link::Unix(endpoint) => endpoint.readiness(),
            Link::Stream(stream) => {
                let state = stream.state();
                // A write that would fail does not block either.
                let is_writable = state.has_failed
                    || !state.is_connecting && (state.has_window || state.is_shut_down);

                Readiness::new(state.received)
                    .with(EpollFlags::EPOLLIN, state.unread > 0)
                    .with(
                        EpollFlags::EPOLLIN | EpollFlags::EPOLLRDHUP,
                        state.has_ended || state.has_failed,
                    )
                    .with(EpollFlags::EPOLLOUT, is_writable)
                    .with(
                        EpollFlags::EPOLLHUP,
                        state.has_failed || state.has_ended && state.is_shut_down,
                    )
                    .with(EpollFlags::EPOLLERR, state.has_error)
            }
        };

        readiness.with(EpollFlags::EPOLLIN | EpollFlags::EPOLLRDHUP, self.has_stopped_reading)
    }

    fn read(&mut self, context: &mut Context<'_>, _: u64, limit: usize) -> Result<Vec<u8>, Errno> {
        let mut bytes = self.receive(context, limit, false)?.bytes;
        bytes.truncate(limit);
        Ok(bytes)
    }

    fn write(&mut self, context: &mut Context<'_>, _: u64, bytes: Vec<u8>) -> Result<usize, Errno> {
        self.send(context, bytes, Vec::new(), None)
    }

    fn unread(&self) -> usize {
        match &self.link {
            Link::Stream(stream) => stream.state().unread,
            Link::Unix(endpoint) => endpoint.unread(),
            Link::Udp(share) => {
                share.port.inner.receive(true).map_or(0, |datagram| datagram.bytes.len())
            }
            _ => 0,
        }
    }

    fn timeout(&self, direction: Direction) -> Option<u64> {
        let name = match direction {
            Direction::Input => SO_RCVTIMEO,
            Direction::Output => SO_SNDTIMEO,
        };
        self.typed_option(SOL_SOCKET, name).map(Timeval::as_nanos).filter(|timeout| *timeout > 0)
    }
}

impl Drop for Socket {
    fn drop(&mut self) {
        // `SO_LINGER` with a time of zero asks for a reset.
        if let Some(Linger { is_enabled: 1, seconds: 0 }) = self.typed_option(SOL_SOCKET, SO_LINGER)
            && let Link::Stream(stream) = std::mem::replace(&mut self.link, Link::None)
        {
            stream.abort();
        }
    }
}
