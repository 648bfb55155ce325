//! An operator grows, shrinks and repairs a cluster with zones whose members use much of their memory.
//!
//! P24 change-capacity: no ring takes a member above its limit. Also, the advice of every refusal works, a replacement takes
//! its predecessor's place, and a node ends up in the zone that its options name.
//!
//! The *ballast* is the data that fills the cluster. A change that would not fit is refused with *advice*: which
//! members to restart with which memory limit. A ring is *joint* while a change is in progress.

mod steps;

use std::collections::BTreeMap;

use kv::{
    core::{
        ring::Ring,
        types::{Epoch, NodeId},
    },
    server::Options,
};
use madsim::time::{Instant, sleep};
use sim_engine::Violation;

use super::{REACTION_TIMEOUT, ballast::Ballast, violated};
use crate::{
    properties::catalog::Guarantee,
    scenario::capacity::CapacityDrill,
    servers::{
        POLL_INTERVAL, PROBE_PREFIX, Run,
        checks::{Complaint, require},
        client::reply_parser::Reply,
        cluster::{
            peer_address,
            refusals::{advised_limit, is_for_memory},
        },
        coverage::{Exemption, Sometimes},
        oracle::errors::{code, is_transient},
    },
};

/// The words of the refusals that an earlier step can explain: it may have left a change queued, or a member dead or gone.
const STATE_REFUSALS: [&str; 5] =
    ["is in progress", "are down", "would remain", "is not a member", "is no longer a member"];

/// The state of the drill.
struct Session<'a, 'b> {
    run: &'a Run<'b>,
    /// The memory limit with which the members start.
    max_bytes: u64,
    ballast: Ballast,
    /// The newest ring, up to which P24 is checked.
    ring: Ring,
    /// The number of the next new node.
    next_node: u32,
}

impl Run<'_> {
    /// Runs the scenario's capacity drill, if it has one.
    pub(in crate::servers) async fn change_filled_cluster(&self) -> Result<(), Violation> {
        let Some(CapacityDrill { max_bytes, steps }) = &self.scenario.cluster.tuning.capacity
        else {
            return Ok(());
        };

        // Shrinking, or an edit of the file, may have left a cluster to which the drill does not apply.
        let ring = self.cluster.ledger().newest_ring();
        let Some(ring) = ring.filter(|ring| ring.survives_zone_loss() && !ring.is_joint()) else {
            return Ok(());
        };

        self.phase("capacity");
        let ballast = Ballast::write(self, &ring).await?;
        // Each of the scenario's changes may have added a node.
        let next_node = self.scenario.cluster.nodes + self.scenario.changes.len() as u32 + 1;
        let mut session = Session { run: self, max_bytes: *max_bytes, ballast, ring, next_node };

        // The ballast arrives faster than the members report it.
        sleep(3 * POLL_INTERVAL).await;
        for step in steps {
            self.recorder.narrate("change", format!("the operator's next step is {step:?}"));
            session.apply(*step).await?;
            session.settle().await?;
            session.check_writes().await?;
        }
        session.ballast.read_back(self, session.nodes()[0]).await
    }
}

impl Session<'_, '_> {
    /// Returns the running nodes that are members.
    fn nodes(&self) -> Vec<u32> {
        let mut nodes = self.run.cluster.nodes();
        nodes.retain(|node| !self.run.cluster.is_down(*node) && self.member_at(*node).is_some());
        nodes
    }

    /// Returns the newest member at a node's address, which may be dead.
    fn member_at(&self, node: u32) -> Option<NodeId> {
        let mut members = self.ring.members().iter().rev();
        members.find(|(_, member)| member.address == peer_address(node)).map(|(id, _)| *id)
    }

    fn options(&self, node: u32) -> Options {
        self.run.cluster.options(node)
    }

    fn count(&self, event: Sometimes) {
        self.run.recorder.sometimes(event);
    }

    /// Waits for one poll interval, and checks the rings that were decided meanwhile.
    async fn poll(&mut self) -> Result<(), Violation> {
        sleep(POLL_INTERVAL).await;
        let rings: BTreeMap<Epoch, Ring> = self.run.cluster.ledger().rings_after(self.ring.epoch());
        for ring in rings.into_values() {
            self.check_capacity(&ring)?;
            self.ring = ring;
        }
        Ok(())
    }

    /// Checks P24 for a ring, by counting the keys that it gives to each member.
    fn check_capacity(&self, ring: &Ring) -> Result<(), Violation> {
        for (id, member) in ring.members() {
            let mut nodes = 1..self.next_node;
            let Some(node) = nodes.find(|node| peer_address(*node) == member.address) else {
                continue;
            };
            let limit = self.options(node).max_memory.unwrap_or(u64::MAX);
            let bytes = self.ballast.bytes_on(ring, *id);

            Guarantee::ChangeCapacity.count_checks(1);
            let has_grown = bytes > self.ballast.bytes_on(&self.ring, *id);
            if bytes > limit && has_grown {
                let epoch = ring.epoch();
                let message =
                    format!("ring {epoch} takes {id} to {bytes} bytes, but its limit is {limit}");
                return Err(Violation::new("P24", message));
            }
        }
        Ok(())
    }

