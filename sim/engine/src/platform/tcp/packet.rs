//! The messages between async nodes.

use std::{any::Any, fmt, hash::BuildHasher as _};

use rustc_hash::FxBuildHasher;
use xxhash_rust::xxh3::xxh3_64;

use super::header::OptionalHeader;
use crate::{
    interface::segment::{SegmentStart, SegmentSummary},
    util::{readable, text::count},
};

/// The maximum number of bytes in a segment.
pub(super) const SEGMENT_BYTES: usize = 4 << 10;
/// The number of bytes of a segment that a story shows.
const SHOWN_BYTES: usize = 72;
/// The maximum length of the word that names the kind of a message of a text protocol.
const MAX_TAG_LETTERS: usize = 12;
/// The first bytes below this are taken for the type of a message of a binary protocol.
const TAG_BYTES: u8 = 16;

/// A message between async nodes: a datagram, a call, an answer, or a segment of a stream.
#[derive(Clone, PartialEq, Eq, Hash)]
pub struct Packet<Call, Answer>(pub Payload<Call, Answer>);

#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub enum Payload<Call, Answer> {
    Datagram(Call),
    Call(Id, Call),
    Answer(Id, Answer),
    Segment(Segment),
    Udp(Udp),
}

/// A datagram between two UDP sockets.
#[derive(Clone, PartialEq, Eq, Hash)]
pub struct Udp {
    pub from_port: u16,
    pub(crate) to_port: u16,
    pub bytes: Bytes,
    pub header: OptionalHeader,
}

impl Udp {
    pub fn new(from_port: u16, to_port: u16, bytes: Vec<u8>) -> Self {
        Self { from_port, to_port, bytes: Bytes(bytes), header: OptionalHeader::NONE }
    }
}

impl fmt::Debug for Udp {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self { from_port, to_port, bytes, header } = self;
        header.finish(
            f.debug_struct("Udp")
                .field("from_port", from_port)
                .field("to_port", to_port)
                .field("bytes", bytes),
        )
    }
}

/// A payload in a form that does not depend on the type of a service.
pub enum Portable {
    Answer(Id, Box<dyn Any + Send>),
    Segment(Segment),
    Udp(Udp),
}

impl Portable {
    /// Describes a program's packet by its readable text.
    pub fn readable(&self) -> Option<String> {
        let Segment { port, body, .. } = match self {
            Self::Answer(..) => return None,
            Self::Udp(Udp { bytes, .. }) => {
                return Some(format!("UDP {}", readable::payload(&bytes.0)));
            }
            Self::Segment(segment) => segment,
        };

        Some(match body {
            Body::Connect => format!("connects to port {port}"),
            Body::Accept => "accepts".into(),
            Body::Data(_, _, Bytes(bytes)) if bytes.is_empty() => "closes the connection".into(),
            Body::Data(_, _, Bytes(bytes)) | Body::Urgent(_, _, Bytes(bytes), _) => {
                readable::payload(bytes)
            }
            Body::Reset(ResetCause::Refused) => "refuses the connection".into(),
            Body::Reset(ResetCause::Restarted | ResetCause::Closed) => {
                "resets the connection".into()
            }
            Body::Ack(_) | Body::Probe(_) => return None,
        })
    }
}

impl<Call, Answer: Any + Clone + Send> Packet<Call, Answer> {
    /// Returns the payload as a [`Portable`], unless only a service with these calls can take it.
    pub fn export(&self) -> Option<Box<dyn Any>> {
        Some(Box::new(match &self.0 {
            Payload::Answer(id, answer) => Portable::Answer(*id, Box::new(answer.clone())),
            Payload::Segment(segment) => Portable::Segment(segment.clone()),
            Payload::Udp(datagram) => Portable::Udp(datagram.clone()),
            Payload::Datagram(_) | Payload::Call(..) => return None,
        }))
    }
}

