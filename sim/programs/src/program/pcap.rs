//! A run's packets as a pcap file of raw IPv4, which Wireshark and tcpdump read.

use etherparse::PacketBuilder;
use harness::guest::{CapturedPacket, PacketKind};
use sim_linux::supervision::address_of;

/// The fields of the file's header: the mark of microseconds, version 2.4, two unused ones, the longest packet and `LINKTYPE_RAW`.
const FILE_HEADER: [u32; 6] = [0xa1b2_c3d4, 0x0004_0002, 0, 0, 65_535, 101];

/// The data that fits an IP packet.
const MAX_SEGMENT_BYTES: usize = 65_495;
const MAX_DATAGRAM_BYTES: usize = 65_507;
const HOP_LIMIT: u8 = 64;

pub(crate) fn encode(packets: &[CapturedPacket]) -> Vec<u8> {
    let mut file = FILE_HEADER.map(u32::to_le_bytes).concat();

    for packet in packets {
        let size = if matches!(packet.kind, PacketKind::Udp) {
            MAX_DATAGRAM_BYTES
        } else {
            MAX_SEGMENT_BYTES
        };
        for start in (0..packet.payload.len().max(1)).step_by(size) {
            let end = packet.payload.len().min(start + size);
            let bytes = ip_packet(packet, start as u32, &packet.payload[start..end]);

            let length = bytes.len() as u32;
            let header =
                [packet.time.as_secs() as u32, packet.time.subsec_micros(), length, length];
            file.extend(header.map(u32::to_le_bytes).concat());
            file.extend(bytes);
        }
    }
    file
}

/// Encodes the part of a packet's payload that starts at `offset`.
fn ip_packet(packet: &CapturedPacket, offset: u32, payload: &[u8]) -> Vec<u8> {
    let CapturedPacket { source, target, sequence, acknowledged, .. } = *packet;
    let ip = || {
        PacketBuilder::ipv4(
            address_of(source.node).octets(),
            address_of(target.node).octets(),
            HOP_LIMIT,
        )
    };
    let tcp = ip().tcp(source.port, target.port, sequence.wrapping_add(offset), u16::MAX);

    let mut bytes = Vec::new();
    let written = match packet.kind {
        PacketKind::Udp => ip().udp(source.port, target.port).write(&mut bytes, payload),
        PacketKind::Syn => tcp.syn().write(&mut bytes, payload),
        PacketKind::SynAck => tcp.syn().ack(acknowledged).write(&mut bytes, payload),
        PacketKind::Data => tcp.psh().ack(acknowledged).write(&mut bytes, payload),
        PacketKind::Fin => tcp.fin().ack(acknowledged).write(&mut bytes, payload),
        PacketKind::Reset => tcp.rst().write(&mut bytes, payload),
        _ => unreachable!("programs send no other kind of packet"),
    };
    written.expect("the payload fits a packet");
    bytes
}
