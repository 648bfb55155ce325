//! Every node has a small memory limit. A client fills the nodes during the load, and again at the end of the run.
//!
//! Invariant: a write that gets `OOM` has no effect, reads never get it, and expired values make room. In the healed cluster,
//! every coordinator refuses writes for a full replica, a full node drops its hints, and full nodes evict no dead member.
//! More than an eighth above the limit, a delete adds no tombstones for absent keys.
//!
//! A *filler* is a large value that is written only to take memory. A *hint* is a write that a coordinator keeps for
//! a replica that has missed it.

use std::{sync::atomic::Ordering, time::Duration};

use kv::core::{ring::Ring, types::NodeId};
use madsim::time::{Instant, sleep};
use sim_engine::{Random, Violation, low_level::swarm::pick};

use super::draw::FILLER_BYTES;
use crate::{
    scenario::FullMemory,
    servers::{
        POLL_INTERVAL, PROBE_PREFIX, Run,
        checks::{Complaint, require},
        client::reply_parser::Reply,
        coverage::{Exemption, Sometimes},
        drills::{expect, violated},
        oracle::errors::{code, is_transient},
    },
};

/// The writes in one pipeline.
const BURST: usize = 8;
/// Bounds the tombstones that the load leaves behind.
const MAX_FILLERS: usize = 96;
/// The time within which a node acts on the size of its dataset.
const RECOUNT_TIME: Duration = Duration::from_millis(600);
/// The rounds of the failure detector that the members get to notice a death.
const DETECTION_ROUNDS: u32 = 12;
/// The absent keys that one UNLINK names beside a present one.
const ABSENT_KEYS: u64 = 64;
/// Less than any tombstone takes, with its key and its place in the index.
const MIN_TOMBSTONE_BYTES: u64 = 20;

fn is_oom(reply: &Reply) -> bool {
    code(reply) == Some("OOM")
}

/// Returns whether a reply is an error of a command that lacked the memory for all of its keys, or for some.
fn names_oom(reply: &Reply) -> bool {
    matches!(reply, Reply::Error(error) if error.contains("OOM"))
}

/// Returns the key that the full cluster holds beside its fillers. Its value is so short that a delete frees nothing.
fn small_key() -> String {
    format!("{PROBE_PREFIX}small")
}

fn is_replica(ring: &Ring, member: NodeId, key: &str) -> bool {
    ring.owners(ring.slot_of(key.as_bytes())).all().contains(&member)
}

/// Chooses keys until each member is a replica of `per_member` of them, or the candidates run out.
fn keys_for_all(ring: &Ring, members: &[Member], per_member: usize) -> Vec<String> {
    let mut keys = Vec::<String>::new();
    let mut names = (0..10_000).map(|number| format!("{PROBE_PREFIX}memory {number}"));

    for member in members {
        let held = keys.iter().filter(|key| is_replica(ring, member.id, key)).count();
        let missing = per_member.saturating_sub(held);
        keys.extend(names.by_ref().filter(|key| is_replica(ring, member.id, key)).take(missing));
    }
    keys
}

/// A member of the ring, and the number of the node on which it runs.
#[derive(Clone, Copy)]
struct Member {
    node: u32,
    id: NodeId,
}

/// A healed cluster in which every node is above its limit.
struct FullCluster {
    ring: Ring,
    members: Vec<Member>,
    /// The keys of the fillers.
    keys: Vec<String>,
    max_bytes: u64,
}

