//! The node's name server, for the services of a compose file, and for programs that have a resolver of their own.
//!
//! It takes what is sent to port 53 of a loopback address, unless the program has a socket there. It reserves no port, so a
//! program can be a name server itself. As under Docker, such a socket of a service does not get the queries to 127.0.0.11.

use std::{
    collections::{BTreeMap, BTreeSet},
    io::{
        ErrorKind, {self},
    },
    net::SocketAddr,
};

use harness::guest::{IpHeader, Listener, Network, Stream};

use super::{
    datagrams::Datagram,
    discovery::Discovery,
    dns,
    hosts::{DOCKER_NAME_SERVER, Hosts},
    ports::Protocol,
};
use crate::{kernel::recorder::Recorder, supervision::Launch};

const PORT: u16 = 53;
/// The port of the harness on which its streams run. No socket of a program can have it.
const STREAM_PORT: u16 = 0;

/// The size of the length that precedes each message on a stream.
const LENGTH_BYTES: usize = 2;

/// The maximum number of unknown names that one start reports. Some programs make names up.
const MAX_REPORTED_NAMES: usize = 8;

/// Returns whether the name server takes what no socket at an address does.
pub(super) fn is_name_server(address: SocketAddr) -> bool {
    address.port() == PORT && address.ip().is_loopback()
}

/// Returns whether it takes all that is sent to an address, even if a socket is there.
pub(super) fn is_reserved(address: SocketAddr, hosts: &Hosts) -> bool {
    address == (DOCKER_NAME_SERVER, PORT).into() && hosts.service(hosts.own()).is_some()
}

pub(super) struct NameServer {
    discovery: Option<Discovery>,
    /// It exists from the first connection on.
    listener: Option<Listener>,
    sessions: Vec<DnsConnection>,
    reported_names: BTreeSet<String>,
}

impl NameServer {
    pub(super) fn new(launch: &Launch) -> Self {
        Self {
            discovery: launch
                .presences
                .clone()
                .map(|presences| Discovery::new(launch.node, presences)),
            listener: None,
            sessions: Vec::new(),
            reported_names: BTreeSet::new(),
        }
    }

    pub(super) fn end_step(&mut self, has_exited: bool) {
        if let Some(discovery) = &mut self.discovery {
            discovery.end_step(has_exited);
        }
    }

    /// Returns the reply to a datagram, if it gets one.
    pub(super) fn serve_datagram(
        &mut self,
        query: &Datagram,
        hosts: &Hosts,
        recorder: &mut Recorder,
    ) -> Option<Datagram> {
        let bytes = self.reply_to(&query.bytes, Protocol::Udp, hosts, recorder)?;
        Some(Datagram { header: IpHeader::new(query.header.target, query.header.source), bytes })
    }

    /// Begins to open a stream to it.
    pub(super) fn connect(&mut self, network: &Network, hosts: &Hosts) -> Stream {
        self.listener.get_or_insert_with(|| {
            // Without an address, it refuses a program that connects to its port.
            let listener = network.listen(STREAM_PORT);
            listener.set_local(true);
            listener.set_capacities(BTreeMap::new());
            listener
        });
        network.connect(hosts.own(), STREAM_PORT)
    }

    /// Serves the queries that have arrived on streams, and closes those streams that have ended.
    pub(super) fn serve_streams(&mut self, hosts: &Hosts, recorder: &mut Recorder) {
        let Some(listener) = &self.listener else { return };
        let mut sessions = std::mem::take(&mut self.sessions);
        while let Some(stream) = listener.accept() {
            sessions.push(DnsConnection { stream, query: Vec::new(), unsent: Vec::new() });
        }

        sessions.retain_mut(|session| {
            let result =
                session.serve(|query| self.reply_to(query, Protocol::Tcp, hosts, recorder));
            result.is_err_and(|error| error.kind() == ErrorKind::WouldBlock)
        });
        self.sessions = sessions;
    }

    fn reply_to(
        &mut self,
        query: &[u8],
        protocol: Protocol,
        hosts: &Hosts,
        recorder: &mut Recorder,
    ) -> Option<Vec<u8>> {
        let records = hosts.records();
        let mut present = records.clone();
        if let Some((discovery, own)) = self.discovery.as_ref().zip(hosts.service(hosts.own())) {
            let is_missing =
                |node| hosts.service(node).is_some() && discovery.misses(node, own.is_restarted);
            present.retain(|(address, _)| !hosts.node_at(*address).is_some_and(is_missing));
        }
        let reply = dns::reply_to(query, protocol, &present)?;

        if hosts.service(hosts.own()).is_none() {
            recorder.report("uses DNS, whose server never fails and whose answers never change");
        }
        let Some(name) = reply.name else { return Some(reply.bytes) };

        if let Some(discovery) = &mut self.discovery {
            let named = present.iter().filter(|(_, host)| host.eq_ignore_ascii_case(&name));
            for node in named.filter_map(|(address, _)| hosts.node_at(*address)) {
                discovery.note_found(node);
            }
        }
        if dns::is_known(&name, &records) {
            return Some(reply.bytes);
        }

        recorder.miss_server(format_args!("the name {name:?} cannot be resolved"), None);
        if self.reported_names.len() < MAX_REPORTED_NAMES {
            recorder.report(format!("looked up the name {name:?}, which is outside the cluster"));
            self.reported_names.insert(name);
        }
        Some(reply.bytes)
    }
}

/// A connection. It holds at most one query and one reply, each with its length.
struct DnsConnection {
    stream: Stream,
    query: Vec<u8>,
    unsent: Vec<u8>,
}

impl DnsConnection {
    /// Serves queries until the client ends the stream or sends one that gets no reply. `WouldBlock` means that it must wait.
    fn serve(&mut self, mut reply_to: impl FnMut(&[u8]) -> Option<Vec<u8>>) -> io::Result<()> {
        loop {
            while !self.unsent.is_empty() {
                let count = self.stream.write(&self.unsent)?;
                self.unsent.drain(..count);
            }

            while self.missing_bytes() > 0 {
                let bytes = self.stream.read(self.missing_bytes(), false)?;
                if bytes.is_empty() {
                    return Ok(());
                }
                self.query.extend(bytes);
            }

            let query = std::mem::take(&mut self.query);
            let Some(reply) = reply_to(&query[LENGTH_BYTES..]) else { return Ok(()) };
            let length = u16::try_from(reply.len()).map_err(io::Error::other)?;
            self.unsent.extend(length.to_be_bytes());
            self.unsent.extend(reply);
        }
    }

    /// Returns the number of bytes that complete the length of the query, and after that the query.
    fn missing_bytes(&self) -> usize {
        let length = self.query.first_chunk().map_or(0, |bytes| u16::from_be_bytes(*bytes));
        LENGTH_BYTES + usize::from(length) - self.query.len()
    }
}
