//! The packets of a run as a capture would have them, with the ports and the sequence numbers of real TCP.

use std::{collections::BTreeMap, time::Duration};

use super::packet::{Body, Id, Portable, Segment, Side, Udp};
use crate::{platform::topology::NodeId, util::sort};

/// The ports for the streams whose clients have none: those of services, and those of the workload.
const FIRST_SPARE_PORT: u16 = 61_000;
const SPARE_PORTS: u16 = 4_000;

pub struct SentPacket {
    pub at_us: u64,
    pub from: NodeId,
    pub to: NodeId,
    pub packet: Portable,
}

/// One end of a packet's way.
#[derive(Clone, Copy)]
#[non_exhaustive]
pub struct Endpoint {
    /// The node.
    pub node: NodeId,
    /// Its port.
    pub port: u16,
}

/// The kind of a captured packet.
#[derive(Clone, Copy)]
#[allow(missing_docs, reason = "these are the names of the protocols")]
#[non_exhaustive]
pub enum PacketKind {
    Udp,
    Syn,
    SynAck,
    Data,
    Fin,
    Reset,
}

/// A packet, as it leaves its sender.
#[non_exhaustive]
pub struct CapturedPacket {
    /// The time since the Unix epoch, on a clock without faults.
    pub time: Duration,
    /// The sender.
    pub source: Endpoint,
    /// The receiver.
    pub target: Endpoint,
    /// Its protocol and flags.
    pub kind: PacketKind,
    /// The sequence number of TCP.
    pub sequence: u32,
    /// The acknowledgement number of TCP.
    pub acknowledged: u32,
    /// Its data.
    pub payload: Vec<u8>,
}

/// A function that formats the file of a capture.
pub type CaptureFormat = fn(&[CapturedPacket]) -> Vec<u8>;

#[derive(Clone, Copy)]
struct Stream {
    client_port: u16,
    /// The initial sequence number of both ends. It distinguishes the streams that reuse a port.
    initial_sequence: u32,
}

/// Converts the packets of a run that starts at `start_us` since the Unix epoch. Bare acknowledgements are left out.
pub fn capture(mut packets: Vec<SentPacket>, start_us: u64) -> Vec<CapturedPacket> {
    sort::by_key(&mut packets, |packet| packet.at_us);

    let mut streams = BTreeMap::new();
    packets.into_iter().filter_map(|sent| convert(sent, start_us, &mut streams)).collect()
}

fn convert(
    sent: SentPacket,
    start_us: u64,
    streams: &mut BTreeMap<(NodeId, Id), Stream>,
) -> Option<CapturedPacket> {
    let SentPacket { at_us, from, to, packet } = sent;
    let captured = |[from_port, to_port]: [u16; 2], kind, payload| CapturedPacket {
        time: Duration::from_micros(start_us + at_us),
        source: Endpoint { node: from, port: from_port },
        target: Endpoint { node: to, port: to_port },
        kind,
        sequence: 0,
        acknowledged: 0,
        payload,
    };

    let Segment { stream, to: side, port, body, header, .. } = match packet {
        Portable::Answer(..) => return None,
        Portable::Udp(Udp { from_port, to_port, bytes, .. }) => {
            return Some(captured([from_port, to_port], PacketKind::Udp, bytes.0));
        }
        Portable::Segment(segment) => segment,
    };

    // Only the first segment of a stream has the client's port.
    let client = if side == Side::Server { from } else { to };
    let number = streams.len() as u16;
    let Stream { client_port, initial_sequence } =
        *streams.entry((client, stream)).or_insert(Stream {
            client_port: header
                .get()
                .map_or(FIRST_SPARE_PORT + number % SPARE_PORTS, |it| it.source.port()),
            initial_sequence: u32::from(number) << 16,
        });
    let ports = if side == Side::Server { [client_port, port] } else { [port, client_port] };

    // The handshake takes one sequence number in each direction.
    let segment = |kind, sent: u64, received: u64, payload| CapturedPacket {
        sequence: initial_sequence.wrapping_add(sent as u32),
        acknowledged: initial_sequence.wrapping_add(received as u32).wrapping_add(1),
        ..captured(ports, kind, payload)
    };
    Some(match body {
        Body::Connect => segment(PacketKind::Syn, 0, 0, Vec::new()),
        Body::Accept => segment(PacketKind::SynAck, 0, 0, Vec::new()),
        Body::Data(ack, offset, bytes) | Body::Urgent(ack, offset, bytes, _) => {
            let kind = if bytes.0.is_empty() { PacketKind::Fin } else { PacketKind::Data };
            segment(kind, offset + 1, ack.received, bytes.0)
        }
        Body::Reset(_) => segment(PacketKind::Reset, 1, 0, Vec::new()),
        Body::Ack(_) | Body::Probe(_) => return None,
    })
}
