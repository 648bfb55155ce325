//! The steps of the capacity drill. Each is skipped if the cluster is not in a state for it.
//!
//! A `node` is the number of a host, and a [`NodeId`] is the member that runs on it. A node's `mates` are the running
//! members of its zone, including itself. A ring is *joint* while a change is in progress.

use kv::{
    core::{
        ring::{Ring, Weight, Zone},
        types::NodeId,
    },
    server::Options,
};
use madsim::time::Instant;
use sim_engine::Violation;

use super::Session;
use crate::{
    scenario::capacity::CapacityStep,
    servers::{cluster::refusals::advised_limit, coverage::Sometimes, drills::violated},
};

/// The rounds of the failure detector that the members get to notice a death.
const DETECTION_ROUNDS: u32 = 12;
/// The memory limits of new nodes, as percentages of the drill's limit.
const FULL_SIZE_PERCENT: u64 = 100;
const SMALL_SIZE_PERCENT: u64 = 80;

impl Session<'_, '_> {
    /// Runs a step. Its number selects one of the running members, modulo their count.
    pub(super) async fn apply(&mut self, step: CapacityStep) -> Result<(), Violation> {
        let nodes = self.nodes();
        let select = |number: u32| nodes[number as usize % nodes.len()];

        match step {
            CapacityStep::Join(number, percent) => {
                let options = self.options_for(self.zone_of(select(number)), percent);
                self.add_node(options).await.map(drop)
            }
            CapacityStep::Leave(number) => self.leave(select(number)).await,
            CapacityStep::LeaveTwo(number) => self.leave_two(select(number)).await,
            CapacityStep::Reweigh(number, weight) => self.reweigh(select(number), weight).await,
            CapacityStep::DieBeforeJoin(number) => self.die_before_join(select(number)).await,
            CapacityStep::Replace { node, fails_once } => {
                self.run.cluster.crash(select(node));
                self.replace(select(node), fails_once).await
            }
            CapacityStep::ReplaceZone(number) => self.replace_zone(select(number)).await,
            CapacityStep::AddZone(number) => self.add_zone(select(number)).await,
        }
    }

    fn zone_of(&self, node: u32) -> Option<Zone> {
        self.ring.zone_of(self.member_at(node)?).cloned()
    }

    /// Returns the running members in a node's zone, and those in the others.
    fn split_by_zone(&self, node: u32) -> (Vec<u32>, Vec<u32>) {
        self.nodes().into_iter().partition(|other| self.zone_of(*other) == self.zone_of(node))
    }

    /// Returns the options of a node in a zone, with a percentage of the drill's memory limit.
    fn options_for(&self, zone: Option<Zone>, percent: u64) -> Options {
        let mut options = Options::default();
        options.zone = zone;
        options.max_memory = Some(self.max_bytes * percent / 100);
        options
    }

    /// Starts a new node, and waits until it is an active member.
    async fn add_node(&mut self, options: Options) -> Result<u32, Violation> {
        let node = self.next_node;
        self.next_node += 1;
        self.run.cluster.change_options(node, |ours| *ours = options);
        self.run.cluster.add_through(node, &self.nodes());

        self.await_admission(node, None).await?;
        self.until("complete a join", |session| !session.ring.is_joint()).await?;
        Ok(node)
    }

    /// Waits until a process is in the ring. If it is refused, restarts it once with the memory limit that the refusal advises.
    async fn await_admission(
        &mut self,
        node: u32,
        before: Option<NodeId>,
    ) -> Result<(), Violation> {
        let cluster = &self.run.cluster;
        // A new member has a higher id than `before`, its predecessor on the node.
        let has_answer =
            |session: &Self| session.member_at(node) > before || cluster.refusal(node).is_some();
        self.until("answer a join", has_answer).await?;

        let Some(limit) = cluster.refusal(node).as_deref().and_then(advised_limit) else {
            return Ok(());
        };
        self.count(Sometimes::JoinRefused);
        cluster.change_options(node, |options| options.max_memory = Some(limit));
        cluster.start(node);

        self.until("answer a join", has_answer).await?;
        match cluster.refusal(node) {
            Some(refusal) => {
                Err(violated(format!("wrong advice: n{node} is refused again: {refusal}")))
            }
            None => Ok(()),
        }
    }

