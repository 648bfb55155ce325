//! The files of a node: against a real directory, under crashes, and at their limits.

mod crashes;
#[cfg(target_os = "linux")]
mod differential;
mod limits;
mod wal;

use std::sync::Arc;

use harness::{Input, Io, NoMessage, Node, Sim};

type Script = Arc<dyn Fn() + Send + Sync>;

/// A node that runs a function at each start.
struct Scripted;

impl Node for Scripted {
    type Message = NoMessage;
    type Record = ();
    type Spec = ();

    fn start(io: &mut Io<Self>, _: Vec<()>) -> Self {
        io.config::<Script>()();
        Self
    }

    fn step(&mut self, _: Input<Self>, _: &mut Io<Self>) {}
}

/// Returns a simulation of `script`, with the directory for its failures.
fn scripted(script: impl Fn() + Send + Sync + 'static) -> (Sim<Scripted>, tempfile::TempDir) {
    let directory = tempfile::tempdir().unwrap();
    let script: Script = Arc::new(script);
    (Sim::new().config(script).directory(directory.path()), directory)
}

/// Runs `script` in a node that never crashes.
fn run_without_faults(script: impl Fn() + Send + Sync + 'static) {
    let (sim, _directory) = scripted(script);
    sim.without_crashes()
        .seeds(1)
        .aimed_runs(0)
        .step_timeout(std::time::Duration::from_secs(600))
        .check();
}