impl Run<'_> {
    fn filler(&self) -> String {
        "v".repeat(FILLER_BYTES.min(self.scenario.cluster.config.limits.value))
    }

    /// Writes values that expire at the end of the fault, through random nodes.
    pub(in crate::servers) async fn exceed_memory(&self) {
        let Some(FullMemory { at_ms, for_ms, .. }) = self.scenario.cluster.tuning.full_memory
        else {
            return;
        };
        sleep(Duration::from_millis(at_ms)).await;
        self.recorder.narrate("fault", format!("a client fills the nodes' memory for {for_ms} ms"));

        let random = &mut Random::new(self.scenario.seed, "fillers");
        let end = Instant::now() + Duration::from_millis(for_ms);
        let value = self.filler();
        let mut stored = 0;

        while stored < MAX_FILLERS
            && Instant::now() < end
            && !self.recorder.is_load_over.load(Ordering::Relaxed)
        {
            // Rounded up, because a TTL must not be zero.
            let ttl = ((end - Instant::now()).as_millis() + 1).to_string();
            sleep(Duration::from_millis(5)).await;
            let node = pick(&self.cluster.nodes(), random);
            let Some(mut connection) = self.connect(node, 3 * POLL_INTERVAL).await else {
                continue;
            };

            let key = |index| format!("{PROBE_PREFIX}{}.{index}", self.recorder.at_us());
            let keys: Vec<String> = (0..BURST).map(key).collect();
            let commands: Vec<_> =
                keys.iter().map(|key| ["SET", key, &value, "PX", &ttl]).collect();
            let replies = connection.pipeline(&commands).await.unwrap_or_default();

            // Every write counts as stored unless it gets `OOM`.
            stored += BURST;
            for (key, reply) in keys.iter().zip(&replies) {
                if is_oom(reply) {
                    stored -= 1;
                    self.recorder.refused(key);
                    self.recorder.once(Sometimes::MemoryFull);
                }
            }

            // The client backs off after any error.
            if replies.iter().any(|reply| matches!(reply, Reply::Error(_))) {
                sleep(Duration::from_millis(for_ms / 8)).await;
            }
        }
    }

    async fn used_bytes(&self, node: u32) -> Result<u64, Violation> {
        self.await_field(node, "memory", "used_memory_dataset").await
    }

    /// Checks that no node is above its limit.
    pub(in crate::servers) async fn check_below_limits(&self) -> Result<(), Complaint> {
        for node in self.cluster.nodes() {
            let Some(max_bytes) = self.cluster.options(node).max_memory else { continue };
            let used = self.info_field(node, "memory", "used_memory_dataset").await?;
            require(used <= max_bytes, || format!("n{node} uses {used} of {max_bytes} bytes"))?;
        }
        Ok(())
    }

    /// Checks the rules that hold only while nothing else goes wrong. It leaves the nodes full, and one of them dead.
    pub(in crate::servers) async fn check_full_nodes(&self) -> Result<(), Violation> {
        let Some(FullMemory { max_bytes, .. }) = self.scenario.cluster.tuning.full_memory else {
            return Ok(());
        };
        let Some(full) = self.plan_fill(max_bytes) else {
            self.recorder.exempt(Exemption::ChangedBeforeFull);
            return Ok(());
        };

        self.phase("full memory");
        let is_filled = self.fill_all(&full).await?;
        if !is_filled {
            self.recorder.exempt(Exemption::FillFailed);
            return Ok(());
        }
        if self.cluster.ledger().newest_ring().as_ref() != Some(&full.ring) {
            self.recorder.exempt(Exemption::ChangedBeforeFull);
            return Ok(());
        }

        for member in &full.members {
            self.expect_oom(member.node).await?;
        }
        self.recorder.once(Sometimes::FullReplicaRefused);
        self.expect_tombstones_capped(&full).await?;

        // Hints with records, and evictions, need more members than replicas.
        if full.members.len() > full.ring.replication() && full.ring.replication() > 1 {
            self.lose_full_node(&full).await?;
        }
        Ok(())
    }

    /// Chooses the fillers of the healed cluster. Returns `None` if the operator has raised a limit, or if the ring is
    /// about to change.
    fn plan_fill(&self, max_bytes: u64) -> Option<FullCluster> {
        if self.cluster.has_changed_options() {
            return None;
        }

        let ring = self.cluster.ledger().newest_ring().filter(|ring| !ring.is_joint())?;
        let mut members = Vec::new();
        for &id in ring.members().keys() {
            let node = self.cluster.node_of(id.0)?;
            members.push(Member { node, id });
        }

        // Each member gets a few more values than fit.
        let values_that_fit = max_bytes as usize / self.filler().len();
        let keys = keys_for_all(&ring, &members, values_that_fit + 3);
        Some(FullCluster { ring, members, keys, max_bytes })
    }

    /// Takes every node well above its limit with one MSET, which may overshoot. Returns false if that lacks the time, the
    /// capacity or the memory.
    async fn fill_all(&self, full: &FullCluster) -> Result<bool, Violation> {
        let value = self.filler();
        let small_key = small_key();
        let mut mset = vec!["MSET", &small_key, "v"];
        mset.extend(full.keys.iter().flat_map(|key| [key.as_str(), &value]));

        let node = full.members[0].node;
        let replies =
            self.await_replies(node, &[vec!["CONSISTENCY", "WRITE", "ALL"], mset]).await?;
        sleep(RECOUNT_TIME).await;

        match &replies[1] {
            Reply::Simple(_) => Ok(true),
            reply if is_transient(reply) || is_oom(reply) => Ok(false),
            reply => Err(violated(format!("unexpected reply: n{node} sent {reply:?} for MSET"))),
        }
    }

    /// Checks that a node refuses every kind of write that needs memory.
    async fn expect_oom(&self, node: u32) -> Result<(), Violation> {
        let key = &format!("{PROBE_PREFIX}OOM at n{node}");
        let mut commands =
            vec![vec!["SET", key, "1"], vec!["SETEX", key, "9", "1"], vec!["MSET", key, "1"]];
        if self.scenario.cluster.config.allows_conditional_writes() {
            commands.extend([vec!["INCR", key], vec!["APPEND", key, "1"], vec!["SETNX", key, "1"]]);
        }

        expect(async || {
            let replies = self.replies(node, &commands).await?;
            for (words, reply) in commands.iter().zip(&replies) {
                require(is_oom(reply), || {
                    format!("memory limit not enforced: n{node} sent {reply:?} for {words:?}")
                })?;
            }
            Ok(())
        })
        .await
    }

    /// Returns the size of each member's dataset.
    async fn datasets(&self, full: &FullCluster) -> Result<Vec<u64>, Violation> {
        let mut sizes = Vec::new();
        for member in &full.members {
            sizes.push(self.used_bytes(member.node).await?);
        }
        Ok(sizes)
    }

    /// Checks that, more than an eighth above the limit, one present key does not let an UNLINK write tombstones for many
    /// absent ones.
    async fn expect_tombstones_capped(&self, full: &FullCluster) -> Result<(), Violation> {
        let hard_limit = full.max_bytes + full.max_bytes / 8;
        let before = self.datasets(full).await?;
        if before.iter().any(|bytes| *bytes <= hard_limit) {
            self.recorder.exempt(Exemption::BelowHardLimit);
            return Ok(());
        }

        let mut keys = vec![small_key()];
        keys.extend((0..ABSENT_KEYS).map(|number| format!("{PROBE_PREFIX}absent {number}")));
        let mut unlink = vec!["UNLINK"];
        unlink.extend(keys.iter().map(String::as_str));
        let commands =
            [vec!["CONSISTENCY", "READ", "ONE"], vec!["CONSISTENCY", "WRITE", "ALL"], unlink];

        let node = full.members[0].node;
        let replies = self.await_replies(node, &commands).await?;
        let reply = &replies[2];

        let after = self.datasets(full).await?;
        let growth = after.iter().sum::<u64>().saturating_sub(before.iter().sum());
        if growth >= ABSENT_KEYS * MIN_TOMBSTONE_BYTES {
            return Err(violated(format!(
                "memory limit not enforced: an UNLINK at n{node} takes the datasets from {before:?} to {after:?} bytes, \
                 beyond {hard_limit}"
            )));
        }

        // The present key is deleted, so the reply is neither `OOM` nor, with the other keys left out, a count.
        if code(reply) == Some("PARTIAL") && names_oom(reply) {
            self.recorder.once(Sometimes::TombstonesCapped);
        } else if is_transient(reply) {
            self.recorder.exempt(Exemption::DeleteFailed);
        } else {
            return Err(violated(format!(
                "unexpected reply: the full n{node} sent {reply:?} for an UNLINK of a present key and absent ones"
            )));
        }
        Ok(())
    }

    /// Kills a member, and checks that the others neither keep a hint for it nor evict it.
    async fn lose_full_node(&self, full: &FullCluster) -> Result<(), Violation> {
        let FullCluster { ring, max_bytes, .. } = full;
        // The first member coordinates, and the last one dies.
        let [coordinator, .., dead] = full.members[..] else { return Ok(()) };
        let node = coordinator.node;

        let hints = async || self.await_field(node, "everything", "hints_waiting").await;
        let hints_before = hints().await?;
        let bytes_before = self.used_bytes(node).await?;
        self.cluster.crash(dead.node);

        // Choose a key of the dead member that the coordinator does not store, so that a hint would hold the record.
        let is_hinted = |key: &&String| {
            is_replica(ring, dead.id, key) && !is_replica(ring, coordinator.id, key)
        };
        let hinted_key = full.keys.iter().find(is_hinted);
        if let Some(key) = hinted_key {
            self.delete_while_full(node, key).await?;
        }
        self.expect_no_eviction(node, dead.id).await?;

        let bytes = self.used_bytes(node).await?;
        let is_still_full = bytes > *max_bytes;
        if hinted_key.is_some() && is_still_full {
            // A hint may stay if it only refers to a record in the store, because it takes no bytes.
            if hints().await? > hints_before && bytes > bytes_before {
                return Err(violated(format!(
                    "memory limit not enforced: the full n{node} keeps a hint"
                )));
            }
            self.recorder.once(Sometimes::HintsShed);
        }
        Ok(())
    }

    /// Deletes a filler through a full node. That may fail for the death of a replica, but not for lack of memory.
    async fn delete_while_full(&self, node: u32, key: &str) -> Result<(), Violation> {
        let commands = [
            vec!["CONSISTENCY", "READ", "ONE"],
            vec!["CONSISTENCY", "WRITE", "ONE"],
            vec!["UNLINK", key],
        ];
        let replies = self.await_replies(node, &commands).await?;

        match &replies[2] {
            Reply::Integer(_) => Ok(()),
            reply if is_transient(reply) && !names_oom(reply) => Ok(()),
            reply => Err(violated(format!(
                "unexpected reply: n{node} sent {reply:?} for a delete that frees memory"
            ))),
        }
    }

    /// Waits until a dead member is due for eviction and writes to it have timed out. It must still be active then.
    async fn expect_no_eviction(&self, node: u32, dead: NodeId) -> Result<(), Violation> {
        let config = &self.scenario.cluster.config;
        let detection = DETECTION_ROUNDS * config.detect_every.duration();
        let eviction = detection + config.evict_after.duration();
        sleep(eviction.max(config.request_timeout.duration() + RECOUNT_TIME)).await;

        let members = expect(async || {
            let members = self.ring(node).await["members"].as_array().cloned();
            members.ok_or_else(|| format!("n{node} does not report a ring"))
        })
        .await?;
        let is_kept =
            |it: &serde_json::Value| it["id"] == dead.to_string() && it["state"] == "Active";
        if !members.iter().any(is_kept) {
            return Err(violated(format!("unsafe eviction: full members evicted {dead}")));
        }

        self.recorder.once(Sometimes::EvictionSuspended);
        Ok(())
    }
}
