//! The replacement for the executor in a build without `--cfg tokio_unstable`. It cannot be created, and says why.

use std::{panic::resume_unwind, time::Duration};

use sim_engine::{
    check::violation::Violation,
    platform::{
        kernel::{Platform, TimerLengths},
        topology::NodeId,
    },
};

const MISSING_FLAG: &str = "an async service needs `--cfg tokio_unstable`, without which tokio's scheduling is random. Add \
     these lines to .cargo/config.toml:\n\n[build]\nrustflags = [\"--cfg\", \"tokio_unstable\"]\n\n\
     A RUSTFLAGS variable overrides that file, so if you set one, add the flag to it.";

/// Checks that this build can run services.
pub(super) fn check_build() -> Result<(), String> {
    Err(MISSING_FLAG.into())
}

pub(super) fn abort(violation: Violation) -> ! {
    resume_unwind(Box::new(violation))
}

#[cfg_attr(not(feature = "model"), allow(dead_code, reason = "only a model counts polls"))]
pub(super) struct Turn {
    pub(super) polls: usize,
    pub(super) deadline: Option<Duration>,
}

pub(super) struct Executor;

impl Executor {
    pub(super) fn new(_: NodeId, _: u64, _: Platform, _: bool) -> Self {
        panic!("{MISSING_FLAG}")
    }

    pub(super) fn enter<T>(&self, _: impl FnOnce() -> T) -> T {
        unreachable!("no executor is created")
    }

    pub(super) fn stay_entered(&self) {
        unreachable!("no executor is created")
    }

    pub(super) fn set_clock(&self, _: Duration) {
        unreachable!("no executor is created")
    }

    pub(super) fn final_timers(&self) -> TimerLengths {
        unreachable!("no executor is created")
    }

    pub(super) fn release_thread(&mut self) {
        unreachable!("no executor is created")
    }

    pub(super) fn reorder_tasks(&mut self, _: bool) {
        unreachable!("no executor is created")
    }

    pub(super) fn run(&mut self, _: Duration, _: &mut dyn FnMut()) -> Result<Turn, Violation> {
        unreachable!("no executor is created")
    }
}
