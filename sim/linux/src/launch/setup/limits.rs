//! The time that a set-up may take.

use std::time::Duration;

/// The simulated time within which all steps must end. They end before any run begins, so no clock goes back.
pub(super) const TIME_LIMIT: Duration = Duration::from_secs(300);

/// The real time after which a step that keeps busy counts as endless.
pub(super) const REAL_TIME_LIMIT: Duration = Duration::from_secs(600);