    /// Returns the id of a node's member, and marks its process as one that may leave.
    fn prepare_leave(&self, node: u32) -> NodeId {
        self.run.cluster.must_leave(node);
        self.member_at(node).expect("the node is a member")
    }

    async fn leave(&mut self, node: u32) -> Result<(), Violation> {
        let (mates, others) = self.split_by_zone(node);
        // The zone must keep a member.
        if mates.len() < 2 {
            return Ok(());
        }

        let id = self.prepare_leave(node);
        if self.request(others[0], &["RING", "LEAVE", &id.to_string()]).await? {
            self.until("complete a leave", |session| !session.ring.has(id)).await?;
        }
        Ok(())
    }

    /// Requests two leaves from a zone at once. Each may fit alone, so the cluster must check the second when its turn comes.
    async fn leave_two(&mut self, node: u32) -> Result<(), Violation> {
        let (mates, others) = self.split_by_zone(node);
        // A third member stays in the zone, and each request goes to another node outside it.
        let [first, second, _, ..] = &mates[..] else { return Ok(()) };
        let [one, other, ..] = &others[..] else { return Ok(()) };

        for (leaver, via) in [(first, one), (second, other)] {
            let id = self.prepare_leave(*leaver);
            self.send(*via, &["RING", "LEAVE", &id.to_string()]).await?;
        }
        self.count(Sometimes::LeavesQueued);

        // Either may be refused or dropped, so there is no outcome to wait for.
        for _ in 0..2 {
            self.settle().await?;
            self.wait_for_timeouts().await?;
        }
        Ok(())
    }

    /// Changes a member's weight by a rebalance.
    async fn reweigh(&mut self, node: u32, weight: Weight) -> Result<(), Violation> {
        let Some(id) = self.member_at(node) else { return Ok(()) };
        let words = ["RING", "REBALANCE", "WEIGHT", &id.to_string(), &weight.to_string()];

        if self.request(node, &words).await? {
            self.run.cluster.change_options(node, |options| options.weight = None);
            let has_weight = |session: &Self| session.ring.placement_of(id).weight == weight;
            self.until("complete a rebalance", has_weight).await?;

            // A rebalance that only moves tokens may not have begun yet.
            self.wait_for_timeouts().await?;
        }
        Ok(())
    }

    /// Waits until a member that has just died is due for eviction at every other one.
    async fn wait_for_timeouts(&mut self) -> Result<(), Violation> {
        let config = &self.run.scenario.cluster.config;
        let detection = DETECTION_ROUNDS * config.detect_every.duration();
        let end = Instant::now() + detection + config.evict_after.duration();
        while Instant::now() < end {
            self.poll().await?;
        }
        Ok(())
    }

    /// Adds a node to another zone while a member is dead. Then replaces that member, unless it was evicted.
    async fn die_before_join(&mut self, node: u32) -> Result<(), Violation> {
        let (_, others) = self.split_by_zone(node);
        let Some(id) = self.member_at(node) else { return Ok(()) };
        self.run.cluster.crash(node);
        self.wait_for_timeouts().await?;
        self.settle().await?;

        let options = self.options_for(self.zone_of(others[0]), FULL_SIZE_PERCENT);
        self.add_node(options).await?;
        self.wait_for_timeouts().await?;
        self.settle().await?;
        if !self.ring.has(id) {
            self.count(Sometimes::EvictedWhenFilled);
            return Ok(());
        }

        let view = self.run.ring(others[0]).await;
        if view["held_back"].is_string() {
            self.count(Sometimes::EvictionHeldBack);
        }
        self.replace(node, false).await
    }

