//! A UDP socket. A datagram to the node itself arrives at once, and any other takes the harness's network.

use std::{
    cell::RefCell,
    net::{IpAddr, SocketAddr},
    rc::Rc,
};

use harness::{NodeId, guest::IpHeader};
use libc::{
    IP_MTU_DISCOVER, IP_PKTINFO, IP_PMTUDISC_DO, IP_PMTUDISC_INTERFACE, IP_PMTUDISC_PROBE,
    IP_RECVERR, IP_RECVTOS, IP_RECVTTL, IP_TOS, IP_TTL, IPPROTO_IP, IPPROTO_IPV6, IPV6_DONTFRAG,
    IPV6_HOPLIMIT, IPV6_MTU_DISCOVER, IPV6_PKTINFO, IPV6_RECVERR, IPV6_RECVHOPLIMIT,
    IPV6_RECVPKTINFO, IPV6_RECVTCLASS, IPV6_TCLASS, IPV6_UNICAST_HOPS, c_int,
};
use nix::errno::Errno;
use zerocopy::IntoBytes as _;

use super::{
    error_queue::describe_refusal,
    internet::LocalAddress,
    options::Options,
    transport::{Envelope, Message, Name, Transport, readiness_after},
};
use crate::{
    abi::{Address, ControlMessage, EpollFlags, Ipv4PacketInfo, Ipv6PacketInfo, Shutdown},
    kernel::{
        file::interface::Context,
        net::{
            datagrams::{Datagram, Inbox, Receiver},
            interfaces::{MTU, index_of},
            ports::Protocol,
        },
        readiness::FileReadiness,
    },
};

const MAX_IPV4_BYTES: usize = 65_507;
const MAX_IPV6_BYTES: usize = 65_527;
/// The size of the headers of IP and UDP together.
const IPV4_HEADER_BYTES: usize = 28;
const IPV6_HEADER_BYTES: usize = 48;
/// The largest packet on the loopback interface of Linux.
const LOOPBACK_MTU: usize = 65_536;

pub(super) struct Udp {
    local: LocalAddress,
    inbox: Rc<RefCell<Inbox>>,
    receiver: Option<Rc<Receiver>>,
    options: Rc<Options>,
    /// The start of a datagram that was sent with `MSG_MORE`, and its node.
    unfinished: Option<(NodeId, Datagram)>,
    shutdown: Shutdown,
}

/// Applies a control message to the header of an outgoing datagram.
fn apply(
    context: &mut Context<'_>,
    header: &mut IpHeader,
    message: &ControlMessage,
) -> Result<(), Errno> {
    let byte_or = |default: u8| match message.value::<c_int>()? {
        -1 => Ok(default),
        number => u8::try_from(number).map_err(|_| Errno::EINVAL),
    };

    let mut source: Option<IpAddr> = None;
    match (message.level, message.kind) {
        (IPPROTO_IP, IP_PKTINFO) => source = Some(message.value::<Ipv4PacketInfo>()?.local.into()),
        (IPPROTO_IPV6, IPV6_PKTINFO) => {
            source = Some(message.value::<Ipv6PacketInfo>()?.address.into())
        }
        (IPPROTO_IP, IP_TOS) if message.data.len() == 1 => {
            header.traffic_class = message.value()?
        }
        (IPPROTO_IP, IP_TOS) | (IPPROTO_IPV6, IPV6_TCLASS) => {
            header.traffic_class = byte_or(header.traffic_class)?
        }
        (IPPROTO_IP, IP_TTL) | (IPPROTO_IPV6, IPV6_HOPLIMIT) => {
            header.hop_limit = byte_or(header.hop_limit)?
        }
        (level, kind) => {
            let what = format_args!("the control message {kind} of level {level}");
            return context.recorder.refuse(what, Errno::EINVAL);
        }
    }

    if let Some(ip) = source.map(|ip| ip.to_canonical())
        && !ip.is_unspecified()
        && ip.is_ipv4() == header.target.is_ipv4()
    {
        if !context.network.hosts().is_own(ip) {
            return Err(if ip.is_ipv4() { Errno::ENETUNREACH } else { Errno::EINVAL });
        }
        header.source.set_ip(ip);
    }
    Ok(())
}

impl Udp {
    pub(super) fn new(family: c_int) -> Self {
        Self {
            local: LocalAddress::new(family, Protocol::Udp),
            inbox: Rc::default(),
            receiver: None,
            options: Rc::default(),
            unfinished: None,
            shutdown: Shutdown::empty(),
        }
    }

    fn peer(&self) -> Option<SocketAddr> {
        self.inbox.borrow().peer
    }

