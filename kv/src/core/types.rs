//! Newtypes for ids, epochs, slots, keys and values.

use std::{
    borrow::Cow,
    fmt,
    hash::{Hash, Hasher},
    str::FromStr,
};

use hipstr::HipByt;
use serde::{Deserialize, Serialize};

use crate::core::time::Deadline;

/// The maximum size of a key in bytes, under any [`Limits`]. It bounds the memory that a peer can make this node
/// allocate before the limits in characters are checked.
pub const MAX_KEY_BYTES: usize = 512;
/// The maximum size of a value in bytes, under any [`Limits`].
pub const MAX_VALUE_BYTES: usize = 1024 * 1024;

/// The id of a member. The ring assigns ids and never reuses one.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
#[serde(transparent)]
pub struct NodeId(pub u32);

impl fmt::Display for NodeId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "n{}", self.0)
    }
}

/// The error for text that is not a valid node id.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("invalid node id {0:?}: ids are written n4 or 4")]
pub struct NotANode(String);

impl FromStr for NodeId {
    type Err = NotANode;

    fn from_str(text: &str) -> Result<Self, NotANode> {
        let digits = text.strip_prefix(['n', 'N']).unwrap_or(text);
        let is_number = digits.bytes().all(|byte| byte.is_ascii_digit());
        let id = digits.parse().ok().filter(|id| is_number && *id > 0);
        id.map(NodeId).ok_or_else(|| NotANode(text.chars().take(32).collect()))
    }
}

/// Returns whether `text` is a connectable address: a host and a nonzero port.
pub fn is_address(text: &str) -> bool {
    text.rsplit_once(':').is_some_and(|(host, port)| {
        let is_invalid = |character: char| character.is_whitespace() || character.is_control();
        let is_host = !host.is_empty() && !host.contains(is_invalid);
        is_host && port.parse::<u16>().is_ok_and(|port| port > 0)
    })
}

/// The sequence number of a ring. Each change of the ring increments it.
#[derive(
    Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize,
)]
#[serde(transparent)]
pub struct Epoch(pub u64);

impl fmt::Display for Epoch {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "e{}", self.0)
    }
}

/// A Paxos ballot for the next ring. The higher ballot wins, and no two proposers share one.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct Ballot {
    /// The round number, which increases with each attempt.
    pub round: u64,
    /// The proposer.
    pub node: NodeId,
}

impl fmt::Display for Ballot {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}@{}", self.round, self.node)
    }
}

/// A partition of the key space, and a position on the ring.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
#[serde(transparent)]
pub struct Slot(pub u16);

impl fmt::Display for Slot {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "slot {}", self.0)
    }
}

/// The id of a client request on one node, chosen by the environment that accepted the request.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
#[serde(transparent)]
pub struct RequestId(pub u64);

impl RequestId {
    /// The high half of the ids of the register machine's requests. Clients must use other ids.
    const PROPOSER_PREFIX: u32 = 0xCA5C_A5CA;

    /// Returns the id of a read or a write on behalf of a conditional command.
    pub(crate) fn of_proposer(number: u32) -> Self {
        Self(u64::from(Self::PROPOSER_PREFIX) << u32::BITS | u64::from(number))
    }

    #[inline]
    pub(crate) fn is_of_proposer(self) -> bool {
        self.0 >> u32::BITS == u64::from(Self::PROPOSER_PREFIX)
    }
}

/// The id of a coordinator's operation, which replicas echo in their responses.
///
/// It is unique among all operations that a node has ever coordinated.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct OpId {
    /// The coordinating shard, which receives the responses.
    pub shard: u16,
    /// The sequence number within the shard. Its high bits hold the incarnation.
    pub sequence: u64,
}

impl OpId {
    pub(crate) const SEQUENCE_BITS: u32 = 44;

    /// Returns a shard's first operation id in an incarnation. Each incarnation has 2^44 ids.
    pub fn first_of(shard: u16, incarnation: Incarnation) -> Self {
        Self { shard, sequence: u64::from(incarnation.0) << Self::SEQUENCE_BITS }
    }

    /// Returns the next operation id.
    pub fn next(self) -> Self {
        Self { sequence: self.sequence + 1, ..self }
    }
}

/// The number of times that a node's journal has been opened. It distinguishes a restarted node from its earlier runs.
#[derive(
    Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize,
)]
#[serde(transparent)]
pub struct Incarnation(pub u32);

/// The maximum lengths of keys and values: in characters if they are valid UTF-8, otherwise in bytes.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct Limits {
    /// The maximum key length.
    #[serde(alias = "key_chars")]
    pub key: usize,
    /// The maximum value length.
    #[serde(alias = "value_chars")]
    pub value: usize,
}

