//! The table of a node's streams and listeners.

mod immediate;

use std::{
    cell::RefCell,
    collections::{BTreeMap, BTreeSet, VecDeque},
    io::{self, ErrorKind},
    net::IpAddr,
    ops::RangeInclusive,
    sync::{Arc, Mutex, MutexGuard, PoisonError},
    task::Waker,
    time::Duration,
};

use super::{
    connection::{Connection, Phase, StreamError, piece},
    datagrams::UdpTable,
    header::{IpHeader, OptionalHeader},
    packet::{Body, Id, ResetCause, Segment, Side},
};
use crate::{
    check::violation::Violation,
    disk::volume::Volume,
    platform::{kernel::Platform, site::Site, topology::NodeId},
    run::RUNAWAY,
    util::random::Random,
};

const MAX_STREAMS: usize = 1_024;
/// The number of streams that may wait at a port of a paused process, so that clients which reconnect throughout a long pause
/// do not take it beyond [`MAX_STREAMS`].
const MAX_PAUSED_BACKLOG: usize = 128;
/// The ports that a node chooses by itself, as on Linux.
const EPHEMERAL_PORTS: RangeInclusive<u16> = 32_768..=60_999;

thread_local! {
    /// The sockets of the node that takes a step on this thread.
    static CURRENT: RefCell<Option<Sockets>> = const { RefCell::new(None) };
}

fn ephemeral_port(number: u32) -> u16 {
    let count = u32::from(EPHEMERAL_PORTS.end() - EPHEMERAL_PORTS.start()) + 1;
    EPHEMERAL_PORTS.start() + (number % count) as u16
}

/// Returns the port of a client that has not chosen one. Each process begins elsewhere, as a kernel does.
fn client_port(stream: Id) -> u16 {
    ephemeral_port(stream.number.wrapping_add(stream.incarnation.wrapping_mul(1_009)))
}

/// The key of a stream's end.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct StreamKey {
    pub peer: NodeId,
    id: Id,
    side: Side,
}

impl StreamKey {
    /// Returns the ports of this end and of the other.
    pub fn ports(&self, server_port: u16) -> (u16, u16) {
        let client_port = client_port(self.id);
        if self.side == Side::Client {
            (client_port, server_port)
        } else {
            (server_port, client_port)
        }
    }

    /// Returns a function that addresses the segments of this end to the other.
    fn envelope(self, connection: &Connection) -> impl Fn(Body) -> Segment + use<> {
        let to = self.side.opposite();
        let port = connection.port;
        let server = connection.server;
        let header = if connection.phase == Phase::Established {
            OptionalHeader::NONE
        } else {
            connection.header.clone()
        };
        move |body| Segment { stream: self.id, to, port, server, body, header: header.clone() }
    }
}

/// The streams that a listener has yet to accept, and the task that waits for one.
#[derive(Default)]
pub struct Backlog {
    pub streams: VecDeque<StreamKey>,
    pub waker: Option<Waker>,
    /// The tasks that wait on a listener which several can share.
    pub shared_wakers: Vec<Waker>,
    /// Whether it is bound to the loopback address, which no other node reaches.
    pub is_local: bool,
    /// The addresses on which a guest listens, each with the number of further streams that may wait there.
    pub capacities: Option<BTreeMap<IpAddr, usize>>,
}

impl Backlog {
    /// Returns the remaining capacity of the address that a header names, if both sides have addresses and they match.
    fn capacity(&mut self, header: Option<IpHeader>) -> Option<&mut usize> {
        let capacities = self.capacities.as_mut()?;
        let address = header?.receivers().into_iter().find(|ip| capacities.contains_key(ip))?;
        capacities.get_mut(&address)
    }

    fn is_reached(&self, header: Option<IpHeader>, is_from_own_node: bool) -> bool {
        match header.zip(self.capacities.as_ref()) {
            Some((header, bound)) => header.receivers().iter().any(|ip| bound.contains_key(ip)),
            None => is_from_own_node || !self.is_local,
        }
    }
}