    /// Begins to receive, on a free port unless it is bound.
    fn open(&mut self, context: &mut Context<'_>) -> Result<Rc<Receiver>, Errno> {
        let reservation = self.local.reserve(context.network, None)?;
        let open = || context.network.open_udp(reservation, self.inbox.clone());
        Ok(self.receiver.get_or_insert_with(open).clone())
    }

    /// Converts a target, which may be of IPv4 in either family.
    fn parse_target(&self, address: &Address) -> Result<SocketAddr, Errno> {
        self.local.parse(&self.local.present(address.internet()?))
    }

    /// Returns an empty datagram, and the node to which it goes.
    fn begin_datagram(
        &self,
        context: &mut Context<'_>,
        envelope: &Envelope,
    ) -> Result<(NodeId, Datagram), Errno> {
        let target = match &envelope.to {
            Some(name) => self.parse_target(&name.address)?,
            None => self.peer().ok_or(Errno::EDESTADDRREQ)?,
        };
        if target.port() == 0 {
            return Err(Errno::EINVAL);
        }

        let (node, mut header) = self.local.route(context, target)?;
        if target.is_ipv4() {
            header.hop_limit = self.options.number(IPPROTO_IP, IP_TTL) as u8;
            header.traffic_class = self.options.number(IPPROTO_IP, IP_TOS) as u8;
        } else {
            header.hop_limit = self.options.number(IPPROTO_IPV6, IPV6_UNICAST_HOPS) as u8;
            header.traffic_class = self.options.number(IPPROTO_IPV6, IPV6_TCLASS) as u8;
        }

        for message in &envelope.control {
            apply(context, &mut header, message)?;
        }
        Ok((node, Datagram { header, bytes: Vec::new() }))
    }

    /// Returns the length of the longest datagram that it can send to a target.
    fn max_bytes(&self, target: SocketAddr, is_own: bool) -> usize {
        // Both versions of IP number these modes alike.
        let is_whole = |level, name| {
            let mode = self.options.number(level, name);
            matches!(mode, IP_PMTUDISC_DO | IP_PMTUDISC_PROBE | IP_PMTUDISC_INTERFACE)
        };
        let mtu = if is_own { LOOPBACK_MTU } else { MTU as usize };

        if target.is_ipv4() && is_whole(IPPROTO_IP, IP_MTU_DISCOVER) {
            MAX_IPV4_BYTES.min(mtu - IPV4_HEADER_BYTES)
        } else if target.is_ipv4() {
            MAX_IPV4_BYTES
        } else if is_whole(IPPROTO_IPV6, IPV6_MTU_DISCOVER)
            || self.options.is_on(IPPROTO_IPV6, IPV6_DONTFRAG)
        {
            mtu - IPV6_HEADER_BYTES
        } else {
            MAX_IPV6_BYTES
        }
    }

    /// Returns the control messages that its options request for a datagram.
    fn describe(&self, header: &IpHeader) -> Vec<ControlMessage> {
        let mut messages = Vec::new();
        let mut offer = |level, option, kind, data: &[u8]| {
            if self.options.is_on(level, option) {
                messages.push(ControlMessage { level, kind, data: data.to_vec() });
            }
        };

        let interface = index_of(header.target.ip());
        let address = match header.target.ip() {
            IpAddr::V4(ip) => ip.to_ipv6_mapped().octets(),
            IpAddr::V6(ip) => ip.octets(),
        };
        let info = Ipv6PacketInfo { address, interface };
        offer(IPPROTO_IPV6, IPV6_RECVPKTINFO, IPV6_PKTINFO, info.as_bytes());

        let hop_limit = c_int::from(header.hop_limit);
        if let IpAddr::V4(ip) = header.target.ip() {
            let info = Ipv4PacketInfo { interface, local: ip.octets(), target: ip.octets() };
            offer(IPPROTO_IP, IP_PKTINFO, IP_PKTINFO, info.as_bytes());
            offer(IPPROTO_IP, IP_RECVTTL, IP_TTL, hop_limit.as_bytes());
            offer(IPPROTO_IP, IP_RECVTOS, IP_TOS, &[header.traffic_class]);
        } else {
            let class = c_int::from(header.traffic_class);
            offer(IPPROTO_IPV6, IPV6_RECVHOPLIMIT, IPV6_HOPLIMIT, hop_limit.as_bytes());
            offer(IPPROTO_IPV6, IPV6_RECVTCLASS, IPV6_TCLASS, class.as_bytes());
        }
        messages
    }
}

impl Transport for Udp {
    fn configure(&mut self, options: &Rc<Options>) {
        self.local.configure(options);
        self.options = options.clone();

        let mut inbox = self.inbox.borrow_mut();
        let keeps_ipv4 = options.is_on(IPPROTO_IP, IP_RECVERR);
        let keeps_ipv6 = options.is_on(IPPROTO_IPV6, IPV6_RECVERR);
        if inbox.keeps_refused_ipv4 && !keeps_ipv4 || inbox.keeps_refused_ipv6 && !keeps_ipv6 {
            inbox.drop_refused();
        }

        inbox.keeps_refused_ipv4 = keeps_ipv4;
        inbox.keeps_refused_ipv6 = keeps_ipv6;
        inbox.capacity = options.receive_buffer() as usize;
    }

