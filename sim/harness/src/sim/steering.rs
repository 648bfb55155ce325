//! The options that steer the search of a cluster of programs.

use std::{ops::RangeInclusive, time::Duration};

use sim_engine::check::known_failure::KnownFailure;

use super::Sim;
use crate::node::{checks::micros, interface::Node};

/// Steering the search of programs.
impl<N: Node> Sim<N> {
    /// Lets each seed of programs choose its duration and its numbers of requests and of clients, until those options are set again.
    #[doc(hidden)]
    pub fn varied_runs(mut self) -> Self {
        self.inner.settings.steering.varies_duration = true;
        self.inner.settings.steering.varies_requests = true;
        self.inner.settings.steering.varies_clients = true;
        self
    }

    /// Sets the length of a round, from 100 ms to 2 minutes. Each round of programs brings new outages. By default it is
    /// somewhat longer than the recovery that the rehearsal measures.
    pub fn fault_interval(mut self, interval: Duration) -> Self {
        self.inner.settings.steering.round_ms = Some(micros(interval) / 1_000);
        self
    }

    /// Sets the lengths, at most 2 minutes, of the outages of programs that are not mere restarts. Default: a round.
    pub fn fault_length(mut self, lengths: RangeInclusive<Duration>) -> Self {
        self.inner.settings.steering.outage_ms =
            Some(micros(*lengths.start()) / 1_000..=micros(*lengths.end()) / 1_000);
        self
    }

    /// Makes an outage of programs up to 1,000 times as likely: `"power failure"` (or `"crash"`), `"kill"` (or
    /// `"process crash"`), `"graceful stop"`, `"partition"` or `"pause"`. Default: 1.
    pub fn fault_weight(mut self, name: &str, weight: u32) -> Self {
        self.inner.settings.steering.weights.push((name.into(), weight));
        self
    }

    /// Sets how many distinct nodes may lose power in one run of programs. The others are only killed. Default: all.
    pub fn power_failure_nodes(mut self, count: u32) -> Self {
        self.inner.settings.steering.power_failure_nodes = Some(count);
        self
    }

    /// Sets whether runs of programs move on to new keys, so that a later write does not hide a lost one. Default: `true`.
    pub fn rotating_keys(mut self, enabled: bool) -> Self {
        self.inner.settings.steering.has_fixed_keys = !enabled;
        self
    }

    /// Lets a sweep go on past the failures of a property whose messages contain `text`. Its summary counts them.
    pub fn known_failure(mut self, property: &str, text: &str) -> Self {
        self.inner
            .checks
            .known_failures
            .push(KnownFailure { property: property.into(), text: text.into() });
        self
    }
}
