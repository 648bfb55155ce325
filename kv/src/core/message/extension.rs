//! Extensions: the messages that peer protocol 19 adds.
//!
//! [`Body`] is released as an exhaustive enum, so they travel in [`Body::Gossip`], behind a zero and their kind. A SWIM
//! message starts with its sender's id, which is never zero.

use serde::Serialize;

use crate::core::canonical;

/// The bytes to reserve for a short extension.
const TYPICAL_EXTENSION_BYTES: usize = 32;

/// The receiver of an extension.
#[derive(Clone, Copy, Debug, PartialEq, Eq, strum::FromRepr, strum::IntoStaticStr)]
#[strum(serialize_all = "kebab-case")]
#[repr(u8)]
pub(crate) enum Extension {
    /// The register machine.
    Register = 1,
    /// The server's script cache.
    Script = 2,
    /// A replica's shard.
    Batch = 3,
    /// A coordinator's shard.
    BatchAck = 4,
}

impl Extension {
    /// Encodes an extension, with room for this many further bytes.
    pub(super) fn encode(self, content: &impl Serialize, further_bytes: usize) -> Vec<u8> {
        let mut bytes = Vec::with_capacity(TYPICAL_EXTENSION_BYTES + further_bytes);
        bytes.extend([0, self as u8]);
        canonical::append(content, &mut bytes).expect("encoding into a Vec cannot fail");
        bytes
    }
}

/// The serde encoding of a byte string in one piece. In postcard it has the same bytes as a sequence, and is much faster.
pub(super) mod byte_string {
    use hipstr::HipByt;
    use serde::{Deserializer, Serializer};

    pub fn serialize<S: Serializer>(bytes: &[u8], to: S) -> Result<S::Ok, S::Error> {
        to.serialize_bytes(bytes)
    }

    pub fn deserialize<'de, D: Deserializer<'de>>(from: D) -> Result<Vec<u8>, D::Error> {
        hipstr::bytes::serde::borrow_deserialize(from).map(|bytes: HipByt<'de>| bytes.to_vec())
    }
}