impl<Call, Answer> Packet<Call, Answer> {
    pub fn summarize(&self) -> Option<SegmentSummary> {
        let Payload::Segment(segment) = &self.0 else { return None };
        Some(segment.summarize())
    }

    /// Returns the response of a machine on which no process runs.
    pub fn refuse(&self) -> Option<Self> {
        let Payload::Segment(segment) = &self.0 else { return None };
        segment.refuse().map(|reset| Self(Payload::Segment(reset)))
    }

    /// Returns the segments with which a middlebox ends its stream: one for its receiver, and one for its sender.
    pub fn resets(&self) -> Option<[Self; 2]> {
        let Payload::Segment(segment) = &self.0 else { return None };
        let reset = |to| Segment {
            to,
            body: Body::Reset(ResetCause::Closed),
            header: OptionalHeader::NONE,
            ..*segment
        };
        Some([segment.to, segment.to.opposite()].map(|to| Self(Payload::Segment(reset(to)))))
    }
}

impl<Call: fmt::Debug, Answer: fmt::Debug> fmt::Debug for Packet<Call, Answer> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.0.fmt(f)
    }
}

/// The id of a call or a stream, unique among those that one node begins. Without the incarnation, an answer from before a
/// crash would complete a new call.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Id {
    pub incarnation: u32,
    pub number: u32,
}

impl Id {
    /// Advances to the next id, and returns it.
    pub fn advance(&mut self) -> Self {
        self.number += 1;
        *self
    }
}

impl fmt::Debug for Id {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self.incarnation {
            0 => write!(f, "{}", self.number),
            incarnation => write!(f, "{incarnation}.{}", self.number),
        }
    }
}

/// An end of a stream.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum Side {
    Client,
    Server,
}

impl Side {
    pub(crate) fn opposite(self) -> Self {
        match self {
            Self::Client => Self::Server,
            Self::Server => Self::Client,
        }
    }
}

/// A segment of a stream.
#[derive(Clone, PartialEq, Eq, Hash)]
pub struct Segment {
    pub stream: Id,
    pub to: Side,
    pub port: u16,
    /// The incarnation of the server that accepted the stream.
    pub(crate) server: u32,
    pub(crate) body: Body,
    /// Only the segments that may open a stream carry it.
    pub header: OptionalHeader,
}

impl fmt::Debug for Segment {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self { stream, to, port, server, body, header } = self;
        header.finish(
            f.debug_struct("Segment")
                .field("stream", stream)
                .field("to", to)
                .field("port", port)
                .field("server", server)
                .field("body", body),
        )
    }
}

impl Segment {
    fn summarize(&self) -> SegmentSummary {
        let (offset, bytes) = self.body.data().unwrap_or_default();
        let variant = std::mem::discriminant(&self.body);
        let size_class = bytes.len().checked_ilog2();
        let type_byte = bytes.first().filter(|byte| **byte < TAG_BYTES);

        SegmentSummary {
            kind: FxBuildHasher.hash_one((variant, self.port, self.to, size_class, tag(bytes))),
            form: FxBuildHasher.hash_one((variant, self.port, self.to, size_class, type_byte)),
            start: SegmentStart::of(bytes),
            port: self.port,
            id: FxBuildHasher.hash_one((variant, self.stream, self.to, offset)),
            stream: FxBuildHasher.hash_one((self.stream, self.port)),
            is_control: matches!(self.body, Body::Ack(_) | Body::Probe(_)),
            has_data: !bytes.is_empty(),
            is_full: bytes.len() == SEGMENT_BYTES,
            is_from_server: self.to == Side::Client,
        }
    }

    fn refuse(&self) -> Option<Self> {
        let cause = match self.body {
            Body::Connect => ResetCause::Refused,
            Body::Data(..) | Body::Urgent(..) | Body::Probe(_) => ResetCause::Closed,
            // The kernel still holds a closed stream, and takes the acknowledgements of its last segments.
            Body::Accept | Body::Ack(_) | Body::Reset(_) => return None,
        };
        Some(Self {
            to: self.to.opposite(),
            body: Body::Reset(cause),
            header: OptionalHeader::NONE,
            ..*self
        })
    }
}

