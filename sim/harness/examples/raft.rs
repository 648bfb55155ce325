//! A textbook Raft under seeds. `RAFT_BUG` names a bug to plant, and `SHRINK_SECONDS` limits the shrinking of a failure.

#[path = "../tests/raft_bugs/textbook/mod.rs"]
mod textbook;

use std::{env, process::ExitCode, time::Duration};

use harness::Sim;
use textbook::{BUGS, Raft};

/// Returns the simulation, which the `raft` fuzz target runs too.
pub(crate) fn sim() -> Sim<Raft> {
    let mut sim = Sim::new().nodes(3..=5);

    if let Ok(name) = env::var("RAFT_BUG") {
        let bug = BUGS.into_iter().find(|bug| *bug == name);
        sim = sim.flag(bug.unwrap_or_else(|| panic!("RAFT_BUG must be one of {BUGS:?}")));
    }

    if let Some(seconds) = env::var("SHRINK_SECONDS").ok().and_then(|text| text.parse().ok()) {
        sim = sim.shrink_for(Duration::from_secs(seconds));
    }
    sim
}

fn main() -> ExitCode {
    sim().directory("target/harness/raft").main()
}
