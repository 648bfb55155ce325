//! The interface on which the crate `programs` builds its search.
//!
//! A role that runs a program brings a [`Search`] to its cluster. The harness still directs each command, but leaves some steps
//! to the [`Policy`] of that search. The policy reads the [`Simulation`], generates [`plans`], starts their [`runs`], and adds to
//! their [`reports`].

pub use crate::sim::{
    policy::interface::{Policy, Regression, Retried, Screen},
    simulation::{Search, Simulation},
};

/// A test's settings and roles, and the plans that are generated from them.
pub mod plans {
    pub use crate::{
        generate::{
            faults::add_conditions,
            settings::{SYNC_US, Settings, aimed_seed},
            steering::Outage,
        },
        node::{
            checks::{Checks, micros},
            layout::Layout,
            membership::AdminStep,
            role::{Purpose, RoleOptions},
            scenario::{Call, Cluster, MAX_FINAL_BURST, Plan},
        },
    };
}

/// The runner of plans, and the names under which it counts runs and their measurements.
pub mod runs {
    pub use crate::{
        node::adapter::Adapter,
        runner::{
            Runner,
            director::{
                START_UP_US,
                probe::{LATENCY_US, RECOVERY_US},
            },
            long_probe::LongProbe,
        },
        sim::{
            policy::interface::combine,
            summary::{
                AGED_RUN, AIMED_RUN, FURTHER_SINGLE_FAULT_RUN, SINGLE_FAULT_RUN, single_fault_runs,
            },
        },
    };
}

/// The progress of a search, its saved failures, and the lines of its summary.
pub mod reports {
    pub use crate::{
        sim::{
            coverage::check_successes,
            gaps::{Gap, GapKind, first_names},
            progress::Progress,
        },
        verdict::{
            drift,
            escapes::NOT_CHECKED,
            failure::{invalid, write},
            outcomes,
        },
    };
}
