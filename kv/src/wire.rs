//! The peer protocol codec: a handshake, then frames of messages.
//!
//! A frame is a length (four bytes, little-endian) followed by that many bytes. The content is postcard, and only
//! canonical encodings are accepted ([`canonical`]). A frame of messages ends with a CRC-32C of its content: TCP's
//! 16-bit checksum misses some errors, and a record corrupted in transit would be stored.

use std::{fmt, sync::Arc};

use serde::{Deserialize, Serialize, de::DeserializeOwned};

use crate::core::{
    canonical,
    message::{Body, Message},
    ring::{ChangeError, ClusterId, Ring},
    types::{NodeId, is_address},
};

/// The version of the peer protocol that this release speaks.
///
/// | Version | Adds |
/// | --- | --- |
/// | 24 | Version queries: the first phase of LINEARIZABLE writes, in batches |
pub const NEWEST_PROTOCOL: u16 = 24;
/// The version of the previous release, which is the oldest that this one speaks.
pub const OLDEST_PROTOCOL: u16 = 23;
/// The version in the greeting of a founder's probe. The previous release sends and expects it there.
pub const PROBE_PROTOCOL: u16 = 16;
/// The remedy for a node that speaks a version below [`OLDEST_PROTOCOL`].
const TOO_OLD: &str =
    "releases before 0.2.2 cannot be in a cluster with this one; upgrade every node to 0.3.0 first";
/// The maximum frame length, in bytes. A ring of 200 members fits easily.
pub const MAX_FRAME: usize = 4 * 1024 * 1024;
/// The maximum length of a handshake frame, in bytes. It bounds the memory that an unknown peer can make this node
/// allocate.
pub const MAX_GREETING: usize = 1_024;
/// The maximum length of a peer address, in bytes. Host names have at most 253.
pub const MAX_ADDRESS: usize = 300;
/// The size in bytes at which a frame is closed. The next message starts a new frame.
const TARGET_FRAME_LEN: usize = 64 * 1024;
/// The size of the length that precedes a frame's content.
pub(crate) const FRAME_HEADER_BYTES: usize = size_of::<u32>();
/// The first bytes of a connection.
const MAGIC: [u8; 4] = *b"ORRY";

/// The handshake request: the first frame, sent by the dialer. The fields after the version may differ between
/// versions.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Greeting {
    magic: [u8; 4],
    /// The version in which the sender wants to continue.
    pub protocol: u16,
    /// The purpose of the connection.
    pub purpose: Purpose,
}

/// The purpose of a peer connection.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Purpose {
    /// A link that carries messages from one node to another.
    Link(Hello),
    /// A request to join the cluster.
    Join(Join),
    /// The sender is about to bootstrap this cluster, and checks whether the receiver belongs to it.
    Form(ClusterId),
}

impl Greeting {
    /// Creates a handshake request.
    pub fn new(protocol: u16, purpose: Purpose) -> Self {
        Self { magic: MAGIC, protocol, purpose }
    }
}

/// The handshake of a link, which identifies both ends.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Hello {
    /// The sender's cluster.
    pub cluster: ClusterId,
    /// The sender.
    pub from: NodeId,
    /// The member that the sender expects to reach.
    pub to: NodeId,
    /// The instance id, which distinguishes the sender's process from any other.
    pub instance: u64,
    /// The sender's peer address, to which responses go.
    pub address: String,
    /// The sender's client address.
    pub client: String,
}

/// A request to join the cluster.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Join {
    /// The cluster that the joiner used to belong to, if any. Other clusters reject the request, because an address
    /// that the joiner remembers may have been reassigned to them.
    pub cluster: Option<ClusterId>,
    /// The joiner's peer address.
    pub address: String,
    /// The joiner's client address.
    pub client: String,
    /// The nonzero instance id, which distinguishes the joiner from any other process.
    pub instance: u64,
}

/// The handshake response. After it, only messages follow, from a dialer that sent a [`Hello`].
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Welcome {
    /// The request is accepted. Carries the responder's instance id.
    Accepted(u64),
    /// The request is rejected, and the connection is closed.
    Refused(Refusal),
    /// The joiner is a member of this ring.
    Member(Arc<Ring>),
    /// The join is not yet decided, and the joiner should retry. Or the responder waits to form the same cluster.
    Wait,
}