pub struct SocketTable {
    pub node: NodeId,
    pub site: Arc<Site>,
    pub udp: UdpTable,
    /// The number of ports that the node has chosen for sockets that are bound to port 0.
    chosen_ports: u32,
    pub now: Duration,
    last_id: Id,
    pub platform: Platform,
    has_crashed: bool,
    /// Whether a late acknowledgement for a closed stream is dropped, as in `TIME_WAIT`. A service responds with a reset.
    pub drops_late_acks: bool,
    /// The node's files, at whose crash points the sockets stop too.
    pub volume: Option<Volume>,
    /// Whether a stream has ever been opened.
    pub has_streams: bool,
    /// Whether writes are cut into pieces, and where.
    pub is_fragmenting: bool,
    fragments: Random,
    /// Whether the process is paused, so that only its kernel takes this step.
    pub is_paused: bool,
    /// Whether the run has healed. Streams then retransmit without backoff, which could outlast any limit on liveness.
    pub is_healed: bool,
    connections: BTreeMap<StreamKey, Connection>,
    pub listeners: BTreeMap<u16, Backlog>,
    /// Streams that have been closed, and that a late duplicate must not open again.
    closed: BTreeSet<StreamKey>,
    /// Responses to segments that belong to no connection.
    responses: Vec<(NodeId, Segment)>,
    /// The number of all segments that were delivered at once.
    pub immediate_segments: u64,
    /// The segments of this step that were delivered at once, if a capture needs them.
    pub captured: Option<Vec<Segment>>,
}

/// A shared handle to a [`SocketTable`].
#[derive(Clone)]
pub struct Sockets(Arc<Mutex<SocketTable>>);

impl Sockets {
    pub fn new(
        node: NodeId,
        site: Arc<Site>,
        incarnation: u32,
        platform: Platform,
        seed: u64,
    ) -> Self {
        let table = SocketTable {
            node,
            site,
            udp: UdpTable::default(),
            chosen_ports: 0,
            now: Duration::ZERO,
            last_id: Id { incarnation, number: 0 },
            platform,
            has_crashed: false,
            drops_late_acks: false,
            volume: None,
            has_streams: false,
            is_fragmenting: false,
            fragments: Random::new(seed, "fragments"),
            is_paused: false,
            is_healed: false,
            connections: BTreeMap::new(),
            listeners: BTreeMap::new(),
            closed: BTreeSet::new(),
            responses: Vec::new(),
            immediate_segments: 0,
            captured: None,
        };

        Self(Arc::new(Mutex::new(table)))
    }

    /// Returns the sockets of the node whose task is running.
    pub fn current() -> io::Result<Self> {
        let outside = || {
            io::Error::other(
                "the sockets of `harness::net` work only in a task of a simulated node",
            )
        };
        CURRENT.with_borrow(Clone::clone).ok_or_else(outside)
    }

    /// Makes these the current sockets, or none.
    pub fn set_current(sockets: Option<Self>) {
        CURRENT.set(sockets);
    }

    pub fn lock(&self) -> MutexGuard<'_, SocketTable> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Changes the table, and then wakes tasks. A waker may drop a stream, so the lock must be free by then.
    pub fn update(&self, change: impl FnOnce(&mut SocketTable, &mut Vec<Waker>)) {
        let mut wakers = Vec::new();
        change(&mut self.lock(), &mut wakers);

        for waker in wakers {
            waker.wake();
        }
    }
}

impl SocketTable {
    /// Returns whether the step has passed a crash point. What the process then does to its sockets never happens.
    pub fn is_past_crash_point(&self) -> bool {
        self.volume.as_ref().is_some_and(Volume::has_struck)
    }

    /// Returns whether the kernel has sockets to serve while its process is paused.
    pub fn has_live_kernel(&self) -> bool {
        let has_ports = !self.listeners.is_empty() || !self.udp.ports.is_empty();
        self.has_streams || has_ports
    }

