//! One server process: its start, and the check of its exit.

use std::{
    collections::BTreeMap,
    path::Path,
    sync::{
        Arc, Mutex,
        atomic::{AtomicBool, AtomicU32, Ordering},
    },
    time::Duration,
};

use kv::{
    core::types::NodeId,
    server::{Ended, FatalError, Options, Settings, serve_with},
};
use madsim::{runtime::NodeHandle, time::sleep};
use pipes::{end_process, watch};
use sim_engine::{Violation, low_level::world::INVARIANT};

use super::refusals;
use crate::{
    checklist::Lifecycle,
    scenario,
    servers::{bit_rot::has_records, coverage::Sometimes, recorder::Recorder},
};

/// The supervised processes, by node number.
pub(super) type Processes = Arc<Mutex<BTreeMap<u32, Process>>>;

/// The supervisor's state for one node. It lasts across restarts.
pub(super) struct Process {
    pub settings: Settings,
    /// The member id, or zero before the process first serves.
    pub member: Arc<AtomicU32>,
    /// Whether the member has a pending leave, in which case it may refuse to restart.
    pub is_to_leave: Arc<AtomicBool>,
    /// The signal for a graceful shutdown.
    pub stop: Arc<watch::Sender<bool>>,
    /// The latest simulated process. A kill takes the handle, but an exit leaves it in place.
    pub handle: Option<NodeHandle>,
    /// The number of starts so far.
    pub starts: u32,
    /// Whether the process reported its exit. One that cannot write its journal exits without a report.
    pub has_reported_exit: Arc<AtomicBool>,
    /// The error with which it has exited, if it lacked the memory to join.
    pub refusal: Option<String>,
}

impl Process {
    pub(super) fn new(settings: Settings) -> Self {
        Self {
            settings,
            member: Arc::default(),
            is_to_leave: Arc::default(),
            stop: Arc::new(watch::Sender::new(false)),
            handle: None,
            starts: 0,
            has_reported_exit: Arc::default(),
            refusal: None,
        }
    }

    /// Returns whether it has ever served as a member.
    pub(super) fn has_served(&self) -> bool {
        self.member.load(Ordering::Relaxed) > 0
    }

    /// Prepares for a start, which may use different settings than the last.
    pub(super) fn prepare_start(&mut self, setup: &scenario::Cluster, node: u32) {
        self.stop.send_replace(false);
        self.has_reported_exit.store(false, Ordering::Relaxed);
        self.refusal = None;
        self.starts += 1;
        self.settings.node = setup.config(node, self.starts);
    }
}

/// Builds the violation for a process that exited on its own.
pub(super) fn unexpected_exit(node: u32) -> Violation {
    Violation::new(INVARIANT, format!("unexpected exit: n{node} stopped on its own"))
}

/// Makes a node's next process start with an empty data directory.
pub(super) fn switch_to_empty_dir(processes: &Processes, node: u32) {
    let mut processes = processes.lock().expect("the lock is not poisoned");
    let data = processes.get_mut(&node).and_then(|one| one.settings.data.as_mut());
    if let Some(data) = data {
        data.as_mut_os_string().push(".empty");
    }
}

/// Describes a process's exit deterministically: without a backtrace or the path of the run's directory.
fn describe_exit(ended: &anyhow::Result<Ended>, data: Option<&Path>) -> String {
    let description = match ended {
        Ok(ended) => format!("{ended:?}"),
        Err(error) => format!("{error:#}"),
    };

    match data.and_then(Path::parent) {
        Some(dir) => description.replace(&dir.display().to_string(), "DATA"),
        None => description,
    }
}

/// One run of a process, from start to exit. It shares the atomics and the stop signal with its [`Process`].
pub(super) struct ProcessRun {
    pub node: u32,
    /// Whether the scenario lets every member keep its id.
    pub ring_stays: bool,
    pub settings: Settings,
    pub options: Options,
    pub member: Arc<AtomicU32>,
    pub is_to_leave: Arc<AtomicBool>,
    pub has_reported_exit: Arc<AtomicBool>,
    pub stop: watch::Receiver<bool>,
    pub recorder: Arc<Recorder>,
    pub processes: Processes,
}