    fn local_address(&self) -> Address {
        self.local.address()
    }

    fn peer_address(&self) -> Option<Address> {
        self.peer().map(|peer| self.local.present(peer))
    }

    fn bind(&mut self, context: &mut Context<'_>, name: &Name) -> Result<(), Errno> {
        self.local.bind(context, &name.address)?;
        if self.local.is_bound() {
            self.open(context)?;
        }
        Ok(())
    }

    fn connect(&mut self, context: &mut Context<'_>, name: &Name) -> Result<(), Errno> {
        if name.address == Address::Unspecified {
            self.inbox.borrow_mut().peer = None;
            self.local.disconnect();
            self.receiver.take_if(|_| !self.local.is_bound());
            return Ok(());
        }

        self.open(context)?;
        let (_, header) = self.local.route(context, self.parse_target(&name.address)?)?;
        self.local.connect(header.source.ip());
        self.inbox.borrow_mut().peer = Some(header.target);
        Ok(())
    }

    /// It takes effect even if it fails, and programs use that to wake a reader.
    fn shut_down(&mut self, how: Shutdown) -> Result<(), Errno> {
        self.shutdown |= how;
        self.inbox.borrow_mut().edges += 1;
        self.peer().map(drop).ok_or(Errno::ENOTCONN)
    }

    fn send(
        &mut self,
        context: &mut Context<'_>,
        bytes: Vec<u8>,
        envelope: &Envelope,
    ) -> Result<usize, Errno> {
        let receiver = self.open(context)?;
        if !self.local.is_ipv6() && bytes.len() > u16::MAX.into() {
            return Err(Errno::EMSGSIZE);
        }

        let (node, mut datagram) = match self.unfinished.take() {
            Some(unfinished) => unfinished,
            None => self.begin_datagram(context, envelope)?,
        };
        datagram.bytes.extend_from_slice(&bytes);

        let is_own = node == context.network.hosts().own();
        let wants_errors = self.options.is_on(IPPROTO_IP, IP_RECVERR)
            || self.options.is_on(IPPROTO_IPV6, IPV6_RECVERR);
        if datagram.bytes.len() > self.max_bytes(datagram.header.target, is_own) {
            if wants_errors {
                context
                    .recorder
                    .report("sets IP_RECVERR, but a datagram that is too long queues no error");
            }
            return Err(Errno::EMSGSIZE);
        }
        self.check_error()?;
        if self.shutdown.contains(Shutdown::WRITE) {
            return Err(Errno::EPIPE);
        }

        if envelope.has_more {
            self.unfinished = Some((node, datagram));
        } else if is_own {
            context.network.loop_back(datagram, context.recorder);
            context.wakes_waiters = true;
        } else {
            if wants_errors {
                context.recorder.report("sets IP_RECVERR, but other nodes send no ICMP errors");
            }
            receiver.send(node, datagram);
        }
        Ok(bytes.len())
    }

    fn receive(&mut self, _: &mut Context<'_>, _: usize, peeks: bool) -> Result<Message, Errno> {
        self.check_error()?;
        let mut inbox = self.inbox.borrow_mut();
        let first = if peeks { inbox.first().cloned() } else { inbox.pop() };

        let Datagram { header, bytes } = first.ok_or(Errno::EAGAIN)?;
        let sender = Some(self.local.present(header.source));
        Ok(Message { bytes, sender, passed: Vec::new(), control: self.describe(&header) })
    }

    fn receive_error(&mut self) -> Result<Message, Errno> {
        let datagram = self.inbox.borrow_mut().pop_refused().ok_or(Errno::EAGAIN)?;
        Ok(describe_refusal(&self.local, datagram))
    }

    fn readiness(&self) -> FileReadiness {
        let inbox = self.inbox.borrow();
        readiness_after(self.shutdown, inbox.edges)
            .with(EpollFlags::EPOLLIN, inbox.first().is_some())
            .with(EpollFlags::EPOLLOUT | EpollFlags::EPOLLWRBAND, true)
            .with(EpollFlags::EPOLLERR, inbox.has_error())
    }

    fn unread(&self) -> usize {
        self.inbox.borrow().first().map_or(0, |datagram| datagram.bytes.len())
    }

    fn take_error(&mut self) -> Option<Errno> {
        std::mem::take(&mut self.inbox.borrow_mut().is_refused).then_some(Errno::ECONNREFUSED)
    }
}