/// The reason that a handshake is rejected.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Refusal {
    /// The magic bytes or the encoding are wrong: the sender is not an Orrery node.
    NotOrrery,
    /// The protocol versions differ. Carries the version that the rejecting node offers.
    Protocol(u16),
    /// The clusters differ. Carries the rejecting node's cluster id.
    Cluster(ClusterId),
    /// The sender or the receiver is not the member that the other expects.
    Identity,
    /// The sender's id is known to belong to another process, whose in-memory state is lost.
    Restarted,
    /// The ring has no capacity for another member.
    Full(String),
    /// The sender cannot be admitted at its address or with its credentials, for this reason.
    Address(String),
    /// The contacted node is not itself a member.
    NotAMember,
    /// The contacted member cannot connect back to the joiner, for this reason.
    Unreachable(String),
    /// This process's join was cancelled.
    GivenUp,
}

impl Refusal {
    /// Returns whether a joiner would get the same rejection from every member, now and later. Unreachability is not
    /// final: another member may reach the joiner, and partitions heal.
    pub fn is_final(&self) -> bool {
        match self {
            Refusal::Protocol(_)
            | Refusal::Identity
            | Refusal::Restarted
            | Refusal::Full(_)
            | Refusal::Address(_)
            | Refusal::GivenUp => true,
            Refusal::NotOrrery
            | Refusal::Cluster(_)
            | Refusal::NotAMember
            | Refusal::Unreachable(_) => false,
        }
    }
}

impl fmt::Display for Refusal {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Refusal::NotOrrery => f.write_str("the remote end does not speak Orrery's peer protocol"),
            Refusal::Protocol(..OLDEST_PROTOCOL) => f.write_str(TOO_OLD),
            Refusal::Protocol(ours) => {
                write!(
                    f,
                    "no common peer protocol version (the rejecting node offers {ours}); upgrade one release at a time"
                )
            }
            Refusal::Cluster(ours) => write!(
                f,
                "the nodes belong to different clusters (the rejecting node's is {ours}); --initial-cluster, \
                 --cluster-name, --replication, --max-key and --max-value must be the same on all initial members \
                 (a data directory keeps the values of its first start, so use an empty one to change them); to join \
                 a running cluster, use --join"
            ),
            Refusal::Identity => f.write_str(
                "a node id or address does not match the ring; this is temporary after a ring change; if it \
                 persists, check that --initial-cluster is the same on every node",
            ),
            Refusal::Restarted => f.write_str(
                "the member id belongs to another process, whose acknowledged writes may be lost; a process \
                 without its data must rejoin as a new member",
            ),
            Refusal::Full(reason) | Refusal::Address(reason) | Refusal::Unreachable(reason) => {
                f.write_str(reason)
            }
            Refusal::GivenUp => ChangeError::GivenUp.fmt(f),
            Refusal::NotAMember => f.write_str(
                "the contacted node is not a member of a cluster; join through a member (in a new cluster, one \
                 node must start without --join)",
            ),
        }
    }
}

/// An error in decoding a frame.
#[derive(Debug, thiserror::Error)]
pub enum WireError {
    /// A frame exceeds its size limit.
    #[error("a frame of {length} bytes is over the limit of {limit}")]
    TooLong {
        /// The declared length, in bytes.
        length: usize,
        /// The limit, in bytes.
        limit: usize,
    },
    /// The content is not a canonical encoding of the expected type.
    #[error("malformed frame: {0}")]
    Malformed(#[from] postcard::Error),
    /// The checksum does not match.
    #[error(
        "frame checksum mismatch: the network corrupted the data, or the remote end is not an Orrery node"
    )]
    Damaged,
}

/// Appends a frame that holds one value.
pub fn encode<T: Serialize>(value: &T, out: &mut Vec<u8>) {
    let start = begin_frame(out);
    append(value, out);
    end_frame(start, out);
}

/// Appends the messages, in as many frames as they need.
pub fn encode_messages<'a>(messages: impl IntoIterator<Item = &'a Message>, out: &mut Vec<u8>) {
    let mut messages = messages.into_iter().peekable();
    while messages.peek().is_some() {
        let start = begin_frame(out);
        while out.len() - start < knob!(TARGET_FRAME_LEN)
            && let Some(message) = messages.next()
        {
            append(message, out);
        }
        let checksum = crc32c::crc32c(&out[start..]);
        out.extend_from_slice(&checksum.to_le_bytes());
        end_frame(start, out);
    }
}

