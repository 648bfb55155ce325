//! A socket as a file.

use std::{cell::RefMut, rc::Rc};

use libc::{
    AF_INET, AF_INET6, AF_NETLINK, AF_UNIX, IPPROTO_IP, IPPROTO_IPV6, IPPROTO_TCP, IPPROTO_UDP,
    IPV6_V6ONLY, S_IFSOCK, SO_ACCEPTCONN, SO_BINDTODEVICE, SO_DOMAIN, SO_ERROR, SO_PEERCRED,
    SO_PROTOCOL, SO_RCVTIMEO, SO_SNDLOWAT, SO_SNDTIMEO, SO_TYPE, SOCK_STREAM, SOL_NETLINK,
    SOL_SOCKET, TCP_INFO, c_int,
};
use nix::errno::Errno;
use zerocopy::{FromZeros as _, IntoBytes as _};

use super::{
    netlink::Netlink,
    options::{Options, is_offload},
    tcp::Tcp,
    transport::{Envelope, Transport},
    udp::Udp,
    unix::Unix,
};
use crate::{
    abi::{Address, EpollFlags, Id, SignalSet, TcpInfo, Timeval, Ucred},
    kernel::{
        file::{
            description::Description,
            interface::{Context, Direction, File},
        },
        fs::status::Status,
        readiness::FileReadiness,
        recorder::Recorder,
    },
};

pub(crate) struct Socket {
    family: c_int,
    kind: c_int,
    options: Rc<Options>,
    pub(crate) transport: Box<dyn Transport>,
}

fn protocol_of(family: c_int, kind: c_int) -> c_int {
    match (family, kind) {
        (AF_UNIX | AF_NETLINK, _) => 0,
        (_, SOCK_STREAM) => IPPROTO_TCP,
        _ => IPPROTO_UDP,
    }
}

impl Socket {
    pub(crate) fn new(family: c_int, kind: c_int, process: Id) -> Self {
        let transport: Box<dyn Transport> = match (family, kind) {
            (AF_UNIX, _) => Box::new(Unix::new(kind)),
            (AF_NETLINK, _) => Box::new(Netlink::new(process)),
            (_, SOCK_STREAM) => Box::new(Tcp::new(family)),
            _ => Box::new(Udp::new(family)),
        };
        Self::with_transport(family, kind, transport)
    }

    /// Returns two Unix sockets that are connected to each other.
    pub(crate) fn pair(kind: c_int, process: Ucred) -> [Self; 2] {
        Unix::pair(kind, process).map(|end| Self::with_transport(AF_UNIX, kind, Box::new(end)))
    }

