//! When a stream retransmits, probes and fails. The defaults are those that tcp(7) gives for Linux on a fast link.
//!
//! | It waits for | It repeats after | It fails after |
//! | --- | --- | --- |
//! | The handshake | 1 s, doubled each time | Six retries, which take 127 s |
//! | An acknowledgement | 200 ms, doubled each time | 15 retries, or the user timeout |
//! | Space at the peer | 1 s | The user timeout, or else as long a silence as 15 retries take |
//! | Nothing | 1 s, or by its own keepalive | Its own keepalive, or else the same silence |

use std::{task::Waker, time::Duration};

use super::{Connection, Phase, StreamError};
use crate::platform::tcp::{
    options::{BUFFER_BYTES, StreamOptions},
    packet::Ack,
};

/// The first interval of a retransmission and that of a handshake, and the longest of both.
const RETRANSMIT_INTERVAL: Duration = Duration::from_millis(200);
const HANDSHAKE_INTERVAL: Duration = Duration::from_secs(1);
const MAX_INTERVAL: Duration = Duration::from_secs(120);

/// The time that the 15 retries of `tcp_retries2` take, and the 8 of a stream that its process has closed.
const TIMEOUT: Duration = Duration::from_millis(924_600);
const ORPHAN_TIMEOUT: Duration = Duration::from_millis(102_200);
/// The timeout that replaces both on a platform that asks for it. It comes without backoff.
const SHORT_TIMEOUT: Duration = Duration::from_secs(10);

/// The silence after which an idle end probes its peer. Probes detect a crash, and repair a lost window update.
const PROBE_INTERVAL: Duration = Duration::from_secs(1);

/// Returns the interval that follows a number of retries.
fn backoff(first: Duration, retries: u32) -> Duration {
    first.saturating_mul(2_u32.saturating_pow(retries)).min(MAX_INTERVAL)
}

impl Connection {
    /// Moves the clock, and fails the stream if the peer has been silent for too long.
    pub fn advance(&mut self, now: Duration, wakers: &mut Vec<Waker>) {
        if !self.awaits_ack() && !self.awaits_space() {
            self.note_progress(now);
        }

        if self.is_dormant() {
            // No response is expected, so the silence does not count toward the timeout.
            self.received_at = now;
        } else if self.error.is_none() && now >= self.timeout_at() {
            let is_early = self.platform.has_short_timeout;
            self.fail(
                if is_early { StreamError::TimedOutEarly } else { StreamError::TimedOut },
                wakers,
            );
        }
    }

    /// Returns whether the handshake or a segment has yet to be acknowledged.
    pub(super) fn awaits_ack(&self) -> bool {
        self.phase != Phase::Established || !self.unacknowledged.is_empty()
    }

    /// Returns whether a user timeout runs for bytes beyond the peer's buffer. Linux would still hold those at the sender.
    fn awaits_space(&self) -> bool {
        self.options.user_timeout.is_some() && self.sent > self.peer_read + BUFFER_BYTES
    }

    /// Returns whether this end waits for neither an acknowledgement nor space.
    pub fn is_idle(&self) -> bool {
        !self.awaits_ack() && !self.awaits_space() && self.window() > 0
    }

    /// Returns whether an acknowledgement brings what this end waits for. Any other only shows that one direction works.
    pub(super) fn is_progress(&self, ack: Ack) -> bool {
        match self.unacknowledged.front() {
            _ if self.phase != Phase::Established => true,
            Some((oldest, _)) => ack.received > *oldest,
            None => ack.read > self.peer_read,
        }
    }

    pub(super) fn note_progress(&mut self, now: Duration) {
        self.waiting_since = now;
        self.retries = 0;
    }

    /// Returns whether the simulation's keepalive applies. A peer that has closed would respond with a reset, which a program
    /// would not see on Linux.
    fn has_default_probes(&self) -> bool {
        self.platform.has_keepalive && !(self.is_polled && self.has_ended)
    }

    /// Returns whether this end neither waits for the peer nor probes it, and so cannot notice that the peer is gone.
    pub(super) fn is_dormant(&self) -> bool {
        !self.has_default_probes() && self.options.keepalive.is_none() && self.is_idle()
    }

    /// Returns the timeout of a stream that sets none.
    fn default_timeout(&self) -> Duration {
        if self.platform.has_short_timeout {
            SHORT_TIMEOUT
        } else if self.is_orphan {
            ORPHAN_TIMEOUT
        } else {
            TIMEOUT
        }
    }

    /// Returns when the stream fails if the peer does not respond.
    pub(super) fn timeout_at(&self) -> Duration {
        let StreamOptions { keepalive, user_timeout, syn_retries, .. } = self.options;
        let timeout = user_timeout.unwrap_or(self.default_timeout());

        if !self.awaits_ack() && !self.awaits_space() {
            return match keepalive {
                Some(keepalive) if self.is_idle() => {
                    self.received_at + keepalive.timeout(user_timeout)
                }
                // A short user timeout must not expire between two probes.
                _ => self.received_at.saturating_add(timeout.max(self.default_timeout())),
            };
        }

        if self.phase == Phase::Connecting {
            let intervals =
                (0..=syn_retries).map(|retry| backoff(HANDSHAKE_INTERVAL, retry.into()));
            self.waiting_since + timeout.min(intervals.sum())
        } else {
            self.waiting_since.saturating_add(timeout)
        }
    }

    /// Returns the silence that precedes the next probe.
    fn probe_delay(&self, is_repeated: bool) -> Duration {
        match self.options.keepalive.filter(|_| self.is_idle() && !self.has_default_probes()) {
            Some(keepalive) if is_repeated => keepalive.interval,
            Some(keepalive) => keepalive.idle,
            None => PROBE_INTERVAL,
        }
    }

    /// Returns when a retransmission or a probe is due.
    pub fn retry_at(&self, has_backoff: bool) -> Duration {
        let Some(requested_at) = self.requested_at else { return Duration::ZERO };
        if !self.awaits_ack() {
            let is_repeated = requested_at > self.received_at;
            return requested_at.max(self.received_at) + self.probe_delay(is_repeated);
        }

        let interval = match self.phase {
            _ if !has_backoff || self.platform.has_short_timeout => RETRANSMIT_INTERVAL,
            Phase::Connecting => backoff(HANDSHAKE_INTERVAL, self.retries),
            Phase::Accepted | Phase::Established => backoff(RETRANSMIT_INTERVAL, self.retries),
        };
        requested_at + interval
    }
}
