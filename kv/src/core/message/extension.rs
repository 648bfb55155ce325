//! Extensions: the messages that peer protocol 19 adds.
//!
//! [`Body`] is released as an exhaustive enum, so they travel in [`Body::Gossip`], behind a zero and their kind. A SWIM
//! message starts with its sender's id, which is never zero.

use serde::{Serialize, de::DeserializeOwned};

use super::Body;
use crate::core::canonical;

/// The receiver of an extension.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Extension {
    /// The register machine.
    Register = 1,
    /// The server's script cache.
    Script = 2,
}

impl Body {
    /// Encodes an extension.
    pub(crate) fn from_extension(kind: Extension, content: &impl Serialize) -> Self {
        let mut bytes = vec![0, kind as u8];
        canonical::append(content, &mut bytes).expect("encoding into a Vec cannot fail");
        Self::Gossip(bytes)
    }

    /// Returns the kind and the encoded content of an extension.
    #[inline]
    pub(crate) fn extension(&self) -> Option<(Extension, &[u8])> {
        let Self::Gossip(bytes) = self else { return None };
        let [0, kind, content @ ..] = &bytes[..] else { return None };
        let known = [Extension::Register, Extension::Script]
            .into_iter()
            .find(|known| *known as u8 == *kind);
        Some((known?, content))
    }

    /// Decodes an extension, if it is a valid one of this kind.
    #[inline]
    pub(crate) fn decode_extension<T: DeserializeOwned>(&self, kind: Extension) -> Option<T> {
        postcard::from_bytes(self.extension().filter(|(own, _)| *own == kind)?.1).ok()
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
