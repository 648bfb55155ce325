//! Bundles: the register messages that one step sends to a peer, in one peer message.
//!
//! A bundle is only an envelope. The receiver handles its messages one by one, so each slot keeps its own ballots and rounds,
//! and none waits for another. After the tag come the number of messages, in one byte, and then each with its length.

use super::encoded::{Encoded, MessageTag};

/// Maximum number of messages in a bundle.
pub(crate) const MAX_BUNDLE_MESSAGES: usize = 64;
/// Maximum size of a bundle, in bytes.
const MAX_BUNDLE_BYTES: usize = 16 * 1024;
/// The bytes that a new bundle reserves.
const TYPICAL_BUNDLE_BYTES: usize = 1024;
/// An upper bound on the bytes that the number of messages and two lengths take.
const FRAMING_BYTES: usize = 7;

/// An encoded bundle.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct EncodedBundle(pub(super) Encoded);

impl EncodedBundle {
    /// Returns the encoded messages, unless the bundle is malformed or exceeds a limit.
    pub(crate) fn messages(&self) -> Option<Vec<&[u8]>> {
        let (count, mut rest) = self.0.content().split_first()?;
        if usize::from(*count) > MAX_BUNDLE_MESSAGES || self.0.content().len() > MAX_BUNDLE_BYTES {
            return None;
        }

        let mut messages = Vec::with_capacity(usize::from(*count));
        for _ in 0..*count {
            let content;
            (content, rest) = postcard::take_from_bytes(rest).ok()?;
            messages.push(content);
        }
        rest.is_empty().then_some(messages)
    }

    /// Returns the bundle of two encoded messages, unless it would be too large.
    pub(super) fn of_pair(first: &[u8], second: &[u8]) -> Option<Self> {
        if !fits(first.len() + second.len()) {
            return None;
        }

        let mut empty = Encoded::with_capacity(MessageTag::RegisterBundle, TYPICAL_BUNDLE_BYTES);
        empty.push(&0_u8);
        let mut bundle = Self(empty);
        bundle.push(first);
        bundle.push(second);
        Some(bundle)
    }

    /// Adds an encoded message. Returns false, and changes nothing, if the bundle is full.
    pub(super) fn try_push(&mut self, message: &[u8]) -> bool {
        let content = self.0.content();
        let is_accepted = fits(content.len() + message.len())
            && usize::from(content[0]) < knob!(MAX_BUNDLE_MESSAGES);
        if is_accepted {
            self.push(message);
        }
        is_accepted
    }

    fn push(&mut self, message: &[u8]) {
        self.0.push(&message.len());
        self.0.extend(message);

        let content = self.0.content_mut();
        content[0] += 1;
        assert_bound!(MAX_BUNDLE_MESSAGES, content[0].into(), knob!(MAX_BUNDLE_MESSAGES));
        assert_bound!(MAX_BUNDLE_BYTES, content.len(), knob!(MAX_BUNDLE_BYTES));
    }
}

fn fits(bytes: usize) -> bool {
    bytes + FRAMING_BYTES <= knob!(MAX_BUNDLE_BYTES)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::core::{
        message::{Body, Message},
        types::Epoch,
    };

    fn single(content: &[u8]) -> Message {
        Message { epoch: Epoch(3), body: Body::tagged_with(MessageTag::Register, &(), [content]) }
    }

    fn bundle(content: &[u8]) -> Message {
        let body = Body::tagged_with(MessageTag::RegisterBundle, &(), [content]);
        Message { epoch: Epoch(3), body }
    }

    #[test]
    fn bundle_keeps_its_bytes() {
        let mut message = single(b"ab");
        assert!(message.body.add_to_bundle(b"c"));
        assert_eq!(message.body.tagged_bytes(), b"\0\x06\x02\x02ab\x01c");

        assert_eq!(message.unbatched().unwrap(), [single(b"ab"), single(b"c")]);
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
