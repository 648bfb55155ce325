//! The pacing of steps on versions that are ahead of the wall clock, as they are after it has been set back.
//!
//! The last step of a version must come at least a write's lifetime after the first (`Circumstances::may_follow`). The wall
//! clock cannot show the age of such a version. So each step of the second half takes a share of that time on the monotonic
//! clock. A new proposer starts without credit, and the shares thus add up, however often the proposer changes.

use crate::core::{
    record::{MAX_STEP, Record, Version},
    time::{Micros, Timestamp},
};

/// The steps that a proposer may save up. A batch that must wait is resent only at the next tick.
const BURST_STEPS: u64 = 32;

/// A token bucket for the batches of one slot.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash)]
pub(super) struct Pacer {
    /// The uptime up to which steps have used the time.
    used_until: Option<Micros>,
}

impl Pacer {
    /// Returns whether the step after a version is paced here.
    pub fn covers(version: Version, read_at: Timestamp) -> bool {
        version.step() > MAX_STEP / 2 && version.timestamp > read_at
    }

    /// Returns whether a batch may run on some of these records now, and if so accounts for it.
    pub fn admits<'a>(
        &mut self,
        mut records: impl Iterator<Item = &'a Record>,
        read_at: Timestamp,
        write_lifetime: Micros,
        uptime: Micros,
    ) -> bool {
        if !records.any(|record| Self::covers(record.version, read_at)) {
            return true;
        }

        probe!(crate::knobs::reach("clocks: a step was paced by the monotonic clock"));

        // The shares add up to two lifetimes, which leaves time for a burst and for the last read.
        let share = write_lifetime.0.div_ceil(u64::from(MAX_STEP / 4));
        let used_until = self.used_until.get_or_insert(uptime);
        let end = used_until.0.max(uptime.0.saturating_sub(BURST_STEPS * share)) + share;
        if end <= uptime.0 {
            *used_until = Micros(end);
        }
        end <= uptime.0
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const LIFETIME: Micros = Micros::from_millis(3_000);

    /// Returns the time that all steps of a version take, if the proposer changes after this many.
    fn time_of_all_steps(steps_per_proposer: u32) -> Micros {
        let timestamp = Timestamp::from_micros(1);
        let mut record = Record { version: Version::first_step(timestamp), value: None };
        let mut pacer = Pacer { used_until: Some(Micros(0)) };
        let start = 10 * LIFETIME.0;
        let mut now = start;

        while record.version.timestamp == timestamp {
            while !pacer.admits([&record].into_iter(), Timestamp(0), LIFETIME, Micros(now)) {
                now += 100;
            }
            record.version = record.version.next_step();
            if record.version.step().is_multiple_of(steps_per_proposer) {
                pacer = Pacer::default();
            }
        }
        Micros(now - start)
    }

    #[test]
    fn pacer_spreads_the_steps_over_a_lifetime_under_any_proposers() {
        for steps_per_proposer in [1, 10, u32::MAX] {
            let time = time_of_all_steps(steps_per_proposer);
            assert!((LIFETIME.0 * 3 / 2..LIFETIME.0 * 3).contains(&time.0), "{time:?}");
        }
    }
}
