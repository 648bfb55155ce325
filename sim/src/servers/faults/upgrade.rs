//! A rolling upgrade during the load, with an operator who sends `RING UPGRADE` long before it is allowed.
//!
//! Invariant: mixed versions serve. `RING UPGRADE` is refused while a member is old, the ring is joint or the grace period
//! is too short. Until it is accepted, conditional commands are refused without effect. Afterwards they work, and an
//! earlier release can neither join nor link.
//!
//! `RING UPGRADE` enables conditional writes. An *old* node runs the earlier release. A ring is *joint* while a
//! membership change is in progress. A *step* is the time that the rollout spends on one node.

use std::{net::SocketAddr, sync::atomic::Ordering, time::Duration};

use harness::{Random, Violation, low_level::swarm::pick};
use kv::{
    core::quorum::Level,
    server::{Options, Settings, Start},
};
use madsim::time::sleep;
use serde_json::Value;

use crate::{
    scenario::Upgrade,
    servers::{
        PROBE_PREFIX, Run,
        checks::{Complaint, compatibility::Stage, require},
        client::{Connection, NOT_APPLIED_CODES, reply_parser::Reply},
        cluster::{client_address, node_on, peer_address},
        coverage::{Exemption, Sometimes},
        drills::{expect, process::DrillProcess, violated},
        oracle::errors::{code, is_transient},
    },
};

/// Short, so that a paused node does not hold up the operator.
const PROBE_TIMEOUT: Duration = Duration::from_millis(400);
/// The host of the old node that tries to join in the end.
const LATE_JOINER: u32 = 900;
/// The node that is upgraded first, and that may be rolled back.
const FIRST_NODE: u32 = 1;
/// The protocol cap of the current release, which has none.
const CURRENT_RELEASE: Option<u16> = None;
/// The errors of a conditional command for which a healed cluster lacks the time, the capacity or the memory.
const RESOURCE_CODES: [&str; 4] = ["TIMEOUT", "UNAVAILABLE", "BUSY", "OOM"];
/// Commands that need conditional writes. The word `KEY` stands for the key.
const CONDITIONAL_COMMANDS: [&[&str]; 8] = [
    &["INCR", "KEY"],
    &["DECRBY", "KEY", "2"],
    &["SETNX", "KEY", "1"],
    &["SET", "KEY", "1", "NX"],
    &["SET", "KEY", "1", "GET"],
    &["APPEND", "KEY", "1"],
    &["GETDEL", "KEY"],
    &["EVAL", "INCR KEY", "1", "KEY"],
];

/// A counter that one client increments while conditional writes switch on.
#[derive(Default)]
struct Counter {
    /// The value in the last successful reply.
    last_seen: i64,
    /// The increments that were not refused.
    max: i64,
}

impl Counter {
    /// Sends INCR. Its result must exceed the last one, but not the number of increments that may have been applied.
    async fn increment(&mut self, connection: &mut Connection) -> Result<(), Violation> {
        let reply = connection.request(&["INCR", &format!("{PROBE_PREFIX}a counter")]).await;
        let is_refused = reply.as_ref().is_some_and(is_refusal);
        if !is_refused {
            self.max += 1;
        }

        let Some(Reply::Integer(count)) = reply else { return Ok(()) };
        let expected = self.last_seen + 1..=self.max;
        self.last_seen = count;
        if expected.contains(&count) {
            return Ok(());
        }

        let message = format!("INCR returned {count} during an upgrade, expected {expected:?}");
        Err(Violation::new("P19", message))
    }
}

/// A member that was never upgraded.
struct OldMember<'r> {
    node: u32,
    /// Its entry in a reply to `RING`.
    report: &'r Value,
}

/// Returns whether a reply is an error that promises that nothing was applied.
fn is_refusal(reply: &Reply) -> bool {
    let Reply::Error(error) = reply else { return false };
    NOT_APPLIED_CODES.iter().chain(&["ERR", "OOM"]).any(|code| error.starts_with(code))
}

/// Returns the node of a member in a reply to `RING`.
fn reported_node(member: &Value) -> Option<u32> {
    let address: SocketAddr = member["address"].as_str()?.parse().ok()?;
    node_on(address.ip())
}

async fn ring_of(connection: &mut Connection) -> Option<Value> {
    let Reply::Bulk(text) = connection.request(&["RING"]).await? else { return None };
    serde_json::from_str(&text).ok()
}