    pub fn check_alive(&self) -> io::Result<()> {
        if self.has_crashed {
            let message = format!("n{} has crashed, which closed all its streams", self.node);
            return Err(io::Error::new(ErrorKind::ConnectionAborted, message));
        }
        Ok(())
    }

    pub fn connection(&mut self, key: StreamKey) -> io::Result<&mut Connection> {
        self.check_alive()?;
        Ok(self.connections.get_mut(&key).expect("a connection outlives its handle"))
    }

    /// Returns a connection, unless the end of its process has removed it.
    pub fn find_connection(&mut self, key: StreamKey) -> Option<&mut Connection> {
        self.connections.get_mut(&key)
    }

    pub fn next_client_port(&self) -> u16 {
        client_port(Id { number: self.last_id.number + 1, ..self.last_id })
    }

    /// Returns a port that is free, if there is one.
    pub fn choose_port(&mut self, is_free: fn(&Self, u16) -> bool) -> Option<u16> {
        EPHEMERAL_PORTS.into_iter().find_map(|_| {
            self.chosen_ports = self.chosen_ports.wrapping_add(1);
            Some(ephemeral_port(self.chosen_ports)).filter(|port| is_free(self, *port))
        })
    }

    pub fn connect(&mut self, peer: NodeId, port: u16) -> StreamKey {
        let key = StreamKey { peer, id: self.last_id.advance(), side: Side::Client };
        let mut connection = Connection::new(port, 0, Phase::Connecting, self.platform, self.now);
        if self.is_past_crash_point() {
            connection.mute();
        }
        self.connections.insert(key, connection);
        self.has_streams = true;
        key
    }

    pub fn close(&mut self, key: StreamKey) {
        if self.is_past_crash_point() {
            return;
        }
        if let Some(connection) = self.connections.get_mut(&key) {
            connection.close();
        }
        self.deliver_at_once(key);
    }

    /// Removes a listener, and resets the streams that it has not accepted.
    pub fn unbind(&mut self, port: u16) {
        for key in self.listeners.remove(&port).unwrap_or_default().streams {
            if let Some(connection) = self.connections.get_mut(&key) {
                connection.abort();
            }
            self.deliver_at_once(key);
        }
    }

    /// Returns how many of `length` bytes a write takes, if the window allows.
    pub fn write_length(&mut self, length: usize) -> usize {
        if self.is_fragmenting { piece(length, &mut self.fragments) } else { length }
    }

    /// Closes all sockets of a process that dies, and returns the segments that this sends to other nodes.
    pub fn close_all(&mut self) -> Vec<(NodeId, Segment)> {
        for connection in self.connections.values_mut() {
            connection.close_at_exit();
        }
        while let Some((&port, _)) = self.listeners.first_key_value() {
            self.unbind(port);
        }

        let node = self.node;
        let mut segments = Vec::new();
        // Closing opens no stream, so it cannot exceed their limit.
        let _ = self.transmit(&mut |to, segment| {
            if to != node {
                segments.push((to, segment));
            }
        });
        segments
    }

    pub fn crash(&mut self) {
        self.has_crashed = true;
    }

    /// Moves the clock, and fails the streams whose peers are silent.
    pub fn advance(&mut self, now: Duration, wakers: &mut Vec<Waker>) {
        self.now = now;
        for connection in self.connections.values_mut() {
            connection.advance(now, wakers);
        }
    }

    pub fn disconnect(&mut self, peer: NodeId, wakers: &mut Vec<Waker>) {
        for (_, connection) in self.connections.iter_mut().filter(|(key, _)| key.peer == peer) {
            connection.fail(StreamError::Disconnected, wakers);
        }
    }

