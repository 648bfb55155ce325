//! The sockets of a guest: the harness's TCP and UDP, through calls that fail with `WouldBlock` instead of waiting.

#![allow(clippy::missing_errors_doc, reason = "they are those of the system calls")]

use std::{
    collections::BTreeMap,
    io::{self, ErrorKind},
    net::IpAddr,
    time::Duration,
};

use sim_engine::platform::{
    tcp::{
        connection::{Connection, Phase, StreamError},
        datagrams::UdpPort,
        header::{IpHeader, OptionalHeader},
        options::StreamOptions,
        packet::Udp,
        sockets::{Backlog, Sockets, StreamKey},
    },
    topology::NodeId,
};

/// The sockets of one process.
#[derive(Clone)]
pub struct Network(pub(super) Sockets);

impl Network {
    /// Returns whether a TCP port has a listener.
    pub fn is_listening(&self, port: u16) -> bool {
        self.0.lock().listeners.contains_key(&port)
    }

    /// Returns a port that no listener and no UDP socket has, if there is one.
    pub fn free_port(&self) -> Option<u16> {
        self.0.lock().choose_port(|table, port| {
            !table.listeners.contains_key(&port) && !table.udp.ports.contains_key(&port)
        })
    }

    /// Listens on a port that has no listener.
    pub fn listen(&self, port: u16) -> Listener {
        self.0.lock().listeners.insert(port, Backlog::default());
        Listener { sockets: self.0.clone(), port }
    }

    /// Begins to open a stream.
    pub fn connect(&self, peer: NodeId, port: u16) -> Stream {
        Stream { sockets: self.0.clone(), key: self.0.lock().connect(peer, port), port }
    }

    /// Begins to open a stream that only a listener of the header's target accepts. Within the node, each change to such a
    /// stream has reached the other end when its method returns.
    pub fn connect_with(&self, peer: NodeId, header: IpHeader) -> Stream {
        let stream = self.connect(peer, header.target.port());
        stream.change(|connection| connection.header = OptionalHeader::new(header));
        stream
    }

    /// Returns the port that [`connect`](Self::connect) would give to the next stream.
    pub fn next_client_port(&self) -> u16 {
        self.0.lock().next_client_port()
    }

    /// Returns the number of segments that have arrived within the calls that sent them. Each may have changed another stream.
    pub fn immediate_segments(&self) -> u64 {
        self.0.lock().immediate_segments
    }

    /// Returns the time since the run began, which goes on across restarts.
    pub fn elapsed(&self) -> Duration {
        let table = self.0.lock();
        table.platform.started + table.now
    }

    /// Makes the node drop a late acknowledgement for a stream that it has closed, instead of responding with a reset.
    pub fn drop_late_acks(&self) {
        self.0.lock().drops_late_acks = true;
    }

    /// Binds a UDP port that has no socket.
    pub fn bind_udp(&self, port: u16) -> UdpSocket {
        self.0.lock().udp.ports.insert(port, UdpPort::default());
        UdpSocket { sockets: self.0.clone(), port }
    }
}

/// A TCP port that accepts streams.
pub struct Listener {
    sockets: Sockets,
    port: u16,
}

impl Listener {
    fn backlog<T>(&self, action: impl FnOnce(&mut Backlog) -> T) -> T {
        let mut table = self.sockets.lock();
        // A kill closes the port before the guest's destructors run.
        action(table.listeners.get_mut(&self.port).unwrap_or(&mut Backlog::default()))
    }

    /// Sets whether only the node itself can connect.
    pub fn set_local(&self, is_local: bool) {
        self.backlog(|backlog| backlog.is_local = is_local);
    }

    /// Sets its addresses, each with the number of further streams that may wait there. They bind only clients with a header.
    pub fn set_capacities(&self, capacities: BTreeMap<IpAddr, usize>) {
        self.backlog(|backlog| backlog.capacities = Some(capacities));
    }

    /// Returns the number of streams that wait to be accepted, and the peer of the first.
    pub fn pending(&self) -> (usize, Option<NodeId>) {
        self.backlog(|backlog| (backlog.streams.len(), backlog.streams.front().map(|key| key.peer)))
    }

