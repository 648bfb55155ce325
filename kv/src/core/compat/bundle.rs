//! Bundles: the register messages that one step sends to a peer, in one peer message. Part of peer protocol 22.
//!
//! A bundle is only an envelope. The receiver handles its messages one by one, so each slot keeps its own ballots and rounds,
//! and none waits for another. After the tag come the number of messages, in one byte, and then each with its length.

use super::message::{Encoded, EncodedBundle, MessageTag};
use crate::core::{canonical, message::Body};

/// Maximum number of messages in a bundle.
pub(crate) const MAX_BUNDLE_MESSAGES: usize = 64;
/// Maximum size of a bundle, in bytes.
const MAX_BUNDLE_BYTES: usize = 16 * 1024;
/// The bytes that a new bundle reserves.
const TYPICAL_BUNDLE_BYTES: usize = 1024;
/// The position of the number of messages, which follows the zero and the tag.
const COUNT_OFFSET: usize = 2;
/// An upper bound on the bytes that the number of messages and two lengths take.
const FRAMING_BYTES: usize = 7;

impl<'a> EncodedBundle<'a> {
    /// Returns the encoded messages, unless the bundle is malformed or exceeds a limit.
    pub(crate) fn messages(self) -> Option<Vec<Encoded<'a>>> {
        let (count, mut rest) = self.0.split_first()?;
        if usize::from(*count) > MAX_BUNDLE_MESSAGES || self.0.len() > MAX_BUNDLE_BYTES {
            return None;
        }

        let mut messages = Vec::with_capacity(usize::from(*count));
        for _ in 0..*count {
            let content;
            (content, rest) = postcard::take_from_bytes(rest).ok()?;
            messages.push(Encoded(content));
        }
        rest.is_empty().then_some(messages)
    }
}

impl Body {
    /// Adds an encoded register message to this body, which must be such a message or a bundle. Returns false, and changes
    /// nothing, if it is neither or has no room.
    pub(crate) fn add_to_bundle(&mut self, message: &[u8]) -> bool {
        let Some((tag, content)) = self.tag() else { return false };
        if content.len() + message.len() + FRAMING_BYTES > knob!(MAX_BUNDLE_BYTES) {
            return false;
        }
        if matches!(tag, MessageTag::Register) {
            let mut bytes = Vec::with_capacity(TYPICAL_BUNDLE_BYTES);
            bytes.extend([0, MessageTag::RegisterBundle as u8, 0]);
            append(content, &mut bytes);
            *self = Self::Gossip(bytes);
        } else if !matches!(tag, MessageTag::RegisterBundle)
            || usize::from(content[0]) >= knob!(MAX_BUNDLE_MESSAGES)
        {
            return false;
        }

        let Self::Gossip(bytes) = self else { unreachable!("the body has a tag") };
        append(message, bytes);
        true
    }
}

/// Appends a message to the bytes of a bundle.
fn append(message: &[u8], bundle: &mut Vec<u8>) {
    canonical::append(&message.len(), bundle).expect("encoding into a Vec cannot fail");
    bundle.extend_from_slice(message);
    bundle[COUNT_OFFSET] += 1;

    assert_bound!(MAX_BUNDLE_MESSAGES, bundle[COUNT_OFFSET].into(), knob!(MAX_BUNDLE_MESSAGES));
    assert_bound!(MAX_BUNDLE_BYTES, bundle.len() - COUNT_OFFSET, knob!(MAX_BUNDLE_BYTES));
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::core::{message::Message, types::Epoch};

    fn single(content: &[u8]) -> Message {
        Message { epoch: Epoch(3), body: Body::tagged_with(MessageTag::Register, &(), [content]) }
    }

    fn bundle(content: &[u8]) -> Message {
        let body = Body::tagged_with(MessageTag::RegisterBundle, &(), [content]);
        Message { epoch: Epoch(3), body }
    }

    #[test]
    fn bundle_keeps_its_bytes_and_is_unpacked_for_an_older_peer() {
        let mut message = single(b"ab");
        assert!(message.body.add_to_bundle(b"c"));
        assert_eq!(message.body, Body::Gossip(b"\0\x06\x02\x02ab\x01c".into()));

        assert_eq!(message.clone().for_protocol(22), [message.clone()]);
        assert_eq!(message.clone().for_protocol(21), [single(b"ab"), single(b"c")]);
        assert_eq!(message.for_protocol(18), []);
    }

    #[test]
    fn bundle_takes_no_message_beyond_its_limits() {
        for (size, expected) in [(1, MAX_BUNDLE_MESSAGES), (1_000, 16), (MAX_BUNDLE_BYTES / 3, 2)] {
            let content = vec![7; size];
            let mut message = single(&content);
            while message.body.add_to_bundle(&content) {}
            assert_eq!(message.unbatched(), Some(vec![single(&content); expected]));
        }
    }

    #[test]
    fn other_messages_take_no_register_message() {
        let mut body = Body::tagged(MessageTag::Latency, &1_u8);
        assert!(!body.add_to_bundle(b"a"));
        assert_eq!(body, Body::tagged(MessageTag::Latency, &1_u8));
    }

    #[test]
    fn malformed_bundle_has_no_messages() {
        let too_many = [&[65][..], &[0; 65]].concat();
        for content in [&b""[..], b"\x02\x01a", b"\x01\x02a", b"\x01\x01ab", &too_many] {
            assert_eq!(bundle(content).unbatched(), None, "{content:?}");
        }
    }
}
