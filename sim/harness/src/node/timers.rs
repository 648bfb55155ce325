//! The timers of a node that has a kernel.

use std::{collections::BTreeSet, time::Duration};

use crate::node::context::Context;

/// The timers that are set. The tag of each is its deadline, in microseconds of uptime.
#[derive(Default)]
pub(crate) struct Timers(BTreeSet<u64>);

impl Timers {
    /// Makes sure that the node takes a step by `deadline`.
    pub(crate) fn wake_by(&mut self, deadline: Duration, context: &mut Context) {
        let tag = u64::try_from(deadline.as_nanos().div_ceil(1_000)).unwrap_or(u64::MAX);
        // An earlier timer causes a step, which sets this one if it is still needed.
        if self.0.first().is_none_or(|earliest| tag < *earliest) {
            self.0.insert(tag);
            context.set_timer(tag, Duration::from_micros(tag).saturating_sub(context.uptime));
        }
    }

    pub(crate) fn fired(&mut self, tag: u64) {
        self.0.remove(&tag);
    }
}
