//! The bytes of a tagged message: a zero, its tag and its content.

use serde::{Serialize, de::DeserializeOwned};

use super::byte_string;
use crate::core::canonical;

/// The bytes before the content of a tagged message: the zero and the tag.
const PREFIX_BYTES: usize = 2;

/// The byte that identifies each tagged message.
#[derive(Clone, Copy, Debug, strum::FromRepr)]
#[repr(u8)]
pub(crate) enum MessageTag {
    Register = 1,
    Script = 2,
    Batch = 3,
    BatchAck = 4,
    Latency = 5,
    RegisterBundle = 6,
    HybridTime = 7,
}

/// A tagged message, which is decoded on demand. It keeps its prefix, so that sending it needs no further copy.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize)]
pub struct Encoded(#[serde(with = "byte_string")] pub(super) Vec<u8>);

impl Encoded {
    /// Begins a message with room for this many bytes of content.
    pub(super) fn with_capacity(tag: MessageTag, capacity: usize) -> Self {
        let mut bytes = Vec::with_capacity(PREFIX_BYTES + capacity);
        bytes.extend([0, tag as u8]);
        Self(bytes)
    }

    /// Appends a value to the content.
    pub(super) fn push(&mut self, value: &impl Serialize) {
        canonical::append(value, &mut self.0).expect("encoding into a Vec cannot fail");
    }

    /// Appends bytes to the content.
    #[inline]
    pub(super) fn extend(&mut self, bytes: &[u8]) {
        self.0.extend_from_slice(bytes);
    }

    #[inline]
    pub(super) fn content(&self) -> &[u8] {
        &self.0[PREFIX_BYTES..]
    }

    pub(super) fn content_mut(&mut self) -> &mut [u8] {
        &mut self.0[PREFIX_BYTES..]
    }

    /// Returns the size on the wire.
    pub(super) fn wire_bytes(&self) -> usize {
        self.0.len()
    }

    /// Decodes the content, unless it is malformed.
    pub(crate) fn decode<T: DeserializeOwned>(&self) -> Option<T> {
        postcard::from_bytes(self.content()).ok()
    }
}
