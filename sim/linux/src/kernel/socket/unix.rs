//! A Unix socket for a stream, for sequenced packets or for datagrams, as in unix(7).

use std::{any::Any, rc::Rc};

use libc::{
    SCM_CREDENTIALS, SO_PASSCRED, SOCK_DGRAM, SOCK_SEQPACKET, SOCK_STREAM, SOL_SOCKET, c_int,
};
use nix::errno::Errno;
use zerocopy::IntoBytes as _;

use super::{
    options::Options,
    transport::{Envelope, Message, Name, Transport, readiness_after},
};
use crate::{
    abi::{Address, ControlMessage, EpollFlags, Shutdown, Ucred},
    kernel::{
        file::interface::{Context, MAX_CHUNK_BYTES},
        net::unix::{Endpoint, Packet, Passed, UnixKey},
        readiness::FileReadiness,
    },
};

/// The size of the packets into which Linux cuts a long write to a stream.
const STREAM_PACKET_BYTES: usize = 36_544;
/// A datagram must be smaller than the send buffer by this much.
const DATAGRAM_MARGIN_BYTES: usize = 32;

pub(super) struct Unix {
    own: Rc<Endpoint>,
    receives_credentials: bool,
}

fn address_of(endpoint: &Endpoint) -> Address {
    Address::Unix(endpoint.name.borrow().clone())
}

impl Unix {
    pub(super) fn new(kind: c_int) -> Self {
        Self { own: Endpoint::new(kind), receives_credentials: false }
    }

    pub(super) fn pair(kind: c_int, process: Ucred) -> [Self; 2] {
        let one = Self::new(kind);
        let other = Self::new(kind);
        one.own.attach(&other.own, Some(process));
        other.own.attach(&one.own, Some(process));
        [one, other]
    }

    fn is_bound(&self) -> bool {
        !self.own.name.borrow().is_empty()
    }

    fn abstract_key(&self, name: &[u8]) -> UnixKey {
        UnixKey::Abstract { kind: self.own.kind, name: name.to_vec() }
    }

    fn key_of(&self, name: &Name) -> Result<UnixKey, Errno> {
        match name.address.unix()? {
            [] => Err(Errno::EINVAL),
            bytes => Ok(name.inode.map_or_else(|| self.abstract_key(bytes), UnixKey::Inode)),
        }
    }

    fn find(&self, context: &Context<'_>, name: &Name) -> Result<Rc<Endpoint>, Errno> {
        let found = context.network.unix.find(&self.key_of(name)?).ok_or(Errno::ECONNREFUSED)?;
        if found.kind == self.own.kind { Ok(found) } else { Err(Errno::EPROTOTYPE) }
    }

    /// Gives it an abstract name of five hexadecimal digits, unless it is bound.
    fn bind_automatically(&self, context: &mut Context<'_>) -> Result<(), Errno> {
        if self.is_bound() {
            return Ok(());
        }

        let table = &mut context.network.unix;
        let mut names = (0..=0xf_ffff).map(|number| format!("\0{number:05x}").into_bytes());
        let name = names
            .find(|name| table.find(&self.abstract_key(name)).is_none())
            .ok_or(Errno::ENOSPC)?;
        table.insert(self.abstract_key(&name), &self.own);
        self.own.name.replace(name);
        Ok(())
    }

    fn connect_to_listener(&self, listener: &Endpoint, process: Ucred) -> Result<(), Errno> {
        let is_open = !listener.shutdown.get().contains(Shutdown::READ);
        let capacity = listener.max_waiting.get().filter(|_| is_open).ok_or(Errno::ECONNREFUSED)?;
        if listener.waiting.borrow().len() >= capacity {
            return Err(Errno::EAGAIN);
        }
        if self.own.peer().is_some() {
            return Err(Errno::EISCONN);
        }
        if self.is_listening() {
            return Err(Errno::EINVAL);
        }

        let server = Endpoint::new(self.own.kind);
        server.name.replace(listener.name.borrow().clone());
        server.attach(&self.own, Some(process));
        self.own.attach(&server, listener.peer_process.get());

        listener.waiting.borrow_mut().push_back(server);
        listener.add_edge();
        Ok(())
    }

    fn check_open(&self) -> Result<(), Errno> {
        if self.own.shutdown.get().contains(Shutdown::WRITE) { Err(Errno::EPIPE) } else { Ok(()) }
    }