impl Limits {
    /// The highest limits that a cluster can have.
    pub const MAX: Self = Self { key: MAX_KEY_BYTES, value: MAX_VALUE_BYTES };
}

impl Default for Limits {
    fn default() -> Self {
        Self { key: 50, value: 200 }
    }
}

/// The error for a key or value that is too long. Nothing was written.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("the {what} has {length} {unit}, the limit is {limit}{}", if *is_configured { format!(" (--max-{what})") } else { String::new() })]
pub struct LimitError {
    /// `key` or `value`.
    what: &'static str,
    /// The actual length.
    length: usize,
    /// `characters` or `bytes`.
    unit: &'static str,
    limit: usize,
    /// Whether the limit can be raised.
    is_configured: bool,
}

impl LimitError {
    /// Returns what to do about the error, as the end of a sentence.
    pub(crate) fn advice(&self) -> &'static str {
        if self.is_configured { "; `orrery limits` raises the limit" } else { "" }
    }
}

/// Returns the length as [`Limits`] count it: in characters for valid UTF-8, otherwise in bytes.
pub fn length(bytes: &[u8]) -> usize {
    length_and_unit(bytes).0
}

fn length_and_unit(bytes: &[u8]) -> (usize, &'static str) {
    match std::str::from_utf8(bytes) {
        Ok(text) => (text.chars().count(), "characters"),
        Err(_) => (bytes.len(), "bytes"),
    }
}

/// Checks the length against the configured `limit`, and the size against the hard limit `max_bytes`.
fn check(
    what: &'static str,
    bytes: &[u8],
    limit: usize,
    max_bytes: usize,
) -> Result<(), LimitError> {
    // A character takes at least one byte, so short input needs no counting.
    if bytes.len() <= limit {
        return Ok(());
    }
    let (length, unit) = length_and_unit(bytes);
    if length <= limit {
        check_bytes(what, bytes, max_bytes)
    } else {
        Err(LimitError { what, length, unit, limit, is_configured: limit < max_bytes })
    }
}

/// Checks the hard limit in bytes, which no configuration can raise.
fn check_bytes(what: &'static str, bytes: &[u8], limit: usize) -> Result<(), LimitError> {
    let length = bytes.len();
    let unit = "bytes";
    if length <= limit {
        Ok(())
    } else {
        Err(LimitError { what, length, unit, limit, is_configured: false })
    }
}

/// A byte string that is stored inline if short, and shared among its clones if long.
type Bytes = HipByt<'static>;

/// Formats bytes for people: UTF-8 as text, anything else with escapes.
struct Escaped<'a>(&'a [u8]);

impl fmt::Debug for Escaped<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match std::str::from_utf8(self.0) {
            Ok(text) => write!(f, "{text:?}"),
            Err(_) => write!(f, "\"{}\"", self.0.escape_ascii()),
        }
    }
}

/// A key: arbitrary bytes, possibly empty, no longer than [`Limits::key`].
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(try_from = "Bytes")]
pub struct Key(Bytes);

/// A value: arbitrary bytes, possibly empty, no longer than [`Limits::value`], with an optional expiry time.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord)]
pub struct Value(Bytes, Option<Deadline>);

impl Key {
    /// Creates a key, or fails if `bytes` exceeds the limits.
    #[inline]
    pub fn new(bytes: &[u8], limits: &Limits) -> Result<Self, LimitError> {
        Self::check(bytes, limits)?;
        Ok(Self::of(bytes.into()))
    }

    /// Checks that `bytes` may be a key.
    #[inline]
    pub(crate) fn check(bytes: &[u8], limits: &Limits) -> Result<(), LimitError> {
        check("key", bytes, limits.key, MAX_KEY_BYTES)
    }

    fn of(bytes: Bytes) -> Self {
        Self(bytes)
    }
}

impl Value {
    /// Creates a value, or fails if `bytes` exceeds the limits.
    #[inline]
    pub fn new(bytes: &[u8], limits: &Limits) -> Result<Self, LimitError> {
        check("value", bytes, limits.value, MAX_VALUE_BYTES)?;
        Ok(Self::of(bytes.into()))
    }

    fn of(bytes: Bytes) -> Self {
        Self(bytes, None)
    }

    /// Returns the value with this expiry time, or with none.
    pub fn until(self, deadline: Option<Deadline>) -> Self {
        Self(self.0, deadline)
    }

