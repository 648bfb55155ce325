//! Outages of a node: crashes, pauses, shutdowns and disk corruption.
//!
//! Faults overlap, so each node counts the faults that keep it down or paused, and recovers when the last one ends.

use std::{sync::Arc, time::Duration};

use kv::server::lose_power;
use madsim::{
    rand::{Rng as _, thread_rng},
    runtime::Handle,
    time::{Instant, sleep, sleep_until},
};
use sim_engine::{Violation, low_level::run::LIVENESS};

use super::{Cluster, OngoingPause, Outages};
use crate::{
    checklist::Lifecycle,
    servers::{bit_rot::corrupt, coverage::Sometimes},
    system::Happened,
};

/// Interval between checks for the exit of a process.
const POLL_INTERVAL: Duration = Duration::from_millis(10);
/// The time within which a healthy process must exit after SIGTERM.
const SHUTDOWN_TIMEOUT: Duration = Duration::from_secs(60);

impl Cluster {
    /// Reads or changes a node's counts of active faults, under their lock.
    pub(super) fn outages<T>(&self, node: u32, change: impl FnOnce(&mut Outages) -> T) -> T {
        change(self.outages.lock().expect("the lock is not poisoned").entry(node).or_default())
    }

    /// Kills a node's process and cuts its power: unsynced writes survive in full, in part or not at all.
    pub fn kill(&self, node: u32) {
        let killed = self.with(|processes| {
            let process = processes.get_mut(&node)?;
            Some((process.handle.take()?, process.settings.data.clone()))
        });
        let Some((handle, data)) = killed else { return };

        self.recorder.log(format!("n{node} is killed"));
        if self.network.runs(&handle) {
            self.recorder.lifecycle(Lifecycle::PowerFailure);
            self.recorder.record(Happened::Stopped(node, self.recorder.close_journal(node)));
        }
        self.network.kill(&handle);
        self.outages(node, |outages| outages.pause = None);

        let Some(data) = data else { return };
        self.audit_journal(node);
        let loss_probability = [0.0, 0.5, 1.0][thread_rng().gen_range(0..3)];
        let lost = lose_power(&data, || thread_rng().gen_bool(loss_probability));
        lost.expect("the files of a node can be written");
    }

    /// Kills a node and keeps it down until [`Cluster::release`].
    pub fn crash(&self, node: u32) {
        self.outages(node, |outages| outages.down += 1);
        self.kill(node);
    }

    /// Ends one fault that keeps a node down, and starts the node if that was the last one.
    pub fn release(&self, node: u32) {
        self.outages(node, |outages| outages.down -= 1);
        self.start(node);
    }

    /// Sends SIGTERM to a node's process, if it is running.
    pub fn terminate(&self, node: u32) {
        let is_signalled = self.with(|processes| {
            let Some(process) = processes.get(&node) else { return false };
            let runs = process.handle.as_ref().is_some_and(|handle| self.network.runs(handle));
            if !runs {
                return false;
            }

            let was_signalled = process.stop.send_replace(true);
            !was_signalled
        });

        if is_signalled {
            self.recorder.sometimes(Sometimes::Terminated);
            self.recorder.narrate("fault", format!("n{node} receives SIGTERM"));
        }
    }

    /// Sends SIGTERM, cuts the power once the process has exited, and keeps the node down until [`Cluster::release`]. Faults
    /// may delay the exit by `allowance`.
    pub async fn stop_gracefully(&self, node: u32, allowance: Duration) {
        self.outages(node, |outages| outages.down += 1);
        self.terminate(node);
        self.await_exits(&[node], SHUTDOWN_TIMEOUT + allowance).await;
        self.kill(node);
    }