    /// Returns the socket to which a datagram or a sequenced packet goes.
    fn datagram_target(
        &mut self,
        context: &mut Context<'_>,
        length: usize,
        to: Option<&Name>,
    ) -> Result<Rc<Endpoint>, Errno> {
        if self.own.kind == SOCK_SEQPACKET {
            self.check_error()?;
            self.own.peer().ok_or(Errno::ENOTCONN)?;
        } else if self.receives_credentials {
            self.bind_automatically(context)?;
        }

        if length + DATAGRAM_MARGIN_BYTES > self.own.send_buffer.get() {
            return Err(Errno::EMSGSIZE);
        }
        // A write of this length may be only the first part of its call.
        if length >= MAX_CHUNK_BYTES {
            let kib = MAX_CHUNK_BYTES >> 10;
            return context
                .recorder
                .refuse_at_limit(format_args!("a datagram of {kib} KiB or more"), Errno::EMSGSIZE);
        }
        self.check_error()?;
        self.check_open()?;

        let target = match to {
            Some(name) => self.find(context, name)?,
            None => self.own.peer().ok_or(Errno::ENOTCONN)?,
        };
        target.check_sender(&self.own)?;
        if target.is_closed.get() {
            self.own.replace_peer(None);
            return Err(Errno::ECONNREFUSED);
        }
        Ok(target)
    }

    /// Queues a datagram, or packets of a stream until the buffer is full. Returns the number of their bytes.
    fn write_packets(
        &self,
        target: &Endpoint,
        process: Ucred,
        bytes: &[u8],
        mut passed: Option<Passed>,
    ) -> usize {
        let buffer = self.own.send_buffer.get();
        let max_length =
            if self.own.kind == SOCK_STREAM { STREAM_PACKET_BYTES.min(buffer / 2) } else { buffer };
        target.add_edge();

        let mut sent = 0;
        loop {
            let part = bytes[sent..bytes.len().min(sent + max_length)].to_vec();
            sent += part.len();
            let packet = Packet::new(self.own.clone(), process, part, passed.take());
            target.packets.borrow_mut().push_back(packet);

            if sent == bytes.len() || self.in_flight() >= buffer {
                return sent;
            }
        }
    }

    /// Returns an empty message with the sender of a packet.
    fn message_from(&self, packet: &Packet) -> Message {
        let mut message = Message::default();
        if !packet.sender.name.borrow().is_empty() {
            message.sender = Some(address_of(&packet.sender));
        }
        if self.receives_credentials {
            let data = packet.process.as_bytes().to_vec();
            message.control.push(ControlMessage { level: SOL_SOCKET, kind: SCM_CREDENTIALS, data });
        }
        message
    }

    /// Reads from the packets that wait, if any do.
    fn read_packets(&self, limit: usize, peeks: bool) -> Option<Message> {
        let mut packets = self.own.packets.borrow_mut();
        let first = packets.front()?;
        let process = first.process;
        let limit = if self.own.kind == SOCK_STREAM { limit } else { first.unread().len() };
        let mut message = self.message_from(first);

        // A read joins packets, but stops after one that passes descriptions, and before one with other credentials.
        let mut finished = 0;
        for packet in
            packets.iter_mut().take_while(|it| !self.receives_credentials || it.process == process)
        {
            let count = packet.unread().len().min(limit - message.bytes.len());
            message.bytes.extend_from_slice(&packet.unread()[..count]);
            if let Some(passed) = &packet.passed {
                message.passed =
                    passed.descriptions.iter().cloned().flat_map(Rc::downcast).collect();
            }

            if !peeks {
                packet.taken += count;
                packet.passed = None;
                finished += usize::from(packet.unread().is_empty());
            }

            // As on Linux, a peek at a stream finds descriptions even beyond its bytes.
            let looks_ahead = peeks && self.own.kind == SOCK_STREAM;
            if message.bytes.len() == limit && !looks_ahead || !message.passed.is_empty() {
                break;
            }
        }

        packets.drain(..finished);
        Some(message)
    }
}

impl Transport for Unix {
    fn configure(&mut self, options: &Rc<Options>) {
        self.own.send_buffer.set(options.send_buffer() as usize);
        self.receives_credentials = options.is_on(SOL_SOCKET, SO_PASSCRED);
    }

    fn local_address(&self) -> Address {
        address_of(&self.own)
    }

    fn peer_address(&self) -> Option<Address> {
        self.own.peer().as_deref().map(address_of)
    }

    fn peer_process(&self) -> Option<Ucred> {
        self.own.peer_process.get()
    }

    fn bind(&mut self, context: &mut Context<'_>, name: &Name) -> Result<(), Errno> {
        let bytes = name.address.unix()?;
        if bytes.is_empty() {
            return self.bind_automatically(context);
        }
        if self.is_bound() {
            return Err(Errno::EINVAL);
        }

        let key = self.key_of(name)?;
        if name.inode.is_none() && context.network.unix.find(&key).is_some() {
            return Err(Errno::EADDRINUSE);
        }
        context.network.unix.insert(key, &self.own);
        self.own.name.replace(bytes.to_vec());
        Ok(())
    }

    fn connect(&mut self, context: &mut Context<'_>, name: &Name) -> Result<(), Errno> {
        if self.receives_credentials {
            self.bind_automatically(context)?;
        }

        if self.own.kind != SOCK_DGRAM {
            let listener = self.find(context, name)?;
            self.connect_to_listener(&listener, context.sender)?;
        } else if name.address == Address::Unspecified {
            self.own.replace_peer(None);
        } else {
            let peer = self.find(context, name)?;
            peer.check_sender(&self.own)?;
            self.own.replace_peer(Some(peer));
        }
        context.wakes_waiters = true;
        Ok(())
    }

