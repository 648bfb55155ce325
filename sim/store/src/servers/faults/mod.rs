//! Fault injection for the full-server simulation.
//!
//! A story describes each fault with [`FaultKind::beginning`], so the effects here must match that text. Any other
//! effect on a node gets its own story line. Faults overlap, so the state of links and disks is computed from all
//! active faults.
//!
//! The *story* is the readable account of a run. `Storm` is a lossy network, `Rot` is disk corruption, and `Stall` is
//! a pause during which clients send requests to the paused node.

pub(super) mod draw;
mod full_memory;
mod graceful_stops;
mod moved_address;
mod upgrade;

use std::{
    sync::{Arc, Mutex, MutexGuard},
    time::Duration,
};

use madsim::{
    rand::{Rng as _, random, thread_rng},
    task::{JoinHandle, spawn},
    time::Instant,
};
use pipes::{Link, Network, OUTSIDE};
use sim_engine::low_level::{
    fault::{Fault, FaultKind},
    tally::Topic,
};

use super::{
    cluster::{Cluster, machine},
    recorder::Recorder,
    stalls::Stalls,
};
use crate::{
    scenario::{ChangeKind, Scenario},
    system::Happened,
};

/// The share of crashing nodes that receive SIGTERM first.
const SIGTERM_SHARE: f64 = 0.25;
/// The longest time from SIGTERM to the crash. Some shutdowns finish within it, and the crash interrupts the others.
const MAX_SIGTERM_LEAD_MS: u64 = 500;

/// The two moments at which a fault has one-time effects.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Edge {
    Begin,
    End,
}

/// A fault that has begun and not ended.
struct Active<'a> {
    fault: &'a Fault,
    /// The nodes that the fault keeps down or paused. Nodes added later are not affected.
    affected: Vec<u32>,
    /// False while a flapping partition is off.
    is_on: bool,
}

/// The fault injector of a run.
pub struct Faults<'a> {
    scenario: &'a Scenario,
    cluster: Arc<Cluster>,
    network: Arc<Network>,
    recorder: Arc<Recorder>,
    /// Shared with the clients.
    pub stalls: Arc<Stalls>,
    active: Mutex<Vec<Active<'a>>>,
    /// The tasks of [`Cluster::damage`].
    damaged: Mutex<Vec<JoinHandle<()>>>,
}

impl<'a> Faults<'a> {
    /// Creates an injector with no active faults.
    pub fn new(
        scenario: &'a Scenario,
        cluster: Arc<Cluster>,
        network: Arc<Network>,
        recorder: Arc<Recorder>,
    ) -> Self {
        let faults = Self {
            scenario,
            cluster,
            network,
            recorder,
            stalls: Arc::default(),
            active: Mutex::default(),
            damaged: Mutex::default(),
        };
        faults.update();
        faults
    }

    fn active(&self) -> MutexGuard<'_, Vec<Active<'a>>> {
        self.active.lock().expect("the lock is not poisoned")
    }

    /// Begins a fault of the scenario.
    pub fn begin(&self, fault: &'a Fault) {
        self.recorder.count(Topic::Fault, fault.kind.name());
        self.recorder.log(fault.kind.beginning());
        self.recorder.record(Happened::FaultBegan(fault.kind.clone()));

        let affected = self.targets(&fault.kind);
        self.apply(fault, &affected, Edge::Begin);
        self.active().push(Active { fault, affected, is_on: true });
        self.update();
    }

    /// Ends a fault of the scenario. Overlapping faults stay in force.
    pub fn end(&self, fault: &Fault) {
        self.recorder.record(Happened::FaultEnded(fault.kind.clone()));

        // Two faults of a scenario may be equal, so the entry is found by the fault's address.
        let ended = self.active().extract_if(.., |entry| std::ptr::eq(entry.fault, fault)).next();
        let ended = ended.expect("a fault begins before it ends");

        self.update();
        self.apply(fault, &ended.affected, Edge::End);
    }

    /// Switches a flapping partition off or on.
    pub fn flap(&self, fault: &Fault, is_on: bool) {
        for active in self.active().iter_mut().filter(|entry| std::ptr::eq(entry.fault, fault)) {
            active.is_on = is_on;
        }
        self.update();
    }

