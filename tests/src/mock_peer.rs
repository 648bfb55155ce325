//! The handshakes of a mock peer.

use kv::wire::{self, Greeting, NEWEST_PROTOCOL, Purpose};

/// The encoded settings of a joiner that expects none.
const NO_SETTINGS: [u8; 3] = [0; 3];

/// The encoded options of a joiner that has none: no zones, no weight, and no limits of memory but that of its clients.
const PROFILE: ([u8; 4], u64) = ([0; 4], 1 << 30);

/// The encoded lineage of a first start.
const LINEAGE: [u8; 4] = [1, 0, 1, 0];

/// The first byte of the reply that accepts a link.
pub const LINKED: u8 = 4;

/// Returns the frame that opens a connection.
pub fn greeting(purpose: Purpose) -> Vec<u8> {
    let greeting = Greeting::new(NEWEST_PROTOCOL, purpose);
    let mut frame = Vec::new();
    match greeting.purpose {
        Purpose::Join(_) => wire::encode(&(greeting, NO_SETTINGS, PROFILE), &mut frame),
        Purpose::Link(_) | Purpose::Form(_) => wire::encode(&(greeting, LINEAGE), &mut frame),
    }
    frame
}

/// Returns the frame with which a healthy process accepts a link.
pub fn linked(instance: u64) -> Vec<u8> {
    let mut frame = Vec::new();
    wire::encode(&(LINKED, instance, LINEAGE, [0_u8; 2]), &mut frame);
    frame
}

/// Returns the purpose in the payload of a greeting, if it is a join request without settings.
pub fn join_request(payload: &[u8]) -> Option<Purpose> {
    let (Greeting { purpose, .. }, rest) = kv::core::canonical::take(payload).ok()?;
    // The joiner's options follow.
    rest.starts_with(&NO_SETTINGS).then_some(purpose)
}
