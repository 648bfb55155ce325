//! The effects of a runbook's steps. A step is an operator's command, a failure, a recovery or a check. One that the
//! cluster's state does not allow is skipped.
//!
//! A node is a numbered machine, and a member is an identity in the ring. An inspection waits until the cluster has done all
//! that its failures allow. The cluster is quiet if nothing has happened since one found it healthy.

use std::time::Duration;

use kv::core::{quorum::Level, ring::Weight};
use madsim::time::{Instant, sleep};
use sim_engine::Violation;

use super::{
    load::pipeline,
    session::{Host, Outage, Session},
};
use crate::{
    scenario::{
        Storage,
        runbook::{RunbookEvent, Step},
    },
    servers::{POLL_INTERVAL, cluster::machine, drills::ballast::Ballast},
};

/// The zone of the joiners that start a new zone.
const NEW_ZONE: &str = "z9";
/// The time of a hung fsync. A node reports it after two request timeouts.
const STALL: Duration = Duration::from_secs(6);
/// How often an operator who insists sends a command.
const ATTEMPTS: u32 = 12;
const NO_NODE: &str = "the node does not exist";

impl Session<'_, '_> {
    pub(super) async fn apply(&mut self, step: &Step) -> Result<(), Violation> {
        self.check_new_rings()?;
        self.count(step);
        self.narrate(format!("the next step is {step:?}"));

        // A step may change anything, so no report before it shows a node's state between two polls.
        for host in self.hosts.values_mut() {
            host.last_unready = None;
        }

        match *step {
            Step::Wait(ms) => self.wait(Duration::from_millis(ms)).await?,
            Step::Fill => self.fill().await?,
            Step::Inspect => {
                self.inspect().await?;
                self.check_service().await?;
            }
            Step::Heal => self.heal().await?,
            Step::Crash(node) | Step::Stop(node) | Step::Isolate(node) => {
                self.fail(node, step).await?
            }
            Step::StallDisks(ref nodes) => self.stall_disks(nodes).await?,
            Step::Recover(node) => self.recover(node),
            Step::Replace(node) => self.replace(node),
            Step::Join { beside, weight, starts_zone } => self.join(beside, weight, starts_zone),
            Step::SetClocks { ref nodes, offset_ms } => self.set_clocks(nodes, offset_ms),
            Step::Send { via, .. } if !self.hosts.contains_key(&via) => self.skip(NO_NODE),
            Step::Send { via, command, insists } => {
                for attempt in 1..=ATTEMPTS {
                    let is_accepted = self.send(via, command).await?;
                    if is_accepted || !insists || attempt == ATTEMPTS {
                        break;
                    }
                    self.wait(POLL_INTERVAL).await?;
                }
            }
        }
        Ok(())
    }

    fn skip(&self, reason: &str) {
        self.narrate(format!("the step is skipped: {reason}"));
    }

    /// Writes the ballast, which is the data that fills the cluster's memory.
    async fn fill(&mut self) -> Result<(), Violation> {
        let layout = self.newest();
        let down = self.down(&layout);
        let has_quorums = layout.ranges.iter().all(|range| range.serves(Level::Quorum, &down));
        let is_possible = has_quorums
            && layout.has_majority(&down)
            && self.clocks_agree()
            && self.ballast.is_none();
        if !is_possible {
            self.skip("the cluster is filled already, or cannot take writes");
            return Ok(());
        }

        let via = (&layout.members() - &down).pop_first().expect("a majority is up");
        let ballast =
            Ballast::write_until_full(self.run, layout.node_of(via), Level::Quorum).await?;

        // The ballast arrives faster than the members report it.
        self.wait(3 * POLL_INTERVAL).await?;
        self.ballast = Some(ballast);
        Ok(())
    }

    /// Corrects all clocks, ends all outages, and checks that the cluster serves again.
    async fn heal(&mut self) -> Result<(), Violation> {
        if self.hosts.values().all(|host| host.clock_offset_ms > 0) {
            self.count(RunbookEvent::CorrectedClocks);
        }
        self.set_clocks(&[], 0);
        for node in Vec::from_iter(self.hosts.keys().copied()) {
            self.recover(node);
        }

        self.inspect().await?;
        self.check_service().await
    }