    /// Ends all faults, and waits for the nodes that are shutting down to have their disks damaged.
    pub async fn heal(&self) {
        let ended = std::mem::take(&mut *self.active());
        self.network.heal();
        self.update();

        // `Network::heal` has already reset the clocks, so a jump must not be undone again.
        for Active { fault, affected, .. } in &ended {
            if !matches!(fault.kind, FaultKind::ClockJump(..)) {
                self.apply(fault, affected, Edge::End);
            }
        }

        let tasks = std::mem::take(&mut *self.damaged.lock().expect("the lock is not poisoned"));
        for task in tasks {
            task.await.expect("damaging does not panic");
        }
    }

    /// Cuts some nodes of a healed cluster off from the others.
    pub fn isolate(&self, side: &[u32]) {
        let kind = FaultKind::Partition(side.to_vec());
        self.set_links(&[&kind]);
        self.recorder.record(Happened::FaultBegan(kind));
    }

    /// Ends the partition of [`Faults::isolate`].
    pub fn reconnect(&self, side: &[u32]) {
        let kind = FaultKind::Partition(side.to_vec());
        self.set_links(&[]);
        self.recorder.record(Happened::FaultEnded(kind));
    }

    /// Returns the existing nodes among those that a fault names.
    fn targets(&self, kind: &FaultKind) -> Vec<u32> {
        let mut nodes = self.cluster.nodes();
        nodes.retain(|node| *kind == FaultKind::CrashAll || kind.nodes().contains(node));
        nodes
    }

    /// Applies the one-time effects of a fault's start or end.
    fn apply(&self, fault: &Fault, affected: &[u32], edge: Edge) {
        let begins = edge == Edge::Begin;
        let affected = affected.iter().copied();
        match &fault.kind {
            FaultKind::Crash(_) | FaultKind::CrashAll => {
                for node in affected {
                    if begins { self.cluster.crash(node) } else { self.cluster.release(node) }
                }
            }
            FaultKind::Pause(_) => {
                for node in affected {
                    self.cluster.pause(node, begins);
                }
            }
            FaultKind::Stall(_) => {
                for node in affected {
                    self.cluster.pause(node, begins);
                    if begins { self.stalls.begin(node) } else { self.stalls.end(node) }
                }
            }
            FaultKind::Storm { .. } if begins => self.reset_connections(),
            // The process may have exited for lack of space.
            FaultKind::FullDisk(node) if !begins => self.cluster.start(*node),
            FaultKind::ClockJump(node, by_us) => {
                self.network.move_clock(machine(*node), if begins { *by_us } else { -by_us });
            }
            FaultKind::Rot(_) if begins => {
                for node in affected {
                    let lasts_ms = fault.for_ms.min(self.scenario.heal_at_ms - fault.at_ms);
                    let until = Instant::now() + Duration::from_millis(lasts_ms);
                    let task = spawn(self.cluster.clone().damage(node, until));
                    self.damaged.lock().expect("the lock is not poisoned").push(task);
                }
            }

            // `update` applies these.
            FaultKind::Partition(_)
            | FaultKind::Flapping(..)
            | FaultKind::OneWay(..)
            | FaultKind::Slow(..)
            | FaultKind::Storm { .. }
            | FaultKind::FullDisk(_)
            | FaultKind::SlowDisk(..) => {}
            // `Cluster::damage` restarts the node, and `fit` removes the other two.
            FaultKind::Rot(_) | FaultKind::CrashPoint { .. } | FaultKind::LongTail => {}
            kind => unreachable!("a scenario cannot list the fault {kind:?}"),
        }
    }

    /// Returns all nodes of the run, including those that have yet to join.
    fn machines(&self) -> impl Iterator<Item = u32> + use<> {
        let joins = self.scenario.changes.iter().filter(|change| change.kind == ChangeKind::Join);
        1..=self.scenario.cluster.nodes + joins.count() as u32
    }

    /// Sets links and disks to the state that the active faults give them.
    fn update(&self) {
        let kinds: Vec<&FaultKind> = self
            .active()
            .iter()
            .filter(|entry| entry.is_on)
            .map(|entry| &entry.fault.kind)
            .collect();
        self.set_links(&kinds);
        self.set_disks(&kinds);
    }