    fn with_transport(family: c_int, kind: c_int, mut transport: Box<dyn Transport>) -> Self {
        let options = Rc::new(Options::new(protocol_of(family, kind) == IPPROTO_TCP));
        transport.configure(&options);
        Self { family, kind, options, transport }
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

    pub(crate) fn protocol(&self) -> c_int {
        protocol_of(self.family, self.kind)
    }

    pub(crate) fn has_event(&self, event: EpollFlags) -> bool {
        self.transport.readiness().events.contains(event)
    }

    /// Returns whether its input has ended, so that no call waits for more.
    pub(crate) fn has_input_ended(&self) -> bool {
        self.has_event(EpollFlags::EPOLLRDHUP)
    }

    /// Takes the next connection, with the address of its client.
    pub(crate) fn accept(&mut self, context: &mut Context<'_>) -> Result<(Self, Address), Errno> {
        let (mut transport, peer) = self.transport.accept(context)?;
        let options = if self.family == AF_UNIX {
            Rc::new(self.options.of_unix_connection())
        } else {
            self.options.clone()
        };

        transport.configure(&options);
        Ok((Self { family: self.family, kind: self.kind, options, transport }, peer))
    }

    fn has_level(&self, level: c_int) -> bool {
        match level {
            SOL_SOCKET => true,
            SOL_NETLINK => self.family == AF_NETLINK,
            IPPROTO_IP => matches!(self.family, AF_INET | AF_INET6),
            IPPROTO_IPV6 => self.family == AF_INET6,
            _ => level == self.protocol(),
        }
    }

    /// Fails as `setsockopt` does before it reads a value of this length.
    pub(crate) fn check_setting(
        &self,
        level: c_int,
        name: c_int,
        length: usize,
    ) -> Result<(), Errno> {
        if !self.has_level(level) {
            return Err(if self.family == AF_UNIX {
                Errno::EOPNOTSUPP
            } else {
                Errno::ENOPROTOOPT
            });
        }

        let needs_number = level == SOL_SOCKET && name != SO_BINDTODEVICE;
        if needs_number && length < size_of::<c_int>() { Err(Errno::EINVAL) } else { Ok(()) }
    }

    /// Sets an option of one of its levels.
    pub(crate) fn set_option(
        &mut self,
        level: c_int,
        name: c_int,
        bytes: &[u8],
        recorder: &mut Recorder,
    ) -> Result<(), Errno> {
        if level == IPPROTO_IPV6
            && name == IPV6_V6ONLY
            && self.transport.local_address().internet()?.port() != 0
        {
            return Err(Errno::EINVAL);
        }

        Rc::make_mut(&mut self.options).set(level, name, bytes, recorder)?;
        self.transport.configure(&self.options);
        Ok(())
    }

    /// Fails as `getsockopt` does at a level that the socket lacks.
    pub(crate) fn check_readable_level(&self, level: c_int) -> Result<(), Errno> {
        match self.family {
            _ if self.has_level(level) => Ok(()),
            AF_UNIX | AF_INET => Err(Errno::EOPNOTSUPP),
            _ => Err(Errno::ENOPROTOOPT),
        }
    }

    /// Returns an option of one of its levels.
    pub(crate) fn option(
        &mut self,
        level: c_int,
        name: c_int,
        recorder: &mut Recorder,
    ) -> Result<Vec<u8>, Errno> {
        let number = |number: c_int| Ok(number.as_bytes().to_vec());
        match (level, name) {
            (SOL_SOCKET, SO_TYPE) => number(self.kind),
            (SOL_SOCKET, SO_DOMAIN) => number(self.family),
            (SOL_SOCKET, SO_PROTOCOL) => number(self.protocol()),
            (SOL_SOCKET, SO_SNDLOWAT) => number(1),
            (SOL_SOCKET, SO_ACCEPTCONN) => number(self.transport.is_listening().into()),
            (SOL_SOCKET, SO_ERROR) => {
                number(self.transport.take_error().map_or(0, |error| error as c_int))
            }
            (SOL_SOCKET, SO_PEERCRED) => {
                let peer = self.transport.peer_process().unwrap_or(Ucred::NONE);
                Ok(peer.as_bytes().to_vec())
            }
            (IPPROTO_TCP, TCP_INFO) => {
                let info = TcpInfo { state: self.transport.tcp_state(), ..TcpInfo::new_zeroed() };
                Ok(info.as_bytes().to_vec())
            }

            _ if is_offload(level, name) => Err(Errno::ENOPROTOOPT),
            _ => match self.options.get(level, name) {
                Some(value) => Ok(value),
                None => recorder.refuse(
                    format_args!("the socket option {name} of level {level}"),
                    Errno::ENOPROTOOPT,
                ),
            },
        }
    }
}

impl File for Socket {
    fn is_seekable(&self) -> bool {
        false
    }

    fn status(&self, number: u64) -> Result<Status, Errno> {
        Ok(Status::made_up(number, S_IFSOCK | 0o777, 0))
    }

    fn readiness(&self, _: SignalSet) -> FileReadiness {
        self.transport.readiness()
    }

    fn read(&mut self, context: &mut Context<'_>, _: u64, limit: usize) -> Result<Vec<u8>, Errno> {
        if limit == 0 {
            return Ok(Vec::new());
        }

        let mut bytes = match self.transport.receive(context, limit, false) {
            Err(Errno::EAGAIN) if self.has_input_ended() => Vec::new(),
            message => message?.bytes,
        };
        bytes.truncate(limit);
        Ok(bytes)
    }

    fn write(&mut self, context: &mut Context<'_>, _: u64, bytes: Vec<u8>) -> Result<usize, Errno> {
        self.transport.send(context, bytes, &Envelope::default())
    }

    fn unread(&self) -> usize {
        self.transport.unread()
    }

    fn timeout(&self, direction: Direction) -> Option<u64> {
        let name = match direction {
            Direction::Input => SO_RCVTIMEO,
            Direction::Output => SO_SNDTIMEO,
        };

        let timeout: Timeval = self.options.typed(SOL_SOCKET, name)?;
        if timeout.is_negative() {
            Some(0)
        } else {
            Some(timeout.as_nanos()).filter(|nanos| *nanos > 0)
        }
    }
}