/// Returns the first bytes of a segment, as far as they are likely to name a kind of message, and not to be its content.
fn tag(bytes: &[u8]) -> &[u8] {
    let letters = bytes.iter().take(MAX_TAG_LETTERS).take_while(|byte| byte.is_ascii_alphabetic());
    match (letters.count(), bytes.first()) {
        (length @ 3.., _) => &bytes[..length],
        (_, Some(..TAG_BYTES)) => &bytes[..1],
        _ => &[],
    }
}

#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub enum Body {
    Connect,
    Accept,
    /// Bytes with their offset. No bytes are the end of the stream, which takes one offset.
    Data(Ack, u64, Bytes),
    Ack(Ack),
    /// An acknowledgement that asks for one in return.
    Probe(Ack),
    Reset(ResetCause),
    /// The fields of `Data`, and the offset of the urgent byte among them. It is last, because saved runs hash the variants' numbers.
    Urgent(Ack, u64, Bytes, u64),
}

impl Body {
    /// Returns the offset and the bytes of the stream that it carries.
    pub(crate) fn data(&self) -> Option<(u64, &[u8])> {
        match self {
            Self::Data(_, offset, bytes) | Self::Urgent(_, offset, bytes, _) => {
                Some((*offset, &bytes.0))
            }
            Self::Connect | Self::Accept | Self::Ack(_) | Self::Probe(_) | Self::Reset(_) => None,
        }
    }
}

/// The offsets up to which an end has received the stream, and read it. Space beyond the default buffer counts as read.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash)]
pub struct Ack {
    pub received: u64,
    pub(crate) read: u64,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub enum ResetCause {
    Refused,
    Restarted,
    Closed,
}

/// Bytes that print as escaped text.
#[derive(Clone, PartialEq, Eq, Hash)]
pub struct Bytes(pub Vec<u8>);

impl fmt::Debug for Bytes {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "\"{}\"", self.0.escape_ascii())
    }
}

/// Describes a payload for stories. Acknowledgements and probes are omitted.
pub fn describe<Call, Answer>(
    payload: &Payload<Call, Answer>,
    describe_call: fn(&Call) -> Option<String>,
    describe_answer: fn(&Answer) -> Option<String>,
) -> Option<String> {
    match payload {
        Payload::Datagram(call) => describe_call(call),
        Payload::Call(id, call) => Some(format!("call {id:?}: {}", describe_call(call)?)),
        Payload::Answer(id, answer) => Some(format!("answer {id:?}: {}", describe_answer(answer)?)),
        Payload::Segment(segment) => describe_segment(segment),
        Payload::Udp(Udp { to_port, bytes, .. }) => {
            Some(format!("UDP to port {to_port}: {}", describe_bytes(bytes)))
        }
    }
}

fn describe_segment(Segment { stream, port, body, .. }: &Segment) -> Option<String> {
    let text = match body {
        Body::Connect => format!("connect to port {port}"),
        Body::Accept => "accept".into(),
        Body::Data(_, _, Bytes(bytes)) if bytes.is_empty() => "end".into(),
        Body::Data(_, _, bytes) | Body::Urgent(_, _, bytes, _) => describe_bytes(bytes),
        Body::Ack(_) | Body::Probe(_) => return None,
        Body::Reset(_) => "reset".into(),
    };
    Some(format!("stream {stream:?}: {text}"))
}

fn describe_bytes(bytes: &Bytes) -> String {
    let Bytes(content) = bytes;
    if content.len() <= SHOWN_BYTES {
        return format!("{bytes:?}");
    }

    // The checksum shows where two runs differ, if it is in the omitted part.
    let shown = content[..SHOWN_BYTES].escape_ascii();
    let checksum = xxh3_64(content) as u16;
    format!("\"{shown}…\", {}, checksum {checksum:04x}", count(content.len(), "byte"))
}
