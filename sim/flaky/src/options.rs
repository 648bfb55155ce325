//! The settings of a search, and the progress that it reports.

use std::{collections::BTreeSet, path::PathBuf, sync::Mutex, time::Duration};

use harness::Date;

use super::{pool::job_count, report::Cause};
use crate::{
    exec::{schedule::DEFAULT_MAX_DELAY, target::Target},
    pool::lock,
};

pub(crate) const DEFAULT_TIME: Duration = Duration::from_secs(120);
pub const DEFAULT_DIRECTORY: &str = "regressions/flaky";
/// The causes that a search can try.
pub(crate) const CAUSES: [Cause; 5] =
    [Cause::Race, Cause::Wait, Cause::Order, Cause::Clock, Cause::Random];

#[derive(Clone, Debug)]
pub(crate) struct Options {
    /// Without a command or an image, the files of the project imply the command.
    pub(crate) target: Target,
    /// Default: the date in `ORRERY_SIM_DATE`, or tomorrow.
    pub(crate) date: Option<Date>,
    /// The real time and the number of runs after which none starts. With neither, the time is [`DEFAULT_TIME`].
    pub(crate) time: Option<Duration>,
    pub(crate) seeds: Option<u64>,
    /// Each value gives a search other runs.
    pub(crate) seed: u64,
    pub(crate) shard: Shard,
    pub(crate) jobs: usize,
    pub(crate) max_delay: Duration,
    /// The margin from which the user excuses a wait. The experiments then take more care that none is overstated.
    pub(crate) tolerance: Option<Duration>,
    pub(crate) causes: BTreeSet<Cause>,
    /// The name of the wanted test, or a part of the names of several.
    pub(crate) test: Option<String>,
    /// The real time for the experiments on all failures. The default is [`DEFAULT_TIME`] if the search has a time limit.
    pub(crate) shrink_time: Option<Duration>,
    /// Whether the runs of a family branch from a snapshot. That changes only their speed.
    pub(crate) has_prefix_cache: bool,
    /// The directory of saved failures. Without one, nothing is read or written.
    pub(crate) directory: Option<PathBuf>,
}

/// One of several searches that share the runs.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Shard {
    /// From zero, and below the count.
    pub(crate) index: u64,
    pub(crate) count: u64,
}

impl Shard {
    /// Returns its part of some runs that every shard makes for itself.
    pub(super) fn share_of(self, runs: u64) -> u64 {
        runs.div_ceil(self.count)
    }
}

impl Options {
    pub(crate) fn new(target: Target) -> Self {
        Self {
            target,
            date: None,
            time: None,
            seeds: None,
            seed: 0,
            shard: Shard { index: 0, count: 1 },
            jobs: job_count(None),
            max_delay: DEFAULT_MAX_DELAY,
            tolerance: None,
            causes: CAUSES.into(),
            test: None,
            shrink_time: None,
            has_prefix_cache: true,
            directory: None,
        }
    }

    /// Returns whether failures with a cause count. One without a known cause may have any.
    pub(super) fn wants(&self, cause: Cause) -> bool {
        cause == Cause::Unknown || self.causes.contains(&cause)
    }

    pub(super) fn time_limit(&self) -> Option<Duration> {
        self.time.or(self.seeds.is_none().then_some(DEFAULT_TIME))
    }

    /// A search with only a number of seeds has no limit, so that its report does not depend on the machine's load.
    pub(super) fn experiment_time(&self) -> Duration {
        let default = if self.time_limit().is_some() { DEFAULT_TIME } else { Duration::MAX };
        self.shrink_time.unwrap_or(default)
    }
}

#[derive(Clone, Copy, Debug, Default, PartialEq)]
pub(crate) enum Phase {
    #[default]
    Build,
    /// Each test runs once, without a disturbance.
    Survey,
    Search,
    Experiments,
}

#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct Progress {
    pub(crate) phase: Phase,
    /// The numbers of the runs that have ended, and of the results of single tests in all runs so far.
    pub(crate) runs: u64,
    pub(crate) results: u64,
    /// The number of tests that have both passed and failed, and of those whose experiments have ended.
    pub(crate) suspects: usize,
    pub(crate) explained: usize,
}

/// The progress of a search, which another thread can read.
#[derive(Default)]
pub(crate) struct Meter(Mutex<Progress>);

impl Meter {
    pub(crate) fn read(&self) -> Progress {
        *lock(&self.0)
    }

    pub(super) fn update(&self, change: impl FnOnce(&mut Progress)) {
        change(&mut lock(&self.0));
    }
}
