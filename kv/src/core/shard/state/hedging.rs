//! The timing of hedges: when a request goes to further replicas, or to the same ones again.

use super::Shard;
use crate::core::{time::Micros, types::NodeId};

impl Shard {
    /// Returns the hedge delay: four round trips, clamped to between a tenth and ten times the configured default. It
    /// is at most a third of the request timeout, which leaves time for the hedged request and a subsequent write.
    pub(in crate::core::shard) fn hedge_after(&self) -> Micros {
        self.hedge_delay(self.round_trip)
    }

    fn hedge_delay(&self, round_trip: u64) -> Micros {
        let default = self.config.hedge_after.0;
        let after = match round_trip {
            0 => default,
            measured => (4 * measured).clamp(default / 10, 10 * default),
        };
        Micros(after.min(self.config.request_timeout.0 / 3))
    }

    /// Returns how many of a request's hedge ticks count, given the peers that it waits for. The timer follows the
    /// nearest peers, so a request to a distant zone skips its first ticks.
    #[inline]
    pub(in crate::core::shard) fn overdue_ticks(
        &self,
        ticks: u32,
        awaited: impl Iterator<Item = NodeId>,
    ) -> u32 {
        let round_trip = self.round_trips.to_farthest(awaited);
        if round_trip == 0 {
            return ticks;
        }

        let tick = self.hedge_after().0.max(1);
        let skipped = self.hedge_delay(round_trip).0.saturating_sub(tick) / tick;
        ticks.saturating_sub(u32::try_from(skipped).unwrap_or(u32::MAX))
    }

    /// Returns whether to resend a request of `bytes` bytes on its `nth` hedge tick. Resends back off exponentially,
    /// and start only after the payload has had time to arrive and, for a write, to be fsynced.
    pub(in crate::core::shard) fn should_hedge(
        &self,
        nth: u32,
        bytes: usize,
        is_write: bool,
    ) -> bool {
        /// The assumed throughput of a shared link.
        const BYTES_PER_MICRO: u64 = 10;
        let after = self.hedge_after().0.max(1);

        // The measured round trip includes no fsync, while the configured default allows for both.
        let fsync_allowance =
            if is_write { self.config.hedge_after.0.saturating_sub(after) } else { 0 };
        let transit_ticks = (bytes as u64 / BYTES_PER_MICRO + fsync_allowance) / after;
        let overdue_ticks = u64::from(nth).saturating_sub(transit_ticks);

        // A large payload backs off in units of its own transfer time.
        let unit = 1 + bytes as u64 / BYTES_PER_MICRO / after;
        // Resend at the start of the units 1, 2, 4, 8 and so on.
        let units = overdue_ticks.checked_sub(1).filter(|ticks| ticks.is_multiple_of(unit));
        units.is_some_and(|ticks| (ticks / unit + 1).is_power_of_two())
    }
}