fn begin_frame(out: &mut Vec<u8>) -> usize {
    out.extend_from_slice(&[0; 4]);
    out.len()
}

fn append<T: Serialize>(value: &T, out: &mut Vec<u8>) {
    canonical::append(value, out).expect("encoding into a Vec cannot fail");
}

fn end_frame(start: usize, out: &mut [u8]) {
    let length = u32::try_from(out.len() - start).expect("a frame is shorter than 4 GiB");
    out[start - 4..start].copy_from_slice(&length.to_le_bytes());
}

/// Returns the content of the first frame in `buffer` and the number of bytes to consume, or `None` if the frame is
/// incomplete.
pub fn frame(buffer: &[u8]) -> Result<Option<(&[u8], usize)>, WireError> {
    frame_within(buffer, MAX_FRAME)
}

/// Like [`frame`], with `limit` in place of [`MAX_FRAME`].
pub fn frame_within(buffer: &[u8], limit: usize) -> Result<Option<(&[u8], usize)>, WireError> {
    let Some(header) = buffer.first_chunk::<4>() else { return Ok(None) };
    let length = u32::from_le_bytes(*header) as usize;
    if length > limit {
        return Err(WireError::TooLong { length, limit });
    }
    Ok(buffer.get(4..4 + length).map(|frame| (frame, 4 + length)))
}

/// Decodes a frame that holds one value.
pub fn decode<T: Serialize + DeserializeOwned>(frame: &[u8]) -> Result<T, WireError> {
    Ok(canonical::decode(frame)?)
}

/// Decodes the start of a handshake request, and returns the rest of the frame, which depends on the purpose. Every
/// version begins with the magic bytes and its number.
pub fn decode_greeting(frame: &[u8]) -> Result<(Greeting, &[u8]), Refusal> {
    let Ok(((MAGIC, version), _)) = canonical::take::<([u8; 4], u16)>(frame) else {
        return Err(Refusal::NotOrrery);
    };
    if version > NEWEST_PROTOCOL {
        return Err(Refusal::Protocol(NEWEST_PROTOCOL));
    }

    let (greeting, rest) = canonical::take::<Greeting>(frame).map_err(|_| Refusal::NotOrrery)?;
    if version < OLDEST_PROTOCOL && !matches!(greeting.purpose, Purpose::Form(_)) {
        // Unlike `Refusal::Protocol`, this has a text, which the sender's release prints.
        return Err(Refusal::Address(TOO_OLD.into()));
    }
    greeting.purpose.check_addresses()?;
    Ok((greeting, rest))
}

impl Purpose {
    /// Checks the addresses that the ring and clients will be given.
    fn check_addresses(&self) -> Result<(), Refusal> {
        let (address, client) = match self {
            Purpose::Link(Hello { address, client, .. })
            | Purpose::Join(Join { address, client, .. }) => (address, client),
            Purpose::Form(_) => return Ok(()),
        };
        if address.len() > MAX_ADDRESS || client.len() > MAX_ADDRESS {
            let reason = format!("address exceeds the limit of {MAX_ADDRESS} bytes");
            return Err(Refusal::Address(reason));
        }
        if !is_address(client) {
            return Err(Refusal::Address(format!(
                "invalid client address {client:?}: expected host:port"
            )));
        }
        Ok(())
    }
}

/// Verifies a frame's checksum and decodes its messages.
pub fn decode_messages(frame: &[u8]) -> Result<Vec<Message>, WireError> {
    let (content, checksum) = frame.split_last_chunk::<4>().ok_or(WireError::Damaged)?;
    if crc32c::crc32c(content) == u32::from_le_bytes(*checksum) {
        messages(content)
    } else {
        Err(WireError::Damaged)
    }
}

/// Decodes the messages of a frame whose checksum has been verified and removed.
pub fn messages(mut frame: &[u8]) -> Result<Vec<Message>, WireError> {
    let mut messages = Vec::new();
    while !frame.is_empty() {
        let (message, rest) = canonical::take_shortest::<Message>(frame)?;
        if has_ring(&message.body) {
            canonical::check(&message, &frame[..frame.len() - rest.len()])?;
        }
        messages.push(message);
        frame = rest;
    }
    Ok(messages)
}