    /// Sets each disk's fsync time and whether it is full, given the faults in force. Delays add up.
    fn set_disks(&self, kinds: &[&FaultKind]) {
        let (_, max_fsync_us) = self.scenario.cluster.sync_us;
        for node in self.machines() {
            let delay_us = kinds.iter().map(|kind| match kind {
                FaultKind::SlowDisk(slow_node, by_us) if *slow_node == node => *by_us,
                _ => 0,
            });
            let sync_us = max_fsync_us + delay_us.sum::<u64>();

            self.network.change_disk(machine(node), |disk| {
                disk.sync_time = Duration::from_micros(sync_us);
                disk.is_full = kinds.contains(&&FaultKind::FullDisk(node));
                disk.had_faults |= disk.is_full;
            });
        }
    }

    /// Sets each direction of each link to the healthy state plus the effects of the faults in force.
    fn set_links(&self, kinds: &[&FaultKind]) {
        let base = Link { latency_us: self.scenario.network.usual.latency_us, ..Link::default() };
        for from in self.machines() {
            for to in self.machines().filter(|to| *to != from) {
                let wanted = kinds.iter().fold(base, |link, kind| degrade(link, kind, from, to));
                if self.network.link(machine(from), machine(to)) != wanted {
                    self.network.change(machine(from), machine(to), |link| *link = wanted);
                }
            }
        }
    }

    /// Resets half of the connections when the network becomes lossy. Packet loss alone rarely breaks one.
    fn reset_connections(&self) {
        let nodes = self.cluster.nodes();
        let mut reset = Vec::new();

        for (index, one) in nodes.iter().enumerate() {
            if random() {
                self.network.break_streams(OUTSIDE, machine(*one));
                reset.push(format!("clients-n{one}"));
            }
            for other in &nodes[index + 1..] {
                if random() {
                    self.network.break_streams(machine(*one), machine(*other));
                    reset.push(format!("n{one}-n{other}"));
                }
            }
        }

        let reset = if reset.is_empty() { "none".into() } else { reset.join(", ") };
        let text = format!(
            "TCP retransmits lost segments, waits for reordered ones and discards duplicates; \
             connections reset: {reset}"
        );
        self.recorder.narrate("fault", text);
    }

    /// Draws the graceful shutdowns that precede a crash. Each is `(at_ms, node)`, timed from the start of the load.
    pub fn sigterms(&self, fault: &Fault) -> Vec<(u64, u32)> {
        let nodes = match &fault.kind {
            FaultKind::Crash(nodes) => nodes.clone(),
            FaultKind::CrashAll => self.machines().collect(),
            _ => Vec::new(),
        };

        let mut sigterms = Vec::new();
        for node in nodes {
            if thread_rng().gen_bool(SIGTERM_SHARE) {
                let lead_ms = thread_rng().gen_range(1..=MAX_SIGTERM_LEAD_MS);
                sigterms.push((fault.at_ms.saturating_sub(lead_ms), node));
            }
        }
        sigterms
    }
}

/// Adds the effect of one fault to the link from one node to another.
fn degrade(mut link: Link, kind: &FaultKind, from: u32, to: u32) -> Link {
    match kind {
        FaultKind::Partition(side) | FaultKind::Flapping(side, _) => {
            link.is_cut |= side.contains(&from) != side.contains(&to);
        }
        FaultKind::OneWay(senders, receivers) => {
            link.is_cut |= senders.contains(&from) && receivers.contains(&to);
        }
        FaultKind::Slow(node, by_us) if [from, to].contains(node) => {
            let (min_us, max_us) = link.latency_us;
            link.latency_us = (min_us + by_us, max_us + by_us);
        }
        // A receiver discards duplicate segments, so a stream does not show them.
        FaultKind::Storm { loss, duplicate: _, reorder } => {
            link.loss += loss;
            link.reorder += reorder;
        }
        _ => {}
    }
    link
}

/// Returns the switches of a flapping partition: the time in milliseconds of the load, and whether it is on afterwards.
pub fn flaps(fault: &Fault) -> Vec<(u64, bool)> {
    let FaultKind::Flapping(_, period_ms) = &fault.kind else { return Vec::new() };
    let period_ms = (*period_ms).max(1);

    let mut switches = Vec::new();
    let mut is_on = true;
    let mut after_ms = period_ms;
    while after_ms < fault.for_ms {
        is_on = !is_on;
        switches.push((fault.at_ms + after_ms, is_on));
        after_ms += period_ms;
    }
    switches
}