    /// Returns the expiry time, or `None` if the value never expires.
    pub fn deadline(&self) -> Option<Deadline> {
        self.1
    }
}

/// Implements the methods that keys and values share.
macro_rules! bytes {
    ($kind:ident, $label:literal, $max_bytes:ident) => {
        impl TryFrom<Bytes> for $kind {
            type Error = LimitError;

            /// Accepts bytes from a peer or a journal. Checks only the hard limit, because the coordinator has checked
            /// the limit in characters.
            fn try_from(bytes: Bytes) -> Result<Self, LimitError> {
                check_bytes($label, &bytes, $max_bytes).map(|()| Self::of(bytes))
            }
        }

        impl $kind {
            /// Wraps bytes that are known to be within the limits, such as those from the store or a test literal.
            pub fn trusted(bytes: &(impl AsRef<[u8]> + ?Sized)) -> Self {
                Self::of(bytes.as_ref().into())
            }

            /// Returns the bytes.
            #[inline]
            pub fn as_bytes(&self) -> &[u8] {
                &self.0
            }

            /// Returns the bytes as text, for display and tests. Invalid UTF-8 is replaced.
            pub fn text(&self) -> Cow<'_, str> {
                String::from_utf8_lossy(&self.0)
            }
        }

        impl AsRef<[u8]> for $kind {
            #[inline]
            fn as_ref(&self) -> &[u8] {
                &self.0
            }
        }
    };
}

bytes!(Key, "key", MAX_KEY_BYTES);
bytes!(Value, "value", MAX_VALUE_BYTES);

impl Hash for Key {
    fn hash<H: Hasher>(&self, state: &mut H) {
        hash(&self.0, state);
    }
}

impl Hash for Value {
    fn hash<H: Hasher>(&self, state: &mut H) {
        hash(&self.0, state);
        if let Some(deadline) = self.1 {
            deadline.hash(state);
        }
    }
}

/// Hashes bytes as `str` does, so that a key or value hashes like the equal string.
fn hash<H: Hasher>(bytes: &Bytes, state: &mut H) {
    state.write(bytes);
    state.write_u8(u8::MAX);
}

/// The serde encoding of an optional value in journals and messages. For compatibility with releases that have no
/// expiry, a value without a TTL is encoded as a plain `Option`.
pub mod value_or_none {
    use serde::{Deserialize, Deserializer, Serialize, Serializer};

    use super::{Bytes, Value};
    use crate::core::time::Deadline;

    #[derive(Serialize)]
    enum Encoded<'a> {
        None,
        Some(&'a Bytes),
        Until(Deadline, &'a Bytes),
    }

    #[derive(Deserialize)]
    enum Decoded {
        None,
        Some(Bytes),
        Until(Deadline, Bytes),
    }

    /// Encodes an optional value.
    pub fn serialize<S: Serializer>(value: &Option<Value>, to: S) -> Result<S::Ok, S::Error> {
        let encoded = match value {
            None => Encoded::None,
            Some(Value(bytes, None)) => Encoded::Some(bytes),
            Some(Value(bytes, Some(deadline))) => Encoded::Until(*deadline, bytes),
        };
        encoded.serialize(to)
    }

    /// Decodes an optional value from a peer or a journal. Fails if it exceeds the hard limit in bytes.
    pub fn deserialize<'de, D: Deserializer<'de>>(from: D) -> Result<Option<Value>, D::Error> {
        let (bytes, deadline) = match Decoded::deserialize(from)? {
            Decoded::None => return Ok(None),
            Decoded::Some(bytes) => (bytes, None),
            Decoded::Until(deadline, bytes) => (bytes, Some(deadline)),
        };
        let value = Value::try_from(bytes).map_err(serde::de::Error::custom)?;
        Ok(Some(value.until(deadline)))
    }
}

impl fmt::Debug for Key {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "Key({self})")
    }
}

impl fmt::Display for Key {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{:?}", Escaped(&self.0))
    }
}

impl fmt::Debug for Value {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "Value({self})")
    }
}

impl fmt::Display for Value {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{:?}", Escaped(&self.0))?;
        self.1.map_or(Ok(()), |deadline| write!(f, " until {}", deadline.as_millis()))
    }
}

#[cfg(test)]
mod tests {
    use std::hash::DefaultHasher;

    use super::*;

    fn hash_of(value: &(impl Hash + ?Sized)) -> u64 {
        let mut hasher = DefaultHasher::new();
        value.hash(&mut hasher);
        hasher.finish()
    }