impl Run<'_> {
    /// Upgrades the first node before any fault, so that the mixed cluster has to serve.
    pub(in crate::servers) async fn begin_upgrade(&self) -> Result<(), Violation> {
        let Some(upgrade) = self.scenario.cluster.tuning.upgrade else { return Ok(()) };
        self.reinstall(FIRST_NODE, CURRENT_RELEASE, Duration::from_millis(20)).await;

        // Several keys, so that the reads form batches.
        let keys: Vec<String> = (0..8).map(|number| format!("absent {number}")).collect();
        let link = format!("protocol={}", upgrade.from_protocol);

        self.until("serve with mixed versions", || async {
            // Check the upgraded node and an old one. Every link has an old end, so it must use the old protocol.
            for node in self.cluster.nodes().into_iter().take(2) {
                let peers = self.text(node, &["INFO", "peers"]).await;
                let links = peers.matches("protocol=").count();
                if links + 1 < self.scenario.cluster.nodes as usize {
                    return Err(format!("n{node} reports only {links} links"));
                }
                if peers.matches(&link).count() != links {
                    return Err(format!("not all links of n{node} have {link}"));
                }
                if self.get(node, &keys, Level::All).await.is_none() {
                    return Err(format!("n{node} does not serve reads"));
                }
            }
            Ok(())
        })
        .await
    }

    /// Runs the part of the upgrade that overlaps the load.
    pub(in crate::servers) async fn upgrade(&self) -> Result<(), Violation> {
        let Some(upgrade) = self.scenario.cluster.tuning.upgrade else { return Ok(()) };
        let (probed, ()) = tokio::join!(self.probe(upgrade), self.roll_out(upgrade));
        probed
    }

    /// Restarts a node within `time`, with the release whose newest protocol is `cap`, or with the current one.
    async fn reinstall(&self, node: u32, cap: Option<u16>, time: Duration) {
        self.cluster.restart(node, time, || self.cluster.install(node, cap)).await;
    }

    /// Upgrades the old nodes one at a time, possibly after a rollback of the first node.
    async fn roll_out(&self, Upgrade { from_protocol, step_ms, rolls_back }: Upgrade) {
        let step = Duration::from_millis(step_ms);
        sleep(step.max(PROBE_TIMEOUT / 2)).await;

        // An earlier release cannot move to a new address, and cannot run once conditional writes may be on.
        let moves =
            self.scenario.cluster.tuning.moved_address.is_some_and(|it| it.node == FIRST_NODE);
        if rolls_back && !moves && self.cluster.compatibility.stage() != Stage::Requested {
            self.reinstall(FIRST_NODE, Some(from_protocol), step / 4).await;
            self.recorder.once(Sometimes::RolledBack);
            sleep(step * 3 / 4).await;
        }

        while let [node, rest @ ..] = &self.cluster.old_nodes()[..] {
            if rest.is_empty() {
                // Only this node now stands in the way of `RING UPGRADE`: first while it runs, then while it is down.
                sleep(step / 2).await;
                self.reinstall(*node, CURRENT_RELEASE, step.max(PROBE_TIMEOUT / 2)).await;
            } else {
                // The restart takes a quarter of the node's step.
                self.reinstall(*node, CURRENT_RELEASE, step / 4).await;
                sleep(step * 3 / 4).await;
            }
        }

        self.cluster.end_rollout();
        self.recorder.once(Sometimes::Upgraded);
    }

    /// Sends `RING UPGRADE` and conditional commands to upgraded nodes, until the load ends.
    async fn probe(&self, upgrade: Upgrade) -> Result<(), Violation> {
        let random = &mut Random::new(self.scenario.seed, "upgrade probes");
        let mut counter = Counter::default();

        while upgrade.starts_disabled() && !self.recorder.is_load_over.load(Ordering::Relaxed) {
            sleep(Duration::from_millis(5 + upgrade.step_ms / 8)).await;
            let mut nodes = self.cluster.nodes();
            let old = self.cluster.old_nodes();
            nodes.retain(|node| !old.contains(node) && !self.cluster.is_down(*node));
            if nodes.is_empty() {
                continue;
            }

            let node = pick(&nodes, random);
            let Some(mut connection) = self.connect(node, PROBE_TIMEOUT).await else { continue };
            let Some(ring) = ring_of(&mut connection).await else { continue };

            // A node of the current release that has lost its disk starts with a ring of its own.
            if ring["conditional_writes"] == true && ring["epoch"] == 1 {
                continue;
            }

            if self.cluster.compatibility.stage() == Stage::Disabled && random.random_bool(0.2) {
                self.expect_disabled(node, &mut connection).await?;
            } else if ring["conditional_writes"] == true {
                counter.increment(&mut connection).await?;
            } else {
                self.request_upgrade(node, &mut connection, &ring).await?;
            }
        }
        Ok(())
    }

    /// Checks that a node refuses conditional commands, and runs DEL as a plain write.
    async fn expect_disabled(
        &self,
        node: u32,
        connection: &mut Connection,
    ) -> Result<(), Violation> {
        let key = format!("{PROBE_PREFIX}{}", self.recorder.at_us());
        let deleted = format!("{PROBE_PREFIX}DEL");

        let with_key = |word: &&'static str| if *word == "KEY" { key.as_str() } else { *word };
        let mut commands: Vec<Vec<&str>> =
            CONDITIONAL_COMMANDS.iter().map(|words| words.iter().map(with_key).collect()).collect();
        // A node must not pass a script on to an old peer.
        commands.extend([vec!["SCRIPT", "LOAD", "INCR KEY"], vec!["DEL", &deleted]]);

        let Some(replies) = connection.pipeline(&commands).await else {
            self.recorder.exempt(Exemption::SilentUnderFaults);
            return Ok(());
        };
        for (words, reply) in commands.iter().zip(&replies) {
            let is_right = match words[0] {
                // The node may cache the script: the compatibility monitor checks what it sends to its peers.
                "SCRIPT" => matches!(reply, Reply::Bulk(_)) || is_refusal(reply),
                "DEL" => {
                    matches!(reply, Reply::Integer(_))
                        || is_transient(reply)
                        || code(reply) == Some("OOM")
                }
                _ => is_refusal(reply),
            };
            if !is_right {
                return Err(violated(format!(
                    "unexpected reply: n{node} sent {reply:?} for {words:?} before RING UPGRADE"
                )));
            }
        }

        self.recorder.refused(&key);
        self.recorder.once(Sometimes::ConditionalRefused);
        Ok(())
    }

    /// Returns the members of a ring that were never upgraded.
    fn old_members<'r>(&self, ring: &'r Value) -> Vec<OldMember<'r>> {
        let mut old = Vec::new();
        for report in ring["members"].as_array().into_iter().flatten() {
            if let Some(node) = reported_node(report)
                && self.cluster.was_never_upgraded(node)
            {
                old.push(OldMember { node, report });
            }
        }
        old
    }

    /// Sends `RING UPGRADE` to a node that has just reported the ring `before`, and checks the reply.
    async fn request_upgrade(
        &self,
        node: u32,
        connection: &mut Connection,
        before: &Value,
    ) -> Result<(), Violation> {
        let old = self.old_members(before);
        // The node cannot know of an old process outside its ring, or of a rollback behind a partition.
        if old.is_empty() && !self.cluster.is_rolled_out() {
            return Ok(());
        }

        self.check_rollback_is_possible();
        let reply = connection.request(&["RING", "UPGRADE"]).await;
        self.recorder.log(format!("n{node} replies {reply:?} to RING UPGRADE"));
        if reply.as_ref().is_some_and(is_refusal) {
            // Only ERR rejects the upgrade itself. Codes such as BUSY say nothing about it.
            let is_decision =
                matches!(&reply, Some(Reply::Error(error)) if error.starts_with("ERR"));
            if is_decision {
                self.count_refused_upgrade(&old);
            }
            return Ok(());
        }

        // Without a refusal, the request may take effect even if no reply arrived.
        self.cluster.compatibility.set_stage(Stage::Requested);
        let Some(Reply::Simple(_)) = reply else { return Ok(()) };
        self.recorder.narrate("change", format!("n{node} accepts RING UPGRADE"));
        self.recorder.once(Sometimes::EnabledUnderLoad);
        self.check_accepted_upgrade(node, connection, before).await
    }

    fn count_refused_upgrade(&self, old: &[OldMember<'_>]) {
        for member in old {
            self.recorder.once(Sometimes::UpgradeRefused);
            if self.cluster.is_down(member.node) {
                self.recorder.once(Sometimes::UpgradeRefusedWhileDown);
            }
            if member.report["state"] == "Joining" {
                self.recorder.once(Sometimes::UpgradeRefusedWhileJoining);
            }
        }
    }

    /// Checks that a node was allowed to accept `RING UPGRADE`.
    async fn check_accepted_upgrade(
        &self,
        node: u32,
        connection: &mut Connection,
        before: &Value,
    ) -> Result<(), Violation> {
        let old = self.old_members(before);
        let after = ring_of(connection).await.unwrap_or_default();
        let members = after["members"].as_array().cloned().unwrap_or_default();
        let is_still_member =
            |member: &OldMember<'_>| members.iter().any(|it| it["id"] == member.report["id"]);

        // The ring may have changed meanwhile, so an obstacle counts only if it was there before and after.
        let obstacle = if old.iter().any(is_still_member) {
            "a member has an earlier release"
        } else if before["joint"] == true && before["epoch"] == after["epoch"] {
            "its ring is joint"
        } else if !self.scenario.cluster.config.allows_conditional_writes() {
            "--gc-grace is too short"
        } else {
            return Ok(());
        };
        Err(violated(format!(
            "premature upgrade: n{node} accepted RING UPGRADE although {obstacle}"
        )))
    }

    /// Checks that no journal or link has used conditional writes before they were requested.
    fn check_rollback_is_possible(&self) {
        // Updating the ledger passes the latest entries to the monitor.
        drop(self.cluster.ledger());
        self.cluster.compatibility.check_first_use();
    }

    /// Enables conditional writes in the healed cluster, if they are still off, and checks that old nodes are refused.
    pub(in crate::servers) async fn finish_upgrade(&self) -> Result<(), Violation> {
        let setup = &self.scenario.cluster;
        let Some(upgrade) = setup.tuning.upgrade else { return Ok(()) };
        if !upgrade.starts_disabled() || !setup.config.allows_conditional_writes() {
            return Ok(());
        }

        self.check_rollback_is_possible();
        self.cluster.compatibility.set_stage(Stage::Requested);
        self.until("enable conditional writes", || self.enable_conditional_writes()).await?;
        self.cluster.compatibility.set_stage(Stage::Enabled);

        self.start_old_nodes(upgrade.from_protocol).await?;
        self.until("serve after the upgrade", || self.check_reads()).await?;
        self.until("finish its ring changes", || self.operator.check_changes_complete()).await?;

        // The feature must survive the restarts.
        self.until("run conditional commands", || async {
            for node in self.cluster.nodes() {
                let reply = self.command(node, &["INCR", &format!("{PROBE_PREFIX}n{node}")]).await;
                let is_enabled = reply.as_ref().is_some_and(|reply| match code(reply) {
                    Some(code) => RESOURCE_CODES.contains(&code),
                    None => matches!(reply, Reply::Integer(_)),
                });
                require(is_enabled, || format!("n{node} replies {reply:?}"))?;
            }
            Ok(())
        })
        .await
    }

    /// Checks that every node has conditional writes, and sends `RING UPGRADE` to the first that does not.
    async fn enable_conditional_writes(&self) -> Result<(), Complaint> {
        for node in self.cluster.nodes() {
            if self.ring(node).await["conditional_writes"] != true {
                let reply = self.text(node, &["RING", "UPGRADE"]).await;
                return Err(format!("n{node} replies {reply:?}"));
            }
        }
        Ok(())
    }

    /// Starts the earlier release as a joiner, and then in a member's place. The monitor checks their handshakes.
    async fn start_old_nodes(&self, protocol: u16) -> Result<(), Violation> {
        let ring = self.cluster.ledger().newest_ring();
        let mut members = ring.iter().flat_map(|ring| ring.members().keys());
        let Some(node) = members.find_map(|id| self.cluster.node_of(id.0)) else { return Ok(()) };
        let member = self.cluster.settings_of(node).expect("the node exists");

        let client = client_address(LATE_JOINER);
        let peer = peer_address(LATE_JOINER);
        let settings = Settings {
            start: Start::Join { members: vec![member.peer.clone()] },
            data: None,
            advertise_client: client.clone(),
            advertise_peer: peer.clone(),
            client,
            peer,
            ..member
        };

        self.cluster.install(LATE_JOINER, Some(protocol));
        let joiner = DrillProcess::start(&self.network, LATE_JOINER, settings, Options::default());
        let complaint = || format!("n{node} does not refuse an old joiner after RING UPGRADE");
        expect(async || require(!joiner.is_running(), complaint)).await?;

        self.reinstall(node, Some(protocol), Duration::ZERO).await;
        sleep(Duration::from_millis(150)).await;
        self.reinstall(node, CURRENT_RELEASE, Duration::ZERO).await;
        self.recorder.once(Sometimes::OldNodeRefused);
        Ok(())
    }
}
