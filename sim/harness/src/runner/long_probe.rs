//! The result of the run that lives the entire life of a cluster, without faults.

use sim_engine::record::tally::Tally;

/// A long probe that has passed.
pub struct LongProbe {
    /// Its counters, which have the time at which it has first passed each site.
    pub tally: Tally,
    /// The property that has held only with time for a backlog. The bulk of the writes would make that fail in any run.
    pub delayed_property: Option<&'static str>,
}