    /// Accepts a stream, if one waits.
    pub fn accept(&self) -> Option<Stream> {
        let key = self.backlog(|backlog| backlog.streams.pop_front())?;
        Some(Stream { sockets: self.sockets.clone(), key, port: self.port })
    }
}

impl Drop for Listener {
    fn drop(&mut self) {
        self.sockets.lock().unbind(self.port);
    }
}

/// The state of one end of a stream.
#[derive(Clone, Copy, Debug)]
#[allow(clippy::struct_excessive_bools, reason = "each is a condition of `poll`")]
pub struct StreamState {
    /// Whether the peer has yet to accept it.
    pub is_connecting: bool,
    /// The number of bytes that have arrived.
    pub received: u64,
    /// The number of those that have not been read.
    pub unread: usize,
    /// Whether the peer has ended its direction.
    pub has_ended: bool,
    /// Whether this end has ended its own.
    pub is_shut_down: bool,
    /// Whether a write would take a byte.
    pub has_window: bool,
    /// Whether it has been reset, refused or timed out.
    pub has_failed: bool,
    /// Whether no call has returned that error yet.
    pub has_error: bool,
}

/// One end of a TCP stream.
pub struct Stream {
    sockets: Sockets,
    key: StreamKey,
    /// The server's port.
    port: u16,
}

fn io_error(error: StreamError) -> io::Error {
    let (kind, cause) = error.explain();
    io::Error::new(kind, cause)
}

impl Stream {
    fn connection<T>(&self, action: impl FnOnce(&mut Connection) -> T) -> T {
        match self.sockets.lock().find_connection(self.key) {
            Some(connection) => action(connection),
            // A kill may remove it before the guest's destructors run.
            None => action(&mut Connection::default()),
        }
    }

    /// Applies a change that may make a segment due.
    fn change<T>(&self, action: impl FnOnce(&mut Connection) -> T) -> T {
        let result = self.connection(action);
        self.sockets.lock().deliver_at_once(self.key);
        result
    }

    /// Returns the header with which its client has opened it, if any.
    pub fn header(&self) -> Option<IpHeader> {
        self.connection(|connection| connection.header.get())
    }

    /// Sets its options. From then on, the simulation's keepalive also stops when the peer ends its direction.
    pub fn configure(&self, options: StreamOptions) {
        let now = self.sockets.lock().now;
        self.change(|connection| connection.configure(options, now));
    }

    /// Returns the number of bytes that have been written, and not acknowledged.
    pub fn in_flight(&self) -> usize {
        self.connection(|connection| connection.in_flight())
    }

    /// Makes further bytes reset the stream, once this direction has ended too.
    pub fn stop_reading(&self) {
        self.connection(|connection| connection.has_stopped_reading = true);
    }

    /// Returns the node at the other end.
    pub fn peer(&self) -> NodeId {
        self.key.peer
    }

    /// Returns the ports of this end and of the other. A [header](Self::header) overrides that of the client.
    pub fn ports(&self) -> (u16, u16) {
        self.key.ports(self.port)
    }

    /// Returns its state.
    pub fn state(&self) -> StreamState {
        self.connection(|connection| StreamState {
            is_connecting: connection.phase == Phase::Connecting,
            received: connection.received(),
            unread: connection.unread().len(),
            has_ended: connection.has_ended,
            is_shut_down: !connection.is_writable(),
            has_window: connection.window() > 0,
            has_failed: connection.error.is_some(),
            has_error: connection.has_unreported_error(),
        })
    }

    /// Returns the stream's error, once.
    pub fn take_error(&self) -> Option<io::Error> {
        self.connection(Connection::take_error).map(io_error)
    }

    /// Returns up to `limit` bytes, and removes them unless it only `peeks`. No bytes are the end of the stream. It stops
    /// before an urgent byte.
    pub fn read(&self, limit: usize, peeks: bool) -> io::Result<Vec<u8>> {
        self.change(|connection| {
            let bytes = connection.read_beside_mark(limit, peeks);
            if !bytes.is_empty() || limit == 0 || connection.has_ended {
                return Ok(bytes);
            }

            // An error is reported only after the bytes that arrived before it.
            if connection.error.is_none() {
                return Err(ErrorKind::WouldBlock.into());
            }
            connection.take_error().map_or(Ok(bytes), |error| Err(io_error(error)))
        })
    }

