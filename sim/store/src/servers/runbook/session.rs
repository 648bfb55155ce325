//! The state of a runbook in progress: all that the simulation has done to the cluster, and the rings that it has seen.
//!
//! A runbook is a sequence of an operator's commands and of failures. A node is a numbered machine, and a member is an
//! identity in the ring. A layout is a ring with facts about its slots.

use std::{collections::BTreeMap, sync::Arc, time::Duration};

use kv::core::types::NodeId;
use madsim::time::Instant;
use serde_json::Value;
use sim_engine::low_level::tally::Topic;

use super::{
    layout::{Layout, Members},
    load::Load,
};
use crate::{
    scenario::runbook::{Command, Runbook},
    servers::{Run, drills::ballast::Ballast},
};

/// The way in which a node has failed.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Outage {
    /// Its process has crashed or shut down.
    Stopped,
    /// Its links to all other nodes are cut.
    Isolated,
}

/// The simulation's view of one node.
#[derive(Clone, Debug, Default)]
pub(super) struct Host {
    pub outage: Option<Outage>,
    /// The start of its first failure since all members last saw each other alive.
    pub failed_at: Option<Instant>,
    /// The other nodes that were members at that time.
    pub peers_at_failure: Vec<u32>,
    /// Whether a member has refused its join since all members last saw each other alive.
    pub was_refused: bool,
    /// Whether every healthy member has reported that it is down.
    pub is_known_down: bool,
    pub clock_offset_ms: i64,
    /// Whether its process has yet to report that it is ready.
    pub is_starting: bool,
    /// Whether that process started after the cluster was filled.
    pub must_catch_up: bool,
    /// Whether it has been isolated since all members last saw each other alive.
    pub was_isolated: bool,
    /// Whether it is isolated, and has reported all its peers as silent.
    pub has_noticed_isolation: bool,
    /// Whether such an isolation has ended after the cluster was filled, and the node has yet to report that it is settled.
    pub must_compare_again: bool,
    /// Its last report during this step, if that was not ready.
    pub last_unready: Option<Unready>,
}

/// The report of a node that was not ready.
#[derive(Clone, Debug)]
pub(super) struct Unready {
    /// Whether it served. It had then never been ready, because lag does not count after the first time.
    pub serves: bool,
    /// The connected, healthy peers that it had to compare, and took for down.
    pub misjudged: Members,
}

/// A command that a node has accepted, or may have.
#[derive(Clone, Debug)]
pub(super) struct Order {
    pub command: Command,
    /// The node that received it.
    pub via: u32,
    /// The members that it names.
    pub members: Members,
    /// An upper bound on the node's epoch at that time.
    pub epoch: u64,
    /// The reply to a rebalance.
    pub plan: Value,
    /// Whether it was certainly accepted at that epoch, and no ring shows it yet.
    pub is_outstanding: bool,
}

/// A runbook in progress.
pub(super) struct Session<'a, 'b> {
    pub run: &'a Run<'b>,
    pub runbook: &'a Runbook,
    /// The rings by epoch.
    pub layouts: BTreeMap<u64, Arc<Layout>>,
    /// The field `layout` of `RING`, by epoch.
    pub layout_hashes: BTreeMap<u64, Value>,
    /// The nodes by number.
    pub hosts: BTreeMap<u32, Host>,
    /// The members whose disks are lost.
    pub lost: Members,
    /// The members whose disks hang.
    pub stalled: Members,
    /// The orders since the cluster was last found healthy.
    pub orders: Vec<Order>,
    /// The data that fills the cluster's memory, once it is written.
    pub ballast: Option<Ballast>,
    /// The client that writes throughout.
    pub load: Arc<Load>,
    /// Whether nothing has happened since an inspection found the cluster healthy.
    pub is_quiet: bool,
    /// The number of times that every kind of command has been run.
    pub rounds: u32,
}

impl Session<'_, '_> {
    /// Returns the newest ring that has been seen.
    pub fn newest(&self) -> Arc<Layout> {
        self.layouts.values().next_back().expect("there is a first ring").clone()
    }