    /// Starts a crashed node with an empty disk and unchanged options, and checks that it takes its predecessor's place.
    /// With `fails_once`, the first replacement also loses its disk while it joins.
    async fn replace(&mut self, node: u32, fails_once: bool) -> Result<(), Violation> {
        let Some(predecessor) = self.member_at(node) else { return Ok(()) };
        let before = self.ring.clone();

        self.run.cluster.replace_disk(node, &self.nodes());
        self.await_admission(node, Some(predecessor)).await?;

        if fails_once && self.ring.is_joint() {
            self.count(Sometimes::ReplacementFailed);
            let first = self.member_at(node);
            self.run.cluster.crash(node);
            self.run.cluster.replace_disk(node, &self.nodes());
            self.await_admission(node, first).await?;
        }
        self.until("complete a replacement", |session| !session.ring.is_joint()).await?;

        self.check_successor(node, predecessor, &before)
    }

    /// Checks that the new member on a node has its predecessor's placement and share, and that no other share changed.
    fn check_successor(
        &self,
        node: u32,
        predecessor: NodeId,
        before: &Ring,
    ) -> Result<(), Violation> {
        let Some(successor) = self.member_at(node).filter(|id| *id != predecessor) else {
            return Err(violated(format!("wrong replacement: n{node} is not a new member")));
        };

        let mut shares = before.shares();
        if let Some(share) = shares.remove(&predecessor) {
            shares.insert(successor, share);
        }
        let expected = (before.placement_of(predecessor), shares);
        let found = (self.ring.placement_of(successor), self.ring.shares());

        // The members may evict the predecessor before they hear from its replacement.
        let has_others = before.states().keys().all(|id| id == predecessor || self.ring.has(id));
        if has_others && found != expected {
            let message = format!(
                "wrong replacement: {successor} of {predecessor} leads to {found:?}, not {expected:?}"
            );
            return Err(violated(message));
        }

        self.count(Sometimes::Replaced);
        Ok(())
    }

    /// Crashes both members of a zone of two, and replaces them one at a time.
    async fn replace_zone(&mut self, node: u32) -> Result<(), Violation> {
        let (zone, _) = self.split_by_zone(node);
        if zone.len() != 2 || !self.ring.survives_zone_loss() {
            return Ok(());
        }

        for node in &zone {
            self.run.cluster.crash(*node);
        }
        self.wait_for_timeouts().await?;

        for node in zone {
            self.replace(node, false).await?;
        }
        self.count(Sometimes::ZoneReplaced);
        Ok(())
    }

    /// Starts a zone with two nodes, replaces one of them, and removes the zone again.
    async fn add_zone(&mut self, node: u32) -> Result<(), Violation> {
        // The new nodes first join the zone of `node`. The rebalance then moves them to their own.
        let name = format!("new{}", self.next_node);
        let mut options = self.options_for(name.parse().ok(), SMALL_SIZE_PERCENT);
        options.interim_zone = self.zone_of(node);

        let mut added = Vec::new();
        for _ in 0..2 {
            added.push(self.add_node(options.clone()).await?);
            self.settle().await?;
        }

        if !self.request(node, &["RING", "REBALANCE", "CONFIGURED"]).await? {
            return Err(violated(format!("n{node} refuses to start zone {name}")));
        }
        self.until("start a zone", |session| session.zone_of(added[0]) == options.zone).await?;
        self.settle().await?;

        self.run.cluster.crash(added[1]);
        self.replace(added[1], false).await?;
        self.settle().await?;
        self.count(Sometimes::InterimNodeReplaced);

        let ids = Vec::from_iter(added.iter().map(|node| self.prepare_leave(*node)));
        if self.request(node, &["RING", "LEAVE-ZONE", &name]).await? {
            self.until("remove a zone", |session| !ids.iter().any(|id| session.ring.has(*id)))
                .await?;
            self.count(Sometimes::ZoneLeft);
        }
        Ok(())
    }
}