    fn listen(&mut self, context: &mut Context<'_>, capacity: usize) -> Result<(), Errno> {
        if self.own.kind == SOCK_DGRAM {
            return Err(Errno::EOPNOTSUPP);
        }
        if !self.is_bound() || self.own.peer().is_some() {
            return Err(Errno::EINVAL);
        }

        self.own.max_waiting.set(Some(capacity));
        self.own.peer_process.set(Some(context.sender));
        context.wakes_waiters = true;
        Ok(())
    }

    fn is_listening(&self) -> bool {
        self.own.max_waiting.get().is_some()
    }

    fn accept(
        &mut self,
        context: &mut Context<'_>,
    ) -> Result<(Box<dyn Transport>, Address), Errno> {
        if !self.is_listening() {
            return Err(if self.own.kind == SOCK_DGRAM {
                Errno::EOPNOTSUPP
            } else {
                Errno::EINVAL
            });
        }
        let own = self.own.waiting.borrow_mut().pop_front().ok_or(Errno::EAGAIN)?;
        context.wakes_waiters = true;

        let accepted = Self { own, receives_credentials: self.receives_credentials };
        let peer = accepted.peer_address().ok_or(Errno::ECONNABORTED)?;
        Ok((Box::new(accepted), peer))
    }

    fn shut_down(&mut self, how: Shutdown) -> Result<(), Errno> {
        self.own.shut_down(how);
        Ok(())
    }

    fn send(
        &mut self,
        context: &mut Context<'_>,
        bytes: Vec<u8>,
        envelope: &Envelope,
    ) -> Result<usize, Errno> {
        let target = if self.own.kind == SOCK_STREAM {
            let peer = self.own.peer().ok_or(Errno::ENOTCONN)?;
            self.check_open()?;
            if bytes.is_empty() {
                return Ok(0);
            }
            peer
        } else {
            self.datagram_target(context, bytes.len(), envelope.to.as_ref())?
        };

        if target.shutdown.get().contains(Shutdown::READ) {
            return Err(Errno::EPIPE);
        }
        if self.in_flight() >= self.own.send_buffer.get() || target.is_full_for(&self.own) {
            return Err(Errno::EAGAIN);
        }

        let mut passed = None;
        if !envelope.passed.is_empty() {
            let descriptions = envelope.passed.iter().map(|it| it.clone() as Rc<dyn Any>);
            passed = context.network.unix.pass(descriptions.collect());
            if passed.is_none() {
                return context
                    .recorder
                    .refuse_at_limit("more descriptors in flight", Errno::ETOOMANYREFS);
            }
        }

        context.wakes_waiters = true;
        Ok(self.write_packets(&target, context.sender, &bytes, passed))
    }

    fn receive(
        &mut self,
        context: &mut Context<'_>,
        limit: usize,
        peeks: bool,
    ) -> Result<Message, Errno> {
        // Only a stream delivers its bytes before its error.
        match self.own.kind {
            SOCK_STREAM if self.own.peer().is_none() => return Err(Errno::EINVAL),
            SOCK_SEQPACKET if self.own.peer().is_none() => return Err(Errno::ENOTCONN),
            SOCK_STREAM => {}
            _ => self.check_error()?,
        }
        if let Some(message) = self.read_packets(limit, peeks) {
            context.wakes_waiters |= !peeks;
            return Ok(message);
        }

        self.check_error()?;
        let has_ended =
            self.own.kind != SOCK_DGRAM && self.own.shutdown.get().contains(Shutdown::READ);
        if has_ended { Ok(Message::default()) } else { Err(Errno::EAGAIN) }
    }

    fn readiness(&self) -> FileReadiness {
        let own = &*self.own;
        let peer = own.peer();
        let is_unconnected = own.kind != SOCK_DGRAM && peer.is_none() && !self.is_listening();
        let has_input = !own.packets.borrow().is_empty() || !own.waiting.borrow().is_empty();
        let has_space = own.is_writable() && peer.is_none_or(|peer| !peer.is_full_for(own));

        readiness_after(own.shutdown.get(), own.edges.get())
            .with(EpollFlags::EPOLLIN, has_input)
            .with(EpollFlags::EPOLLOUT | EpollFlags::EPOLLWRBAND, has_space && !self.is_listening())
            .with(EpollFlags::EPOLLHUP, is_unconnected)
            .with(EpollFlags::EPOLLERR, own.error.get().is_some())
    }

    fn unread(&self) -> usize {
        let counted = if self.own.kind == SOCK_DGRAM { 1 } else { usize::MAX };
        self.own.packets.borrow().iter().take(counted).map(|packet| packet.unread().len()).sum()
    }

    fn in_flight(&self) -> usize {
        self.own.in_flight.get()
    }

    fn take_error(&mut self) -> Option<Errno> {
        self.own.error.take()
    }
}

impl Drop for Unix {
    fn drop(&mut self) {
        self.own.close();
    }
}