impl ProcessRun {
    /// Runs the server until it exits, and checks the reason.
    pub(super) async fn run(self) {
        let mut stop = self.stop.clone();
        let ready = |_, id: NodeId| self.on_ready(id);
        let stopped = async move { drop(stop.wait_for(|stop| *stop).await) };

        // The runtime drops the previous process's tasks, and so closes its files, a moment after it exits.
        sleep(Duration::from_millis(1)).await;
        let mut options = self.options.clone();
        options.trusted_network = true;
        let ended = serve_with(self.settings.clone(), options, stopped, ready).await;

        self.check_exit(ended);
        end_process();
    }

    /// Records the id under which the process serves. It may differ from the last only if the ring changes.
    fn on_ready(&self, id: NodeId) {
        let node = self.node;
        self.recorder.log(format!("n{node} serves as {id}"));
        let before = self.member.swap(id.0, Ordering::Relaxed);
        let is_first_id = before == 0;
        if is_first_id || before == id.0 {
            return;
        }

        self.recorder.lifecycle(Lifecycle::NewIdentity);
        if self.ring_stays {
            let message = format!("identity changed: n{node} restarted with its data but as {id}");
            self.recorder.violated(Violation::new(INVARIANT, message));
        }
    }

    /// Checks that the process had a valid reason to exit.
    fn check_exit(&self, ended: anyhow::Result<Ended>) {
        let node = self.node;
        let recorder = &self.recorder;
        let data = self.settings.data.as_deref();
        let description = describe_exit(&ended, data);

        recorder.log(format!("n{node} exited: {description}"));
        recorder.narrate("node", format!("n{node} exits: {description}"));
        self.has_reported_exit.store(true, Ordering::Relaxed);
        if let Ok(ended) = &ended {
            recorder.lifecycle(match ended {
                Ended::Drained => Lifecycle::Drained,
                Ended::Left => Lifecycle::Left,
                Ended::Cancelled => Lifecycle::JoinCancelled,
            });
        }

        let is_to_leave = self.is_to_leave.load(Ordering::Relaxed);
        let fatal = ended.as_ref().err().and_then(|error| error.downcast_ref().copied());
        let has_left = is_to_leave && matches!(fatal, Some(FatalError::LeftCluster(_)));

        match ended {
            // The supervisor requested this shutdown.
            Ok(Ended::Drained) if *self.stop.borrow() => {}
            // The join was aborted. The process may be replacing a member that lost its disk, so it is restarted.
            Ok(Ended::Cancelled) if !self.ring_stays => {}
            Ok(Ended::Left) if is_to_leave => self.retire(),
            Ok(Ended::Drained | Ended::Cancelled | Ended::Left) => {
                recorder.violated(unexpected_exit(node))
            }

            // The process reported a disk fault, and restarts once there is space.
            Err(_) if pipes::disk().had_faults => recorder.sometimes(Sometimes::EndedWithItsDisk),
            // The joiner was silent for too long, and its error advises a restart.
            Err(_) if fatal == Some(FatalError::JoinCancelled) => {}
            // The operator reads the refusal, and changes the options.
            Err(_) if refusals::is_for_options(&description, &self.options) => {
                let mut processes = self.processes.lock().expect("the lock is not poisoned");
                processes.entry(node).and_modify(|process| process.refusal = Some(description));
            }
            Err(_) if needs_empty_dir(fatal, data) => {
                switch_to_empty_dir(&self.processes, node);
            }
            Err(_) if has_left => self.retire(),
            Err(_) => {
                let message = format!("unexpected exit: n{node} failed: {description}");
                recorder.violated(Violation::new(INVARIANT, message));
            }
        }
    }

    /// Stops supervising a member that has left, so that it does not return.
    fn retire(&self) {
        self.recorder.sometimes(Sometimes::Ended);
        self.processes.lock().expect("the lock is not poisoned").remove(&self.node);
    }
}

/// Returns whether a process exited because its peers know another process under its member id, and an operator must
/// discard its data. That happens if it restarted without its disk and has written records since. Without records it
/// must continue on its own.
fn needs_empty_dir(fatal: Option<FatalError>, data: Option<&Path>) -> bool {
    matches!(fatal, Some(FatalError::IdTaken(_)))
        && data.is_some_and(|data| has_records(data).unwrap_or(true))
}
