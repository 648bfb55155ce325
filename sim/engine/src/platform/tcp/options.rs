//! The options that a guest sets on a stream. A service's streams keep the defaults.

use std::time::Duration;

/// The default size of each buffer. A writer can be ahead of its reader by its send buffer and the reader's receive buffer.
pub(super) const BUFFER_BYTES: u64 = 32 << 10;
/// The default of `tcp_syn_retries`.
const SYN_RETRIES: u8 = 6;

/// The keepalive of one stream, as in tcp(7).
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct Keepalive {
    pub(super) idle: Duration,
    pub(super) interval: Duration,
    probes: u8,
}

impl Keepalive {
    /// Probes after a silence of `idle_seconds`, and fails after `probes` without a response. Zero counts as one.
    pub fn new(idle_seconds: u16, interval_seconds: u16, probes: u8) -> Self {
        Self {
            idle: Duration::from_secs(idle_seconds.max(1).into()),
            interval: Duration::from_secs(interval_seconds.max(1).into()),
            probes: probes.max(1),
        }
    }

    /// Returns the silence after which an idle stream fails. A user timeout replaces the number of probes.
    pub(super) fn timeout(self, user_timeout: Option<Duration>) -> Duration {
        let probes = user_timeout.map_or(self.probes.into(), |timeout| {
            timeout.saturating_sub(self.idle).as_millis().div_ceil(self.interval.as_millis())
        });
        self.idle + self.interval * u32::try_from(probes.max(1)).unwrap_or(u32::MAX)
    }
}

/// The options of one end of a stream.
#[derive(Clone, Copy, Debug)]
#[non_exhaustive]
pub struct StreamOptions {
    /// The size of the send buffer, in bytes.
    pub send_buffer: u32,
    /// The size of the receive buffer, in bytes. Less than the default of 32 KiB counts as that.
    pub receive_buffer: u32,
    /// Its own keepalive, which then decides when it fails while it is idle.
    pub keepalive: Option<Keepalive>,
    /// For how long it waits for a response from the peer, instead of the platform's timeout.
    pub user_timeout: Option<Duration>,
    /// Whether its close is a reset, also if its process is killed.
    pub resets_on_close: bool,
    pub(super) syn_retries: u8,
    pub(super) is_urgent_inline: bool,
}

impl StreamOptions {
    /// Sets how often a handshake is repeated before it fails.
    pub fn set_syn_retries(&mut self, retries: u8) {
        self.syn_retries = retries;
    }

    /// Sets whether an urgent byte stays among the others, as with `SO_OOBINLINE`. By default it does.
    pub fn set_urgent_inline(&mut self, is_inline: bool) {
        self.is_urgent_inline = is_inline;
    }
}

impl Default for StreamOptions {
    fn default() -> Self {
        Self {
            send_buffer: BUFFER_BYTES as u32,
            receive_buffer: BUFFER_BYTES as u32,
            keepalive: None,
            user_timeout: None,
            resets_on_close: false,
            syn_retries: SYN_RETRIES,
            is_urgent_inline: true,
        }
    }
}
