//! The names by which sockets reach each other. TCP and UDP themselves are the harness's.

use std::{
    cell::RefCell,
    rc::{Rc, Weak},
    sync::Arc,
};

use harness::{
    NodeId,
    guest::{IpHeader, Network, Stream},
};
use litemap::LiteMap;

use super::{
    datagrams::{Datagram, Inbox, Receiver, UdpPort},
    hosts::Hosts,
    listeners::{AcceptQueue, TcpPort},
    name_server::{NameServer, is_name_server, is_reserved},
    ports::{BoundAddress, LingeringPorts, PortTable, Reservation},
    unix::UnixTable,
};
use crate::{kernel::recorder::Recorder, supervision::Launch};

pub(crate) struct NetworkStack {
    pub(crate) ports: PortTable,
    pub(crate) unix: UnixTable,
    hosts: Hosts,
    name_server: NameServer,
    network: Network,
    tcp: LiteMap<u16, Weak<TcpPort>>,
    udp: LiteMap<u16, Weak<UdpPort>>,
    /// It decides which of the sockets that share a port a sender reaches.
    seed: u64,
}

/// Returns the port with a number, which `open` creates if no socket has it.
fn find_or_open<T>(
    ports: &mut LiteMap<u16, Weak<T>>,
    number: u16,
    open: impl FnOnce() -> Rc<T>,
) -> Rc<T> {
    ports.retain(|_, port| port.strong_count() > 0);
    let port = ports.get(&number).and_then(Weak::upgrade).unwrap_or_else(open);
    ports.insert(number, Rc::downgrade(&port));
    port
}

impl NetworkStack {
    pub(crate) fn new(launch: &Launch, network: Network, lingering: Arc<LingeringPorts>) -> Self {
        network.drop_late_acks();
        Self {
            ports: PortTable::new(network.clone(), lingering),
            unix: UnixTable::default(),
            hosts: Hosts::new(launch),
            name_server: NameServer::new(launch),
            network,
            tcp: LiteMap::new(),
            udp: LiteMap::new(),
            seed: launch.seed,
        }
    }

    pub(crate) fn hosts(&self) -> &Hosts {
        &self.hosts
    }

    pub(crate) fn listening_ports(&self) -> Vec<u16> {
        self.tcp.keys().copied().filter(|port| self.network.is_listening(*port)).collect()
    }

    /// Hands the connections and the datagrams that have arrived since the last step to their sockets.
    pub(crate) fn distribute(&mut self, recorder: &mut Recorder) {
        self.name_server.serve_streams(&self.hosts, recorder);
        for port in self.tcp.values().filter_map(Weak::upgrade) {
            port.distribute(&self.hosts, self.seed);
        }
        for port in self.udp.values().filter_map(Weak::upgrade) {
            port.distribute(&self.hosts, self.seed);
        }
    }

    /// Notes the end of a step, and whether the node's program has exited in it.
    pub(crate) fn end_step(&mut self, has_exited: bool) {
        self.name_server.end_step(has_exited);
    }

    pub(crate) fn listen_tcp(&mut self, binding: BoundAddress) -> Rc<AcceptQueue> {
        let number = binding.address.port();
        find_or_open(&mut self.tcp, number, || TcpPort::new(self.network.listen(number)))
            .join(binding)
    }

    /// Returns a port for a client, which no connection of the harness's own driver has.
    pub(crate) fn next_client_port(&self) -> u16 {
        self.network.next_client_port()
    }

    /// Returns a count that grows whenever a call on a TCP socket reaches another of this node.
    pub(crate) fn immediate_segments(&self) -> u64 {
        self.network.immediate_segments()
    }

    pub(crate) fn connect_tcp(&mut self, node: NodeId, header: IpHeader) -> Stream {
        let target = header.target;
        let port = self.tcp.get(&target.port()).and_then(Weak::upgrade);
        let has_socket = port.as_ref().is_some_and(|port| port.covers(target.ip()));
        if is_reserved(target, &self.hosts) || is_name_server(target) && !has_socket {
            return self.name_server.connect(&self.network, &self.hosts);
        }

        // Within the node, the handshake is over by now.
        let stream = self.network.connect_with(node, header);
        if let Some(port) = port.filter(|_| node == self.hosts.own()) {
            port.distribute(&self.hosts, self.seed);
        }
        stream
    }

    pub(crate) fn open_udp(
        &mut self,
        reservation: Rc<Reservation>,
        inbox: Rc<RefCell<Inbox>>,
    ) -> Rc<Receiver> {
        let number = reservation.binding.get().address.port();
        find_or_open(&mut self.udp, number, || UdpPort::new(self.network.bind_udp(number)))
            .join(reservation, inbox)
    }

    /// Delivers a datagram within the node. If nothing has its address, the socket that would get a reply learns of that.
    pub(crate) fn loop_back(&mut self, datagram: Datagram, recorder: &mut Recorder) {
        let header = datagram.header;
        if !is_reserved(header.target, &self.hosts)
            && let Some(receiver) = self.find_receiver(&header)
        {
            return receiver.deliver(datagram);
        }

        let Some(sender) = self.find_receiver(&IpHeader::new(header.target, header.source)) else {
            return;
        };
        if !is_name_server(header.target) {
            sender.refuse(datagram);
        } else if let Some(reply) =
            self.name_server.serve_datagram(&datagram, &self.hosts, recorder)
        {
            sender.deliver(reply);
        }
    }

    fn find_receiver(&self, header: &IpHeader) -> Option<Rc<Receiver>> {
        self.udp.get(&header.target.port())?.upgrade()?.find_receiver(header, self.seed)
    }
}
