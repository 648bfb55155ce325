//! What goes wrong with whole servers, and how it ends.

use std::{
    collections::BTreeMap,
    sync::{Arc, Mutex},
    time::Duration,
};

use harness::{
    fault::{Fault, FaultKind},
    tally::Topic,
};
use madsim::{
    rand::random,
    task::{JoinHandle, spawn},
};
use pipes::{Network, OUTSIDE};

use super::{
    cluster::{Cluster, machine},
    notes::Notes,
};
use crate::{scenario::Scenario, store::Happened};

/// Lets things go wrong.
pub struct Faults<'a> {
    pub scenario: &'a Scenario,
    pub cluster: Arc<Cluster>,
    pub network: Arc<Network>,
    pub notes: Arc<Notes>,
    /// How many faults cut the way from one node to another.
    pub cuts: Mutex<BTreeMap<(u32, u32), u32>>,
    /// Those that end, are damaged, and start again.
    pub damaged: Mutex<Vec<JoinHandle<()>>>,
}

impl Faults<'_> {
    /// A fault begins, or ends.
    pub fn turn(&self, fault: &Fault, begins: bool) {
        match &fault.kind {
            FaultKind::Crash(nodes) => nodes.iter().for_each(|node| self.crash(*node, begins)),
            FaultKind::CrashAll => {
                self.cluster.nodes().into_iter().for_each(|node| self.crash(node, begins));
            }
            FaultKind::Pause(node) | FaultKind::Stall(node) => {
                self.cluster.stand_still(*node, begins);
            }
            FaultKind::Partition(side) | FaultKind::Flapping(side, _) => {
                self.part(side, begins);
            }
            FaultKind::OneWay(from, to) => self.cut(from, to, begins),
            FaultKind::Slow(node, by_us) => self.slow(*node, *by_us, begins),
            FaultKind::Storm { .. } => self.storm(begins),
            FaultKind::FullDisk(node) => {
                self.network.change_disk(machine(*node), |disk| {
                    disk.is_full = begins;
                    disk.had_faults |= begins;
                });
                if !begins {
                    self.cluster.start(*node);
                }
            }
            FaultKind::SlowDisk(node, by_us) => {
                // Until it seems to hang, at times.
                let by_us = if begins { 3 * by_us } else { 0 };
                self.cluster.set_sync_time(*node, by_us);
            }
            FaultKind::ClockJump(node, by_us) => {
                self.network.move_clock(machine(*node), if begins { *by_us } else { -by_us });
            }
            FaultKind::Rot(node) if begins => {
                let lasts = Duration::from_millis(fault.for_ms);
                let task = spawn(self.cluster.clone().damage(*node, lasts));
                self.damaged.lock().expect("nobody panics while it is held").push(task);
            }
            FaultKind::Rot(_) | FaultKind::CrashPoint { .. } | FaultKind::LongTail => {}
        }
        if begins {
            self.notes.count(Topic::Fault, fault.kind.name());
            self.notes.say(fault.kind.beginning());
            self.notes.tell(Happened::FaultBegan(fault.kind.clone()));
        } else {
            self.notes.tell(Happened::FaultEnded(fault.kind.clone()));
        }
    }

    /// Waits until nobody is being damaged.
    pub async fn over(&self) {
        let tasks =
            std::mem::take(&mut *self.damaged.lock().expect("nobody panics while it is held"));
        for task in tasks {
            task.await.expect("damaging does not panic");
        }
    }

    /// All links are healed: no fault cuts any of them now.
    pub fn healed(&self) {
        self.cuts.lock().expect("nobody panics while it is held").clear();
    }

    /// Cuts some nodes off from all others, or no longer.
    pub fn part(&self, side: &[u32], begins: bool) {
        let others = self.cluster.nodes().into_iter().filter(|node| !side.contains(node));
        let others: Vec<u32> = others.collect();
        self.cut(side, &others, begins);
        self.cut(&others, side, begins);
    }

    fn crash(&self, node: u32, begins: bool) {
        match begins {
            true if random::<u8>() < 64 => self.cluster.stop(node),
            true => self.cluster.kill(node),
            false => self.cluster.start(node),
        }
    }

    fn cut(&self, from: &[u32], to: &[u32], begins: bool) {
        for (from, to) in from.iter().flat_map(|from| to.iter().map(move |to| (from, to))) {
            let mut cuts = self.cuts.lock().expect("nobody panics while it is held");
            let cuts = cuts.entry((*from, *to)).or_insert(0_u32);
            *cuts = if begins { *cuts + 1 } else { cuts.saturating_sub(1) };
            let is_cut = *cuts > 0;
            self.network.change(machine(*from), machine(*to), |link| link.is_cut = is_cut);
        }
    }

    fn slow(&self, node: u32, by_us: u64, begins: bool) {
        let usual = self.scenario.network.usual.latency_us;
        let latency_us = if begins { (usual.0 + by_us, usual.1 + by_us) } else { usual };
        for other in self.cluster.nodes() {
            for (from, to) in [(node, other), (other, node)] {
                let change = |link: &mut pipes::Link| link.latency_us = latency_us;
                self.network.change(machine(from), machine(to), change);
            }
        }
    }

    /// Streams carry all that is sent, or break.
    fn storm(&self, begins: bool) {
        let nodes = self.cluster.nodes();
        if begins {
            let cut = nodes.iter().filter(|_| random::<bool>());
            cut.for_each(|node| self.network.break_streams(OUTSIDE, machine(*node)));
        }
        for (one, other) in nodes.iter().flat_map(|one| nodes.iter().map(move |o| (one, o))) {
            if begins && one < other && random::<bool>() {
                self.network.break_streams(machine(*one), machine(*other));
            }
        }
    }
}

/// When a partition that flaps is healed for a moment, and when it is there again.
pub fn flaps(fault: &Fault) -> Vec<(u64, &[u32], bool)> {
    let FaultKind::Flapping(side, period_ms) = &fault.kind else { return Vec::new() };
    let turns = (1..).map(|turn| turn * (*period_ms).max(1));
    let turns: Vec<u64> = turns.take_while(|after| *after < fault.for_ms).collect();
    // In pairs: it is there when the fault ends.
    let pairs = turns.chunks_exact(2);
    let of = |after: u64, is_cut| (fault.at_ms + after, &side[..], is_cut);
    pairs.flat_map(|pair| [of(pair[0], false), of(pair[1], true)]).collect()
}
