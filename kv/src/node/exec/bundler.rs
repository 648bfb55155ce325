//! Bundling policy: which register messages of a step share a peer message.
//!
//! Nothing waits for company: a bundle leaves when its first message would have left. A heavy message travels alone, so that
//! it delays no other slot, and so that a link recognizes its resends.

use crate::{
    core::{
        canonical,
        conditional::RegisterMessage,
        message::MessageTag,
        message::{Body, Message},
        types::NodeId,
    },
    node::sync::queue::is_heavy,
};

/// Encodes the register messages of one step.
#[derive(Default)]
pub(super) struct Bundler {
    /// The encoding of the current message. The buffer is reused for the next one.
    encoded: Vec<u8>,
}

impl Bundler {
    /// Adds a message to `outgoing`, if possible by bundling it with the last one for the same peer. Messages before
    /// the index `first` are left as they are.
    pub(super) fn send(
        &mut self,
        to: NodeId,
        message: &RegisterMessage,
        outgoing: &mut Vec<(NodeId, Message)>,
        first: usize,
    ) {
        self.encoded.clear();
        canonical::append(&message.body, &mut self.encoded)
            .expect("encoding into a Vec cannot fail");

        let last = outgoing[first..].iter_mut().rfind(|(peer, _)| *peer == to);
        if let Some((_, last)) = last
            && last.epoch == message.epoch
            && !is_heavy(self.encoded.len())
            && !is_heavy_alone(last)
            && last.body.add_to_bundle(&self.encoded)
        {
            return;
        }

        let body = Body::tagged_with(MessageTag::Register, &(), [&self.encoded[..]]);
        outgoing.push((to, Message { epoch: message.epoch, body }));
    }
}

/// Returns whether this is a single heavy register message, as opposed to a bundle of light ones.
fn is_heavy_alone(message: &Message) -> bool {
    matches!(&message.body, Body::Register(_)) && is_heavy(message.body.bytes())
}