    /// Waits until none of these nodes runs. A timeout is a liveness violation.
    async fn await_exits(&self, nodes: &[u32], timeout: Duration) {
        let is_running = |node: &&u32| {
            let handle = self.with(|processes| processes.get(node)?.handle.clone());
            handle.is_some_and(|handle| self.network.runs(&handle))
        };

        let deadline = Instant::now() + timeout;
        while let Some(node) = nodes.iter().find(is_running) {
            if Instant::now() > deadline {
                let message = format!("n{node} does not exit after SIGTERM");
                return self.recorder.violated(Violation::new(LIVENESS, message));
            }
            sleep(POLL_INTERVAL).await;
        }
    }

    /// Cuts the power of all nodes, after a graceful shutdown or without one, and starts them again.
    pub async fn restart_all(&self, is_graceful: bool) {
        self.recorder.narrate("fault", "all nodes restart".into());
        if is_graceful {
            for node in self.nodes() {
                self.terminate(node);
            }
            self.await_exits(&self.nodes(), SHUTDOWN_TIMEOUT).await;
        }

        for node in self.nodes() {
            self.kill(node);
        }
        for node in self.nodes() {
            self.start(node);
        }
    }

    /// Begins or ends one fault that pauses a node.
    pub fn pause(&self, node: u32, begins: bool) {
        let pauses = self.outages(node, |outages| {
            outages.paused = if begins { outages.paused + 1 } else { outages.paused - 1 };
            outages.paused
        });
        let id = self.with(|processes| Some(processes.get(&node)?.handle.as_ref()?.id()));
        let Some(id) = id else { return };

        // Only the first of overlapping faults pauses the process, and only the last resumes it.
        match pauses {
            0 => {
                self.recorder.log(format!("n{node} resumes"));
                if let Some(pause) = self.outages(node, |outages| outages.pause.take()) {
                    self.recorder.paused(pause.member, pause.began_us);
                }
                Handle::current().resume(id);
            }
            1 if begins => {
                self.recorder.log(format!("n{node} is paused"));
                let pause = self.server(node).map(|server| OngoingPause {
                    member: server.member,
                    began_us: self.recorder.at_us(),
                });
                self.outages(node, |outages| outages.pause = pause);
                Handle::current().pause(id);
            }
            _ => {}
        }
    }

    /// Shuts a node down gracefully, corrupts its journal, and restarts it no earlier than `until`.
    pub async fn damage(self: Arc<Self>, node: u32, until: Instant) {
        self.outages(node, |outages| outages.down += 1);
        match self.damage_after_exit(node).await {
            Ok(()) => self.recorder.sometimes(Sometimes::Damaged),
            Err(reason) => {
                self.recorder.narrate("fault", format!("n{node}'s disk stays intact: {reason}"))
            }
        }

        sleep_until(until).await;
        self.release(node);
    }

    /// Sends SIGTERM, waits for the exit and corrupts the journal. An error says why the journal stays intact.
    async fn damage_after_exit(&self, node: u32) -> Result<(), &'static str> {
        // Corruption after a power failure can be indistinguishable from a torn write.
        const NO_SHUTDOWN: &str = "the node did not shut down gracefully";

        let handle = self.with(|processes| {
            let process = processes.get_mut(&node)?;
            process.stop.send_replace(true);
            process.handle.clone()
        });
        let handle = handle.ok_or(NO_SHUTDOWN)?;
        while self.network.runs(&handle) {
            sleep(POLL_INTERVAL).await;
        }

        let data = self.with(|processes| {
            let process = processes.get_mut(&node)?;
            // If the handle is gone or is another one, a different fault has killed the process meanwhile.
            process.handle.take_if(|current| current.id() == handle.id())?;
            process.settings.data.clone()
        });

        let data = data.ok_or(NO_SHUTDOWN)?;
        let is_damaged = corrupt(&data).expect("the files of a node can be read and written");
        if !is_damaged {
            return Err("it has no synced batch of records only");
        }

        // Only a journal that is really damaged is exempt from the audits.
        self.outages(node, |outages| outages.is_corrupted = true);
        Ok(())
    }
}