    pub fn host(&mut self, node: u32) -> &mut Host {
        self.hosts.entry(node).or_default()
    }

    /// Records that a node's process starts, so that its readiness is checked.
    pub fn note_start(&mut self, node: u32) {
        self.is_quiet = false;
        self.host(node).is_starting = true;
        self.host(node).must_catch_up = self.ballast.is_some();
        self.host(node).must_compare_again = false;
    }

    /// Returns whether a node may not have been ready yet. One that a command or a failure has evicted rejoins by itself.
    pub fn may_be_starting(&self, node: u32) -> bool {
        let host = &self.hosts[&node];
        let evicts_node = |order: &Order| matches!(order.command, Command::Evict(named) | Command::ForceEvict(named) if named == node);
        host.is_starting || host.failed_at.is_some() || self.orders.iter().any(evicts_node)
    }

    /// Returns the nodes that have neither failed nor left.
    pub fn healthy_nodes(&self) -> Vec<u32> {
        let mut nodes = self.run.cluster.nodes();
        nodes.retain(|node| self.hosts[node].outage.is_none());
        nodes
    }

    /// Returns the members of a ring that cannot respond.
    pub fn down(&self, layout: &Layout) -> Members {
        let healthy = self.healthy_nodes();
        let is_down =
            |id: &NodeId| self.lost.contains(id) || !healthy.contains(&layout.node_of(*id));
        layout.members().into_iter().filter(is_down).collect()
    }

    /// Returns the number of nodes that have failed since the cluster was last healthy.
    pub fn recent_failures(&self) -> usize {
        self.hosts.values().filter(|host| host.failed_at.is_some()).count()
    }

    /// Returns a node's memory limit, if it has one.
    pub fn limit_of(&self, node: u32) -> Option<u64> {
        self.run.cluster.options(node).max_memory.filter(|limit| *limit > 0)
    }

    /// Returns the percentage of a member's memory limit that its ballast takes, or zero if it has no limit.
    pub fn fill_percent(&self, layout: &Layout, id: NodeId) -> u64 {
        let bytes = self.ballast.as_ref().map_or(0, |ballast| ballast.bytes_on(&layout.ring, id));
        self.limit_of(layout.node_of(id)).map_or(0, |limit| 100 * bytes / limit)
    }

    pub fn clock_gap(&self, one: u32, other: u32) -> Duration {
        Duration::from_millis(
            self.hosts[&one].clock_offset_ms.abs_diff(self.hosts[&other].clock_offset_ms),
        )
    }

    /// Returns whether all clocks are so close that none may be distrusted.
    pub fn clocks_agree(&self) -> bool {
        let drift = self.run.scenario.cluster.config.max_clock_drift.duration();
        let nodes = self.run.cluster.nodes();
        nodes.iter().all(|one| nodes.iter().all(|other| self.clock_gap(*one, *other) <= drift / 4))
    }

    /// Returns the delay that their zones add to a message between two nodes.
    pub fn distance(&self, one: u32, other: u32) -> Duration {
        let zones = [one, other].map(|node| self.run.cluster.options(node).zone);
        if zones[0] == zones[1] {
            return Duration::ZERO;
        }

        // Each of the two zones adds its own delay.
        let mut delay_ms = 0;
        for zone in zones.iter().flatten() {
            // A zone's name is a letter and its number.
            let Ok(number) = zone.as_str()[1..].parse::<usize>() else { continue };
            delay_ms += self.runbook.zone_delays_ms.get(number).copied().unwrap_or(0);
        }
        Duration::from_millis(delay_ms)
    }

    /// Adds a line to the story and to the event log.
    pub fn narrate(&self, text: String) {
        self.run.recorder.log(&text);
        self.run.recorder.narrate("change", text);
    }

    /// Counts a coverage event.
    pub fn count(&self, event: impl Into<&'static str>) {
        self.run.recorder.count(Topic::Event, format!("runbook: {}", event.into()));
    }
}