    /// Polls until a condition holds.
    async fn until(&mut self, goal: &str, holds: impl Fn(&Self) -> bool) -> Result<(), Violation> {
        let deadline = Instant::now() + REACTION_TIMEOUT;
        while !holds(self) {
            if Instant::now() >= deadline {
                let epoch = self.ring.epoch();
                let message = format!("the cluster failed to {goal}, at ring {epoch}");
                return Err(Violation::new("liveness", message));
            }
            self.poll().await?;
        }
        Ok(())
    }

    /// Waits until every running member has the same final ring, and sees the others alive.
    async fn settle(&mut self) -> Result<(), Violation> {
        let deadline = Instant::now() + REACTION_TIMEOUT;
        loop {
            self.poll().await?;
            let Err(complaint) = self.check_settled().await else { return Ok(()) };
            if Instant::now() >= deadline {
                let epoch = self.ring.epoch();
                let message = format!("the cluster failed to finish ring {epoch}: {complaint}");
                return Err(Violation::new("liveness", message));
            }
        }
    }

    /// Checks the state for which [`Self::settle`] waits.
    async fn check_settled(&self) -> Result<(), Complaint> {
        require(!self.ring.is_joint(), || "it is joint".into())?;

        let nodes = self.nodes();
        for node in &nodes {
            let view = self.run.ring(*node).await;
            let members = view["members"].as_array().into_iter().flatten();
            let live_peers = members.filter(|member| member["seems"] == "alive").count();

            let serves_ring = view["epoch"] == self.ring.epoch().0 && view["serves"] == true;
            require(serves_ring, || format!("n{node} does not serve it"))?;
            require(live_peers + 1 == nodes.len(), || {
                format!("n{node} has {live_peers} live peers")
            })?;
        }
        Ok(())
    }

    /// Checks that no member refuses writes for lack of memory, whichever keys it holds.
    async fn check_writes(&self) -> Result<(), Violation> {
        for node in self.nodes() {
            let key = format!("{PROBE_PREFIX}n{node}");
            let reply = self.run.await_replies(node, &[vec!["SET", &key, ""]]).await?.remove(0);
            let used = self.run.await_field(node, "memory", "used_memory_dataset").await?;

            let limit = self.options(node).max_memory.unwrap_or(u64::MAX);
            if code(&reply) == Some("OOM") || used > limit {
                let message = format!(
                    "n{node} holds {used} bytes after a ring change, and replies {reply:?}"
                );
                return Err(Violation::new("P24", message));
            }

            // Memory is checked before a write is sent, so one that then lacks time or replicas has passed.
            if !matches!(reply, Reply::Simple(_)) && !is_transient(&reply) {
                return Err(violated(format!("unexpected reply: n{node} sent {reply:?} for SET")));
            }
        }
        Ok(())
    }

    /// Sends a command that changes the ring. If it does not fit, follows the advice once, and then it must be accepted.
    /// Returns whether it was.
    async fn request(&mut self, via: u32, words: &[&str]) -> Result<bool, Violation> {
        let mut reply = self.send(via, words).await?;
        if let Some(limit) = advised_limit(&reply) {
            self.count(Sometimes::RefusedForMemory);
            self.restart_advised(&reply, limit).await?;

            reply = self.send(via, words).await?;
            if advised_limit(&reply).is_some() {
                return Err(violated(format!("wrong advice: {words:?} is refused again: {reply}")));
            }
            self.count(Sometimes::AdviceFollowed);
        }

        if !reply.starts_with("ERR ") {
            return Ok(true);
        }
        if is_for_memory(&reply) || STATE_REFUSALS.iter().any(|words| reply.contains(words)) {
            self.run.recorder.exempt(Exemption::CapacityStepRefused);
            return Ok(false);
        }
        Err(violated(format!("unexpected reply: n{via} sent {reply:?} for {words:?}")))
    }

    /// Sends a command to the node `via`, and repeats it while there is no reply or the reply asks for a retry.
    async fn send(&mut self, via: u32, words: &[&str]) -> Result<String, Violation> {
        let deadline = Instant::now() + REACTION_TIMEOUT;
        loop {
            let reply = self.run.text(via, words).await;
            let summary = if reply.starts_with('{') { "a plan" } else { &reply };
            let line = format!("n{via} answers {} with {summary}", words.join(" "));
            self.run.recorder.narrate("change", line);

            let must_retry =
                reply.is_empty() || reply.ends_with("retry in a moment; nothing was changed");
            if !must_retry {
                return Ok(reply);
            }

            if Instant::now() >= deadline {
                let message = format!("n{via} keeps answering {words:?} with {reply:?}");
                return Err(Violation::new("liveness", message));
            }
            self.poll().await?;
        }
    }

    /// Restarts the members that a refusal names, with a higher limit.
    async fn restart_advised(&mut self, refusal: &str, limit: u64) -> Result<(), Violation> {
        // The advice lists the member ids directly after the last "restart".
        let (_, advice) = refusal.rsplit_once("restart ").unwrap_or_default();
        let named: Vec<NodeId> = advice.split(' ').map_while(|word| word.parse().ok()).collect();

        for node in self.nodes() {
            if self.member_at(node).is_some_and(|id| named.contains(&id)) {
                self.run.cluster.change_options(node, |options| options.max_memory = Some(limit));
                self.run.cluster.kill(node);
                self.run.cluster.start(node);
                self.settle().await?;
            }
        }

        // A restarted member's new limit reaches the others with its first report.
        self.poll().await
    }
}