    /// Makes a node fail while it has requests of other nodes in flight.
    async fn fail(&mut self, node: u32, step: &Step) -> Result<(), Violation> {
        if !self.healthy_nodes().contains(&node) {
            self.skip("the node does not exist, or has failed already");
            return Ok(());
        }

        let requests = self.begin_requests_without(node).await;
        self.note_failure(node);

        let cluster = &self.run.cluster;
        let is_durable = self.run.scenario.cluster.tuning.server.storage == Storage::Always;
        let is_isolated = matches!(step, Step::Isolate(_));
        self.host(node).outage = Some(if is_isolated { Outage::Isolated } else { Outage::Stopped });

        if is_isolated {
            self.host(node).was_isolated = true;
            self.update_links();
        } else if is_durable && matches!(step, Step::Crash(_)) {
            cluster.crash(node);
        } else {
            // This also stands in for a crash under a relaxed durability, which would lose acknowledged
            // writes.
            cluster.stop_gracefully(node, self.run.timeout).await;
        }

        match requests {
            Some(requests) => requests.await.expect("a client does not panic"),
            None => Ok(()),
        }
    }

    /// Makes the fsyncs of some nodes hang, and checks that the cluster reports both the stall and its end.
    async fn stall_disks(&mut self, nodes: &[u32]) -> Result<(), Violation> {
        let setup = &self.run.scenario.cluster;
        let layout = self.newest();
        let is_noticed = setup.tuning.server.storage == Storage::Always
            && setup.config.request_timeout.duration() <= STALL / 3;
        if !is_noticed || !self.is_quiet || !self.clocks_agree() || self.may_be_full() {
            self.skip(
                "it needs a healthy cluster, `storage: Always`, and a timeout of at most 2 s",
            );
            return Ok(());
        }

        self.count(RunbookEvent::StalledDisk);
        self.stalled = nodes.iter().filter_map(|node| layout.member_on(*node)).collect();

        // A node notices a stall only while a write waits for its disk.
        let end = Instant::now() + STALL;
        for id in &self.stalled {
            let node = layout.node_of(*id);
            let is_own =
                |key: &String| layout.ring.owners(layout.ring.slot_of(key)).all().contains(id);
            let key =
                (0..).map(|number| format!("s{number}")).find(is_own).expect("a member has slots");

            self.run.network.change_disk(machine(node), |disk| disk.sync_time = STALL);
            pipeline(
                &self.run.recorder,
                node,
                &["CONSISTENCY WRITE QUORUM", &format!("SET {key} 1")],
                POLL_INTERVAL,
            )
            .await;
        }
        self.inspect_until(end).await?;

        let (_, max_fsync_us) = setup.sync_us;
        let sync_time = Duration::from_micros(max_fsync_us);
        for id in std::mem::take(&mut self.stalled) {
            let host = machine(layout.node_of(id));
            self.run.network.change_disk(host, |disk| disk.sync_time = sync_time);
        }
        self.inspect().await
    }

    fn note_failure(&mut self, node: u32) {
        self.is_quiet = false;
        if self.host(node).failed_at.is_some() {
            return;
        }

        let layout = self.newest();
        let members = layout.members().into_iter().map(|id| layout.node_of(id));
        let host = self.host(node);
        host.failed_at = Some(Instant::now());
        host.peers_at_failure = members.filter(|member| *member != node).collect();
    }

    /// Ends a node's outage, if it has one.
    fn recover(&mut self, node: u32) {
        let Some(host) = self.hosts.get_mut(&node) else { return self.skip(NO_NODE) };
        host.is_known_down = false;
        match host.outage.take() {
            Some(Outage::Isolated) => {
                let has_noticed = std::mem::take(&mut host.has_noticed_isolation);
                host.must_compare_again |= has_noticed && self.ballast.is_some();
                self.is_quiet = false;
                self.update_links();
            }
            Some(Outage::Stopped) => {
                self.note_start(node);
                self.run.cluster.release(node);
            }
            None => {}
        }
    }