    #[test]
    fn keys_and_values_hash_like_strings() {
        assert_eq!(hash_of(&Key::trusted("some")), hash_of("some"));
        assert_eq!(hash_of(&Value::trusted("some")), hash_of("some"));
    }

    #[test]
    fn limits_count_utf8_in_characters_and_binary_in_bytes() {
        let limits = Limits::default();
        let key = "é".repeat(50);
        assert_eq!(Key::new(key.as_bytes(), &limits).unwrap().as_bytes(), key.as_bytes());
        for (bytes, error) in [
            ("é".repeat(51).into_bytes(), "the key has 51 characters, the limit is 50 (--max-key)"),
            (vec![0xff; 51], "the key has 51 bytes, the limit is 50 (--max-key)"),
        ] {
            assert_eq!(Key::new(&bytes, &limits).unwrap_err().to_string(), error);
        }
        assert_eq!((length("é".as_bytes()), length(&[0xff; 2])), (1, 2));
        assert!(Key::new(&[0xff; 50], &limits).is_ok());
        assert!(Value::new("v".repeat(200).as_bytes(), &limits).is_ok());
        assert!(Value::new("v".repeat(201).as_bytes(), &limits).is_err());
        let wide = Limits { key: 512, value: 1 << 20 };
        let error = Key::new("é".repeat(300).as_bytes(), &wide).unwrap_err().to_string();
        assert_eq!(error, "the key has 600 bytes, the limit is 512");
    }

    #[test]
    fn address_requires_host_and_nonzero_port() {
        for (text, is_valid) in [
            ("host:7", true),
            ("host:1", true),
            ("[::1]:7", true),
            (":7", false),
            ("two words:7", false),
            ("a\x1b[31m:7", false),
            ("a\0:7", false),
            ("host:0", false),
            ("host:65536", false),
            ("host", false),
            ("", false),
        ] {
            assert_eq!(is_address(text), is_valid, "{text:?}");
        }
    }

    #[test]
    fn node_id_parses_positive_number_with_optional_prefix() {
        for (text, id) in [("n1", Some(1)), ("N7", Some(7)), ("7", Some(7))] {
            assert_eq!(text.parse().ok(), id.map(NodeId), "{text:?}");
        }
        for text in ["n0", "n", "", "+1", "n-1", "n99999999999"] {
            assert!(text.parse::<NodeId>().is_err(), "{text:?}");
        }
    }

    #[test]
    fn empty_key_and_value_are_valid() {
        let limits = Limits::default();
        assert_eq!(Key::new(b"", &limits).unwrap().as_bytes(), b"");
        assert_eq!(Value::new(b"", &limits).unwrap().as_bytes(), b"");
    }

    #[test]
    fn display_prints_utf8_and_escapes_binary() {
        assert_eq!(Key::trusted("é\"").to_string(), r#""é\"""#);
        assert_eq!(format!("{:?}", Value::trusted(b"a\xff\"")), r#"Value("a\xff\"")"#);
    }

    /// Older journals and peers encode keys and values as strings, which must decode unchanged.
    #[test]
    fn keys_are_encoded_like_strings() {
        let text = "é".to_string();
        assert_eq!(postcard::to_stdvec(&Key::trusted(&text)), postcard::to_stdvec(&text));
        let long = postcard::to_stdvec(&"k".repeat(MAX_KEY_BYTES + 1)).unwrap();
        postcard::from_bytes::<Key>(&long).unwrap_err();
    }

    #[test]
    fn op_ids_of_different_incarnations_do_not_overlap() {
        let first = OpId::first_of(0, Incarnation(1));
        let second = OpId::first_of(0, Incarnation(2));
        assert!(first.next() < second);
        assert_eq!(second.sequence - first.sequence, 1 << 44);
    }

    /// A shard times out its operations in id order, so a counter that wrapped would leave some waiting forever.
    #[test]
    fn op_id_overflow_continues_into_next_incarnation() {
        let first = OpId::first_of(7, Incarnation(1));
        let last = OpId { sequence: first.sequence + ((1 << 44) - 1), ..first };
        assert_eq!(last.next(), OpId::first_of(7, Incarnation(2)));
        assert!(last < last.next());
    }

    /// No response stays in flight for a million restarts.
    #[test]
    fn op_ids_repeat_only_after_a_million_incarnations() {
        let first = |incarnation| OpId::first_of(0, Incarnation(incarnation)).sequence;
        let around = [(1 << 20) - 1, 1 << 20, (1 << 20) + 1];
        assert_eq!(around.map(first), [u64::MAX << 44, 0, 1 << 44]);
        assert_eq!(first(u32::MAX), u64::MAX << 44);
    }
}
