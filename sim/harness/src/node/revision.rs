//! The reader of a scenario's `revision`, and the only code that knows its numbers.
//!
//! Every scenario runs on the current platform. What a file of an earlier revision needs to keep its meaning becomes a plain
//! setting of its cluster, which the file has by name once it is saved again.
//!
//! | Revision | Samples, below `sim/` |
//! | --- | --- |
//! | 0, without the field | `harness/tests/released/c9aa626`, `examples/async/tests/released/c9aa626` |
//! | 1 | `harness/tests/released/7922b694`, `programs/tests/released/7922b694` |
//! | 2 | `harness/tests/released/e91573da`, `programs/tests/released/e91573da` |
//! | 3 | `programs/tests/released/56c93570` |
//! | 4 | `programs/tests/front/sites/revision-4.ron` |
//! | 5 | `programs/tests/released/a3a5e919` |

use serde::{Deserialize, Serialize};

/// The revision of the simulated platform on which a scenario was saved.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(try_from = "u32", into = "u32")]
pub(crate) struct Revision(u32);

/// The settings that a revision implies, each named as the field of the cluster that it turns on.
pub(super) struct ImpliedSettings {
    pub(super) start_time_seeds: bool,
    pub(super) short_stream_timeout: bool,
    pub(super) literal_sites: bool,
}

impl Revision {
    pub(super) const CURRENT: Self = Self(5);

    pub(super) fn implied_settings(self) -> ImpliedSettings {
        ImpliedSettings {
            // The faults of a saved run fit the timeouts that its nodes have drawn.
            start_time_seeds: self.0 == 0,
            short_stream_timeout: self.0 <= 2,
            // The number of a site is a hash, so it cannot be converted.
            literal_sites: self.0 <= 4,
        }
    }
}

impl From<Revision> for u32 {
    fn from(revision: Revision) -> Self {
        revision.0
    }
}

impl TryFrom<u32> for Revision {
    type Error = String;

    fn try_from(number: u32) -> Result<Self, String> {
        let Self(current) = Self::CURRENT;
        if number <= current {
            return Ok(Self(number));
        }
        Err(format!(
            "cluster.revision is {number}, but this program reads revisions 0 to {current}: replay the file with the program that wrote it"
        ))
    }
}
