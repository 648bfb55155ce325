//! The nodes' hosts: their addresses, and the release and the memory limit that each has.
//!
//! Nodes are numbered from 1: first the initial members, then the joiners. An *old* node simulates an earlier release
//! by a cap on its peer protocol.

use std::{sync::MutexGuard, time::Duration};

use kv::{
    server::{Options, Settings, Start, set_protocol_cap},
    wire::OLDEST_PROTOCOL,
};
use madsim::time::sleep;

use super::{
    Cluster, Release,
    addresses::{MOVED_PEER_PORT, machine, peer_address},
    process::{Process, switch_to_empty_dir},
    refusals::advised_limit,
    rollout::Hosts,
};

impl Cluster {
    fn hosts(&self) -> MutexGuard<'_, Hosts> {
        self.hosts.lock().expect("the lock is not poisoned")
    }

    /// Returns a node's options. Unless they were changed, its zone and weight are those of the scenario's first rebalance.
    pub fn options(&self, node: u32) -> Options {
        if let Some(changed) = self.hosts().options.get(&node) {
            return changed.clone();
        }

        let mut options = Options::default();
        let fault_limit = self.setup.tuning.full_memory.map(|fault| fault.max_bytes);
        let drill_limit = self.setup.tuning.capacity.as_ref().map(|drill| drill.max_bytes);
        options.max_memory = fault_limit.or(drill_limit);

        if let Some(runbook) = &self.setup.tuning.runbook {
            options.max_memory =
                Some(runbook.max_memory.get(node as usize - 1).copied().unwrap_or(0));
            options.non_atomic_multi = runbook.non_atomic_multi;
            options.cluster_masters_only = runbook.cluster_masters_only;
        }

        if let Some(placement) = self.setup.tuning.first_placement(node) {
            options.zone = placement.zone;
            options.weight = Some(placement.weight);
        }
        options
    }

    /// Changes the options of a node's next start.
    pub fn change_options(&self, node: u32, change: impl FnOnce(&mut Options)) {
        let mut options = self.options(node);
        change(&mut options);
        self.hosts().options.insert(node, options);
    }

    /// Returns whether any node has other options than the scenario gives it.
    pub fn has_changed_options(&self) -> bool {
        !self.hosts().options.is_empty()
    }

    /// Returns the error with which a node's process has exited, if a member refused its join.
    pub fn refusal(&self, node: u32) -> Option<String> {
        self.with(|processes| processes.get(&node)?.refusal.clone())
    }

    /// Gives the refused joiners the memory that their errors ask for.
    pub fn follow_advice(&self) {
        for node in self.nodes() {
            let Some(refusal) = self.refusal(node) else { continue };
            self.change_options(node, |options| {
                options.max_memory = advised_limit(&refusal).or(options.max_memory)
            });
        }
    }

    /// Starts a crashed node with an empty disk. It joins through these nodes.
    pub fn replace_disk(&self, node: u32, seeds: &[u32]) {
        self.recorder.narrate("change", format!("n{node} gets an empty disk"));
        self.with(|processes| {
            let Some(lost) = processes.remove(&node) else { return };
            let mut settings = lost.settings;
            settings.start =
                Start::Join { members: seeds.iter().copied().map(peer_address).collect() };
            processes.insert(node, Process::new(settings));
        });

        switch_to_empty_dir(&self.processes, node);
        self.release(node);
    }

    /// Chooses the release of a new host. During an upgrade, joiners take turns with the previous and the current one.
    pub(super) fn provision(&self, node: u32) {
        let is_founder = node <= self.setup.nodes;
        let first_joiner = self.setup.nodes + 1;
        let is_old = is_founder || (node - first_joiner).is_multiple_of(2);
        if self.setup.tuning.upgrade.is_some() && is_old && !self.is_rolled_out() {
            self.install(node, Release::Previous);
        }
    }

    /// Gives a stopped node a release.
    pub fn install(&self, node: u32, release: Release) {
        let name = match release {
            Release::Previous => {
                set_protocol_cap(machine(node), Some(OLDEST_PROTOCOL));
                self.hosts().old.insert(node);
                "previous"
            }
            Release::Current => {
                set_protocol_cap(machine(node), None);
                self.hosts().old.remove(&node);
                "current"
            }
        };
        self.recorder.narrate("change", format!("n{node} gets the {name} release"));
    }

    /// Returns the nodes that have the previous release.
    pub fn old_nodes(&self) -> Vec<u32> {
        self.nodes().into_iter().filter(|node| self.hosts().old.contains(node)).collect()
    }

    /// Gives all later joiners the current release.
    pub fn end_rollout(&self) {
        self.hosts().is_rolled_out = true;
    }

    /// Returns whether [`Cluster::end_rollout`] was called.
    pub fn is_rolled_out(&self) -> bool {
        self.hosts().is_rolled_out
    }

    /// Returns whether a fault or a restart keeps a node from running.
    pub fn is_down(&self, node: u32) -> bool {
        self.outages(node, |outages| outages.down > 0)
    }

    /// Returns the settings of a node's next start.
    pub fn settings_of(&self, node: u32) -> Option<Settings> {
        self.with(|processes| Some(processes.get(&node)?.settings.clone()))
    }

    /// Gives a stopped node a new peer address, and the others' addresses as its seeds.
    pub fn move_address(&self, node: u32) {
        let address = format!("{}:{MOVED_PEER_PORT}", machine(node));
        self.recorder.narrate("fault", format!("n{node} moves to {address}"));

        self.with(|processes| {
            let members = processes.keys().copied().map(peer_address).collect();
            let Some(process) = processes.get_mut(&node) else { return };
            process.settings.start = Start::Join { members };
            process.settings.peer.clone_from(&address);
            process.settings.advertise_peer = address;
        });
    }

    /// Restarts a node within `time`, and calls `change` while it is stopped. A slow shutdown ends in a power failure.
    pub async fn restart(&self, node: u32, time: Duration, change: impl FnOnce()) {
        // The shutdown gets a quarter of the time, and the node is down for the rest.
        self.terminate(node);
        sleep(time / 4).await;
        self.crash(node);

        sleep(time - time / 4).await;
        change();
        self.release(node);
    }
}
