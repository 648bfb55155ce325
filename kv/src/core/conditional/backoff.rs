//! When the register machine sends a message again.

use super::env::{RegisterConfig, RegisterEnv};
use crate::core::time::Micros;

/// The assumed throughput of a shared link.
const BYTES_PER_MICRO: u64 = 10;

/// Exponential backoff for an unanswered message. Without it, resends would overload a node that is merely slow.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub(super) struct Backoff {
    due: Micros,
    delay: Micros,
}

impl Backoff {
    /// Starts the backoff of a message of this size that is sent now.
    pub(super) fn new(config: &RegisterConfig, bytes: usize, env: &impl RegisterEnv) -> Self {
        let delay = Micros(config.tick_every.0 + bytes as u64 / BYTES_PER_MICRO);
        Self { due: Micros(env.uptime().0 + delay.0), delay }
    }

    /// Returns whether to send the message again now.
    pub(super) fn is_due(&mut self, env: &impl RegisterEnv) -> bool {
        let is_due = env.uptime() >= self.due;
        if is_due {
            self.delay.0 = self.delay.0.saturating_mul(2);
            self.due = Micros(env.uptime().0.saturating_add(self.delay.0));
        }
        is_due
    }
}