/// Returns whether a message can contain a map, namely a ring's members. Such messages are rare.
fn has_ring(body: &Body) -> bool {
    matches!(body, Body::Topology(body) if body.has_ring())
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;
    use crate::core::{
        message::{KeyRequest, Paxos, TopologyBody},
        types::{Ballot, Epoch, Key, OpId},
    };

    fn message(sequence: u64) -> Message {
        let read = KeyRequest::Read { op: OpId { shard: 1, sequence }, key: Key::trusted("k") };
        Message { epoch: Epoch(3), body: read.into() }
    }

    #[test]
    fn messages_round_trip_through_frames() {
        let sent: Vec<Message> = (0..20_000).map(message).collect();
        let mut bytes = Vec::new();
        encode_messages(&sent, &mut bytes);
        let mut rest = &bytes[..];
        let mut found = Vec::new();
        let mut frames = 0;
        while let Some((content, used)) = frame(rest).unwrap() {
            found.extend(decode_messages(content).unwrap());
            rest = &rest[used..];
            frames += 1;
        }
        assert_eq!((found, rest.len()), (sent, 0));
        assert!(frames > 1, "a long batch is split into frames");
    }

    #[test]
    fn handshake_rejects_wrong_magic_version_or_address() {
        let address = "h1:1".to_string();
        let from = NodeId(1);
        let to = NodeId(2);
        let hello = Hello {
            cluster: ClusterId(1),
            from,
            to,
            instance: 3,
            address: address.clone(),
            client: "c:1".into(),
        };
        let join = Join { cluster: None, address, client: "c:1".into(), instance: 3 };
        for purpose in [Purpose::Link(hello), Purpose::Join(join)] {
            let greeting = Greeting::new(NEWEST_PROTOCOL, purpose);
            let mut bytes = Vec::new();
            encode(&greeting, &mut bytes);
            let (content, _) = frame(&bytes).unwrap().unwrap();
            assert_eq!(decode_greeting(content), Ok((greeting.clone(), &[][..])));
            let other = Greeting { protocol: NEWEST_PROTOCOL + 1, ..greeting };
            let bytes = postcard::to_stdvec(&other).unwrap();
            assert_eq!(decode_greeting(&bytes), Err(Refusal::Protocol(NEWEST_PROTOCOL)));
        }
        assert_eq!(decode_greeting(b"GET / HTTP/1.1"), Err(Refusal::NotOrrery));
        let long = || "h".repeat(MAX_ADDRESS + 1);
        for (address, client) in
            [(long(), "c:1".into()), ("h:1".into(), long()), ("h:1".into(), "c".into())]
        {
            let join = Join { cluster: None, address, client, instance: 3 };
            let bytes =
                postcard::to_stdvec(&Greeting::new(NEWEST_PROTOCOL, Purpose::Join(join))).unwrap();
            assert!(matches!(decode_greeting(&bytes), Err(Refusal::Address(_))));
        }
    }

    /// Returns the content of the frame that `encode` writes.
    fn content(encode: impl FnOnce(&mut Vec<u8>)) -> Vec<u8> {
        let mut bytes = Vec::new();
        encode(&mut bytes);
        let (content, _) = frame(&bytes).unwrap().unwrap();
        content.to_vec()
    }

    type IsAccepted = fn(&[u8]) -> bool;

    /// Returns a frame of each kind, with a function that checks whether it decodes.
    fn frames() -> Vec<(&'static str, Vec<u8>, IsAccepted)> {
        let greeting = |frame: &[u8]| matches!(decode_greeting(frame), Ok((_, [])));
        let welcome = |frame: &[u8]| decode::<Welcome>(frame).is_ok();
        let messages = |frame: &[u8]| messages(frame).is_ok();
        let address = "h1:1".to_string();
        let ring = ring();
        let hello = Purpose::Link(Hello {
            cluster: ring.cluster(),
            from: NodeId(1),
            to: NodeId(2),
            instance: 300,
            address: address.clone(),
            client: "c1:2".into(),
        });
        let join =
            Purpose::Join(Join { cluster: None, address, client: "c1:2".into(), instance: 300 });
        let greeting_frame =
            |purpose| content(|out| encode(&Greeting::new(NEWEST_PROTOCOL, purpose), out));
        let welcome_frame = |answer: Welcome| content(|out| encode(&answer, out));
        let messages_frame = |sent: &[Message]| {
            let sealed = content(|out| encode_messages(sent, out));
            sealed[..sealed.len() - 4].to_vec()
        };
        let body_frame = |body| messages_frame(&[Message { epoch: Epoch(3), body }]);
        let ballot = Ballot { round: 1, node: NodeId(2) };
        vec![
            ("a hello", greeting_frame(hello), greeting),
            ("a join request", greeting_frame(join), greeting),
            ("accepted", welcome_frame(Welcome::Accepted(300)), welcome),
            ("refused", welcome_frame(Welcome::Refused(Refusal::Full("why".into()))), welcome),
            ("a member's ring", welcome_frame(Welcome::Member(ring.clone())), welcome),
            ("wait", welcome_frame(Welcome::Wait), welcome),
            ("one message", messages_frame(&[message(300)]), messages),
            ("some messages", messages_frame(&[message(1), message(300)]), messages),
            ("a ring", body_frame(TopologyBody::Ring(ring.clone()).into()), messages),
            ("a proposal", body_frame(Paxos::Accept { ballot, ring }.into()), messages),
            ("gossip", body_frame(Body::Swim(vec![1, 2, 3])), messages),
        ]
    }

    fn ring() -> Arc<Ring> {
        let addresses: Vec<String> = (1..=3).map(|node| format!("h{node}:1")).collect();
        Arc::new(Ring::form(&addresses, 3, 64).unwrap())
    }

    #[test]
    fn every_frame_kind_rejects_non_canonical_encodings() {
        for (name, bytes, is_accepted) in frames() {
            assert!(is_accepted(&bytes), "{name}");
            // Make a one-byte varint overlong. Inside a string, the same edit yields invalid UTF-8.
            for offset in 0..bytes.len() {
                let mut longer = bytes.clone();
                longer[offset] |= 0x80;
                longer.insert(offset + 1, 0);
                assert!(!is_accepted(&longer), "{name}: overlong varint at {offset}");
            }
            for tail in 0..=u8::MAX {
                let longer = [&bytes[..], &[tail]].concat();
                assert!(!is_accepted(&longer), "{name}: trailing byte {tail}");
            }
        }
    }

    #[test]
    fn ring_with_reordered_members_is_rejected() {
        let body = TopologyBody::Ring(ring()).into();
        let sealed = content(|out| encode_messages(&[Message { epoch: Epoch(3), body }], out));
        let bytes = &sealed[..sealed.len() - 4];
        let at = |needle: &[u8]| bytes.windows(needle.len()).position(|bytes| bytes == needle);
        // Each member is encoded as its id followed by its address, and all have the same length.
        let [one, two, three] = [b"\x01\x04h1:1", b"\x02\x04h2:1", b"\x03\x04h3:1"];
        let [one, two, three] = [at(one), at(two), at(three)].map(|at| at.expect("a member"));
        assert_eq!(two - one, three - two);
        let first = &bytes[one..two];
        let second = &bytes[two..three];
        let swapped = [&bytes[..one], second, first, &bytes[three..]].concat();
        let lenient: Message =
            postcard::from_bytes(&swapped).expect("postcard accepts any key order");
        assert_eq!(lenient, messages(bytes).unwrap()[0]);
        messages(&swapped).expect_err("the encoding is not canonical");
    }

    /// A value corrupted in transit would be stored, and anti-entropy would not detect that.
    #[test]
    fn checksum_detects_every_single_bit_flip() {
        let sent = content(|out| encode_messages(&[message(1), message(300)], out));
        for bit in 0..8 * sent.len() {
            let mut bytes = sent.clone();
            bytes[bit / 8] ^= 1 << (bit % 8);
            assert!(matches!(decode_messages(&bytes), Err(WireError::Damaged)), "bit {bit}");
        }
    }

    proptest! {
        #![proptest_config(crate::core::tests::default_cases())]

        #[test]
        fn decoding_arbitrary_bytes_never_panics(bytes in prop::collection::vec(any::<u8>(), 0..300)) {
            let _ = frame(&bytes);
            let _ = decode_messages(&bytes);
            let _ = decode_greeting(&bytes);
        }
    }
}