    /// Handles a segment from `peer`: passes it to its connection, opens one for it, or queues a response.
    pub fn receive(&mut self, peer: NodeId, segment: Segment, wakers: &mut Vec<Waker>) {
        let Segment { stream, to, port, server, body, header } = segment;
        let key = StreamKey { peer, id: stream, side: to };
        let incarnation = self.last_id.incarnation;
        // The incarnation of this node for which the segment is meant.
        let owner = if to == Side::Client { stream.incarnation } else { server };

        let is_open = self.connections.get_mut(&key).map(|connection| {
            if connection.rejects(&body) {
                connection.fail(StreamError::Reset(ResetCause::Closed), wakers);
            }
            connection.error.is_none()
        });
        let mut listener = self
            .listeners
            .get_mut(&port)
            .filter(|it| it.is_reached(header.get(), peer == self.node));
        let is_full = listener.as_mut().is_some_and(|backlog| {
            backlog.capacity(header.get()) == Some(&mut 0)
                || self.is_paused && backlog.streams.len() >= MAX_PAUSED_BACKLOG
        });

        let response = match (&body, is_open, listener) {
            // A full backlog drops the handshake, which the client repeats.
            (_, None, _) if is_full => return,
            // The server accepts without keeping any state, so a duplicate of `Connect` opens nothing.
            (Body::Connect, None, Some(_)) => Body::Accept,
            (Body::Connect, None, None) => Body::Reset(ResetCause::Refused),
            (_, Some(true), _) => {
                let connection = self.connections.get_mut(&key).expect("it is open");
                return connection.receive(server, body, self.now, wakers);
            }
            // Neither gets a response, so two ends that have lost a stream do not reset each other forever.
            (Body::Reset(_) | Body::Accept, ..) => return,
            _ if owner != incarnation => Body::Reset(ResetCause::Restarted),
            // The client's first segment after `Accept` opens the server's end.
            (_, None, Some(backlog)) if to == Side::Server && !self.closed.contains(&key) => {
                let mut connection =
                    Connection::new(port, server, Phase::Established, self.platform, self.now);
                connection.receive(server, body, self.now, wakers);
                if let Some(capacity) = backlog.capacity(header.get()) {
                    *capacity -= 1;
                }
                connection.header = header;
                self.connections.insert(key, connection);
                self.has_streams = true;

                backlog.streams.push_back(key);
                wakers.append(&mut backlog.shared_wakers);
                return wakers.extend(backlog.waker.take());
            }
            (Body::Ack(_), None, _) if self.drops_late_acks => return,
            _ => Body::Reset(ResetCause::Closed),
        };

        let server = if to == Side::Server { incarnation } else { server };
        let header = OptionalHeader::NONE;
        self.responses.push((
            peer,
            Segment { stream, to: to.opposite(), port, server, body: response, header },
        ));
    }

    fn has_backoff(&self) -> bool {
        !self.is_healed
    }

    /// Sends what is due, and returns when to call this again.
    pub fn transmit(
        &mut self,
        send: &mut dyn FnMut(NodeId, Segment),
    ) -> Result<Option<Duration>, Violation> {
        for (peer, segment) in self.responses.drain(..) {
            send(peer, segment);
        }

        let has_backoff = self.has_backoff();
        let mut next = None::<Duration>;
        self.connections.retain(|key, connection| {
            let wrap = key.envelope(connection);
            let fragments = self.is_fragmenting.then_some(&mut self.fragments);
            let due = connection
                .transmit(self.now, has_backoff, fragments, |body| send(key.peer, wrap(body)));

            if connection.is_finished() {
                // Only a server's end can be opened by a segment.
                if key.side == Side::Server {
                    self.closed.insert(*key);
                }
                return false;
            }
            next = next.into_iter().chain(due).min();
            true
        });

        if self.connections.len() > MAX_STREAMS {
            let message = format!("n{} exceeded {MAX_STREAMS} open streams", self.node);
            return Err(Violation::new(RUNAWAY, message));
        }
        Ok(next)
    }
}