    /// Restarts a member's node with an empty disk, if the cluster can lose that member.
    fn replace(&mut self, node: u32) {
        let layout = self.newest();

        // A loss is tolerated if every slot has another copy, a majority remains, and no other member is lost.
        let has_copies =
            layout.ranges.iter().all(|range| range.old.len() > 1 && range.new.len() > 1);
        let is_tolerated = |id: &_| {
            has_copies
                && layout.has_majority(&[*id].into())
                && layout.members().is_disjoint(&self.lost)
        };
        let Some(id) = layout.member_on(node).filter(is_tolerated) else {
            return self.skip("the node is not a member that the cluster can lose");
        };

        self.lost.insert(id);
        self.note_failure(node);
        self.run.cluster.crash(node);
        // This ends an earlier outage. The crash keeps the node down until its disk is replaced.
        self.recover(node);
        self.note_start(node);
        self.run.cluster.replace_disk(node, &self.run.cluster.nodes());
    }

    /// Adds a node with the zone and the clock offset of the node `beside`.
    fn join(&mut self, beside: u32, weight: Weight, starts_zone: bool) {
        let Some(&Host { clock_offset_ms, .. }) = self.hosts.get(&beside) else {
            return self.skip(NO_NODE);
        };

        let cluster = &self.run.cluster;
        let node = self.hosts.len() as u32 + 1;
        let zone = cluster.options(beside).zone;
        cluster.change_options(node, |options| {
            options.weight = Some(weight);
            if starts_zone && zone.is_some() {
                // The node joins the existing zone first, until a rebalance moves it to the new one.
                options.zone = NEW_ZONE.parse().ok();
                options.interim_zone = zone;
            } else {
                options.zone = zone;
            }
        });

        self.note_start(node);
        self.set_clocks(&[node], clock_offset_ms);
        self.update_links();
        cluster.add_through(node, &cluster.nodes());
    }

    /// Sets the clock offset of some nodes, or of all if none is named.
    fn set_clocks(&mut self, nodes: &[u32], offset_ms: i64) {
        for (node, host) in &mut self.hosts {
            let is_selected = nodes.is_empty() || nodes.contains(node);
            if is_selected && host.clock_offset_ms != offset_ms {
                let jump_us = 1_000 * (offset_ms - host.clock_offset_ms);
                self.run.network.move_clock(machine(*node), jump_us);
                host.clock_offset_ms = offset_ms;
                self.is_quiet = false;
            }
        }
    }

    /// Gives each link the delay between its zones, and cuts those of isolated nodes.
    pub(super) fn update_links(&self) {
        let (min_us, max_us) = self.run.scenario.network.usual.latency_us;
        for (from, sender) in &self.hosts {
            for (to, receiver) in self.hosts.iter().filter(|(to, _)| *to != from) {
                let delay_us = self.distance(*from, *to).as_micros() as u64;
                self.run.network.change(machine(*from), machine(*to), |link| {
                    link.latency_us = (min_us + delay_us, max_us + delay_us);
                    link.is_cut =
                        [sender.outage, receiver.outage].contains(&Some(Outage::Isolated));
                });
            }
        }
    }

    /// Lets time pass, and checks the new rings and the nodes that catch up meanwhile.
    pub(super) async fn wait(&mut self, time: Duration) -> Result<(), Violation> {
        let end = Instant::now() + time;
        while Instant::now() < end {
            sleep(self.poll_interval().min(end - Instant::now())).await;
            self.check_new_rings()?;

            // A ring's hash is stored once a report on it has been checked, so one report is enough for each ring.
            let is_reported = self.layout_hashes.contains_key(&self.newest().epoch());
            if !is_reported && let Some(node) = self.healthy_nodes().first() {
                self.check_ring_report(*node).await?;
            }
            self.check_catch_up().await?;
        }
        Ok(())
    }
}