    /// Returns the number of unread bytes before the last urgent byte, until a read has passed that.
    pub fn bytes_before_mark(&self) -> Option<usize> {
        self.connection(|connection| connection.bytes_before_mark())
    }

    /// Returns the last urgent byte ahead of those before it: once, unless it only `peeks`.
    pub fn read_urgent(&self, peeks: bool) -> Option<u8> {
        self.connection(|connection| connection.read_urgent(peeks))
    }

    /// Writes as many bytes as the window allows, and returns their number.
    pub fn write(&self, bytes: &[u8]) -> io::Result<usize> {
        self.write_marked(bytes, false)
    }

    /// Writes as [`write`](Self::write) does. The last of the bytes is urgent, if it fits.
    pub fn write_urgent(&self, bytes: &[u8]) -> io::Result<usize> {
        self.write_marked(bytes, !bytes.is_empty())
    }

    fn write_marked(&self, bytes: &[u8], is_urgent: bool) -> io::Result<usize> {
        self.change(|connection| {
            if connection.error.is_some() || !connection.is_writable() {
                return Err(connection.take_error().map_or(ErrorKind::BrokenPipe.into(), io_error));
            }
            if connection.phase == Phase::Connecting || connection.window() == 0 {
                return Err(ErrorKind::WouldBlock.into());
            }

            let count = connection.write(bytes);
            if is_urgent && count == bytes.len() {
                connection.mark_last_byte();
            }
            Ok(count)
        })
    }

    /// Ends this direction.
    pub fn shut_down(&self) {
        self.change(Connection::shut_down);
    }

    /// Fails a stream that is still connecting, as a reset does.
    pub fn cancel(&self) {
        self.connection(|connection| connection.fail(StreamError::Disconnected, &mut Vec::new()));
    }

    /// Makes the close of the stream a reset.
    pub fn abort(self) {
        self.connection(Connection::abort);
    }
}

impl Drop for Stream {
    fn drop(&mut self) {
        self.sockets.lock().close(self.key);
    }
}

/// A datagram that has arrived.
pub struct Datagram {
    /// The sender.
    pub from: NodeId,
    /// The sender's port.
    pub port: u16,
    /// The payload.
    pub bytes: Vec<u8>,
}

/// A UDP port.
pub struct UdpSocket {
    sockets: Sockets,
    port: u16,
}

impl UdpSocket {
    fn port<T>(&self, action: impl FnOnce(&mut UdpPort) -> T) -> T {
        let mut table = self.sockets.lock();
        action(table.udp.ports.get_mut(&self.port).expect("a port outlives its socket"))
    }

    /// Sets whether only the node itself can send to it.
    pub fn set_local(&self, is_local: bool) {
        self.port(|port| port.is_local = is_local);
    }

    /// Returns the number of datagrams that wait.
    pub fn pending(&self) -> usize {
        self.port(|port| port.received.len())
    }

    /// Sends a datagram.
    pub fn send(&self, to: NodeId, to_port: u16, bytes: Vec<u8>) {
        let datagram = Udp::new(self.port, to_port, bytes);
        self.sockets.lock().udp.send(to, datagram);
    }

    /// Sends a datagram to the port of a header's target.
    pub fn send_with(&self, to: NodeId, header: IpHeader, bytes: Vec<u8>) {
        let mut datagram = Udp::new(self.port, header.target.port(), bytes);
        datagram.header = OptionalHeader::new(header);
        self.sockets.lock().udp.send(to, datagram);
    }

    /// Returns the header of the oldest datagram, if it has one.
    pub fn next_header(&self) -> Option<IpHeader> {
        self.port(|port| port.received.front().and_then(|(_, datagram)| datagram.header.get()))
    }

    /// Returns the oldest datagram, and removes it unless it only `peeks`.
    pub fn receive(&self, peeks: bool) -> Option<Datagram> {
        let (from, Udp { from_port, bytes, .. }) = self.port(|port| {
            if peeks { port.received.front().cloned() } else { port.received.pop_front() }
        })?;
        Some(Datagram { from, port: from_port, bytes: bytes.0 })
    }
}

impl Drop for UdpSocket {
    fn drop(&mut self) {
        self.sockets.lock().udp.ports.remove(&self.port);
    }
}
