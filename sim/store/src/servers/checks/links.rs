//! The monitor of peer links: none carries what its protocol version lacks, or [needless resends](super::resends).
//!
//! A simulated old node has the current decoders, so it would not notice a newer message.
//!
//! On a peer connection, the *dialer* sends a handshake with its protocol version and its purpose, and the *acceptor*
//! replies. If the purpose is a *link*, the dialer then sends messages, and the acceptor sends feedback. A *tap* sees
//! the bytes of one direction.

use std::{
    net::IpAddr,
    sync::{Arc, Mutex},
};

use kv::{
    core::message::Body,
    wire::{self, Greeting, Purpose},
};
use pipes::{Tap, tap_connections};
use sim_engine::{Violation, low_level::world::INVARIANT};

use super::resends::Resends;
use crate::{
    scenario::Tuning,
    servers::{cluster::addresses::CLIENT_PORT, coverage::Sometimes, recorder::Recorder},
};

/// Taps all peer connections of a run with an upgrade or with heavy messages.
pub fn install(tuning: &Tuning, recorder: Arc<Recorder>) {
    if tuning.upgrade.is_some() || Resends::applies_to(tuning) {
        let tuning = tuning.clone();
        tap_connections(move |to| {
            (to.port() != CLIENT_PORT).then(|| taps(to.ip(), &tuning, recorder.clone()))
        });
    }
}

/// Returns the taps of a new connection: for the dialer's bytes, and for the acceptor's.
fn taps(acceptor: IpAddr, tuning: &Tuning, recorder: Arc<Recorder>) -> (Tap, Tap) {
    let connection = Arc::new(Mutex::new(PeerConnection {
        recorder,
        name: format!("the connection from {} to {acceptor}", pipes::machine()),
        version: None,
        is_answered: false,
        resends: Resends::new(tuning),
    }));

    // A write may end within a frame, so each direction has a buffer.
    let tap = |on_frame: fn(&mut PeerConnection, &[u8])| -> Tap {
        let connection = connection.clone();
        let buffer = Mutex::new(Vec::new());
        Box::new(move |bytes| {
            let mut buffer = buffer.lock().expect("the lock is not poisoned");
            buffer.extend_from_slice(bytes);
            while let Ok(Some((frame, used))) = wire::frame(&buffer) {
                on_frame(&mut connection.lock().expect("the lock is not poisoned"), frame);
                buffer.drain(..used);
            }
        })
    };
    (tap(PeerConnection::on_dialer_frame), tap(PeerConnection::on_acceptor_frame))
}

/// The state that the two taps of a connection share.
struct PeerConnection {
    recorder: Arc<Recorder>,
    name: String,
    /// The protocol version, once the dialer has requested a link.
    version: Option<u16>,
    /// Whether the acceptor has replied to that request.
    is_answered: bool,
    resends: Resends,
}

impl PeerConnection {
    /// Notes the handshake, or checks a later frame against the protocol that the handshake named.
    fn on_dialer_frame(&mut self, frame: &[u8]) {
        let Some(version) = self.version else {
            if let Ok((Greeting { protocol, purpose: Purpose::Link(_), .. }, _)) =
                wire::decode_greeting(frame)
            {
                self.version = Some(protocol);
            }
            return;
        };

        if let Err(what) = self.resends.on_dialer_frame(frame) {
            self.recorder.violated(Violation::new("P21", format!("{} {what}", self.name)));
        }
        if version == wire::NEWEST_PROTOCOL {
            return;
        }

        self.recorder.once(Sometimes::OldLink);
        for message in wire::decode_messages(frame).unwrap_or_default() {
            if is_new(&message.body) {
                let what = format!("{} in protocol {version} carried {}", self.name, message.body);
                self.recorder.violated(Violation::new(INVARIANT, format!("incompatible: {what}")));
            }
        }
    }

    /// Follows the acknowledgements of a link. Its first frame is the reply to the handshake.
    fn on_acceptor_frame(&mut self, frame: &[u8]) {
        if self.is_answered {
            self.resends.on_acceptor_frame(frame);
        }
        self.is_answered = self.version.is_some();
    }
}

/// Returns whether the previous release cannot read a message.
fn is_new(body: &Body) -> bool {
    matches!(body, Body::Batch(batch) if batch.has_version_queries())
}
