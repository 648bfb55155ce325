//! The time by which batches get their ids and grow old.
//!
//! It is the node's hybrid time. A register's floor never falls, so after the clocks have been set back it may be ahead
//! of every version. The registers then give the hybrid clock its lead.

use super::{
    contents::{BATCH_LIFETIME, Contents},
    env::RegisterEnv,
    state::Registers,
};
use crate::core::time::Timestamp;

impl Registers {
    /// Returns a time that is above every floor that this node has seen.
    pub(super) fn batch_time(&self, env: &mut impl RegisterEnv) -> Timestamp {
        let ahead = self.report_time_ahead(env).unwrap_or_default();
        env.now().plus(env.lead()).max(ahead)
    }

    /// Takes note of the times in a register.
    pub(super) fn observe_contents(&mut self, contents: &Contents, env: &mut impl RegisterEnv) {
        self.highest_time = self.highest_time.max(contents.time());
        self.report_time_ahead(env);
    }

    /// Passes the highest time to the hybrid clock and returns it, if a floor at that time would refuse a batch from
    /// the wall clock.
    fn report_time_ahead(&self, env: &mut impl RegisterEnv) -> Option<Timestamp> {
        let highest = self.highest_time.max(self.last_batch_id);
        if highest < env.now().plus(BATCH_LIFETIME) {
            return None;
        }

        probe!(crate::knobs::reach("clocks: a floor was ahead"));
        env.observe_time(highest);
        Some(highest)
    }
}
