//! P21 bounded-resends: a link carries no second copy of a heavy message, or of a write in one, before its receiver has
//! acknowledged the first. The unacknowledged bytes are bounded.
//!
//! The *dialer* of a link sends frames of messages. The *acceptor* acknowledges them by their offset in the stream.

use std::collections::VecDeque;

use kv::{
    core::{
        canonical,
        message::Body,
        message::{KeyRequest, Message},
    },
    wire,
};

use crate::{properties::catalog::Guarantee, scenario::Tuning};

/// The first byte of an acknowledgement.
const ACKNOWLEDGED: u8 = 1;
/// The size of a frame's length.
const HEADER_BYTES: u64 = 4;

/// The monitor of one connection in protocol 21 or later.
pub struct Resends {
    /// Messages above this size are heavy.
    heavy_bytes: usize,
    max_window_bytes: usize,
    /// The bytes of all frames so far.
    sent: u64,
    unacknowledged: VecDeque<HeavyMessage>,
}

/// A heavy message that the dialer has sent.
struct HeavyMessage {
    /// The offset at which its frame ends.
    end: u64,
    message: Message,
}

impl HeavyMessage {
    /// Returns whether a later message is a copy of this one, or of a write in it.
    fn is_repeated_by(&self, later: &Message) -> bool {
        if self.message == *later {
            return true;
        }

        let is_write = matches!(&later.body, Body::KeyRequest(KeyRequest::Write { .. }));
        is_write && self.message.unbatched().is_some_and(|batch| batch.contains(later))
    }
}

impl Resends {
    /// Returns whether a run has heavy messages: only a knob makes those of a simulation heavy.
    pub fn applies_to(tuning: &Tuning) -> bool {
        tuning.knobs.contains_key("HEAVY")
    }

    /// Creates the monitor with the sizes that the servers use: those of the run's knobs, or else the defaults.
    pub fn new(tuning: &Tuning) -> Self {
        let knob = |name, default| tuning.knobs.get(name).map_or(default, |value| *value as usize);
        let heavy_bytes = knob("HEAVY", 1_024);
        let max_window_bytes = knob("MAX_WINDOW_BYTES", 8 << 20);
        Self { heavy_bytes, max_window_bytes, sent: 0, unacknowledged: VecDeque::new() }
    }

    /// Checks a frame of messages.
    pub fn on_dialer_frame(&mut self, frame: &[u8]) -> Result<(), String> {
        self.sent += HEADER_BYTES + frame.len() as u64;

        for message in wire::decode_messages(frame).unwrap_or_default() {
            if self.unacknowledged.iter().any(|first| first.is_repeated_by(&message)) {
                return Err(format!(
                    "resent `{}` before the first copy was acknowledged",
                    message.body
                ));
            }

            if message.body.bytes() > self.heavy_bytes {
                Guarantee::BoundedResends.count_checks(1);
                self.unacknowledged.push_back(HeavyMessage { end: self.sent, message });
            }
        }
        self.check_window()
    }

    /// Checks the bound on the unacknowledged bytes.
    fn check_window(&self) -> Result<(), String> {
        let sizes = self.unacknowledged.iter().map(|heavy| heavy.message.body.bytes());
        let total = sizes.clone().sum::<usize>();
        let largest = sizes.max().unwrap_or(0);

        // Batches and bulk data have a window each, which one message may exceed.
        if total > 2 * (self.max_window_bytes + largest) {
            return Err(format!(
                "has {total} unacknowledged bytes, with a window of {}",
                self.max_window_bytes
            ));
        }
        Ok(())
    }

    /// Drops the messages that a frame of feedback acknowledges. Ignores other kinds of feedback.
    pub fn on_acceptor_frame(&mut self, frame: &[u8]) {
        let Ok(((kind, offset), _rest)) = canonical::take::<(u8, u64)>(frame) else { return };
        if kind == ACKNOWLEDGED {
            self.unacknowledged.retain(|heavy| heavy.end > offset);
        }
    }
}
