//! The operator of the full-server simulation. It applies the scenario's ring changes with `RING` commands.
//!
//! A `node` is the number of a host, and a `member` is an id in the ring. A ring is *joint* while a change is in
//! progress.

use std::{
    collections::BTreeSet,
    sync::{
        Arc, Mutex,
        atomic::{AtomicBool, Ordering},
    },
    time::Duration,
};

use kv::core::{
    ring::ChangeError,
    types::{Limits, NodeId},
};
use madsim::time::{Instant, sleep, sleep_until};
use serde_json::Value;

use super::{
    checks::{Complaint, require},
    client::{Connection, reply_parser::Reply},
    cluster::{Cluster, refusals::is_for_memory},
    coverage::Sometimes,
    recorder::Recorder,
};
use crate::scenario::{
    self, ChangeKind, Scenario,
    reconfiguration::{Reconfiguration, ReconfigurationKind},
};

const POLL_INTERVAL: Duration = Duration::from_millis(200);

/// A member that is to be removed.
#[derive(Clone, Copy, Debug)]
struct Leaver {
    member: u32,
    /// Whether the member is dead, or presumed dead, and must be evicted.
    is_gone: bool,
}

/// The simulated operator.
pub struct Operator {
    cluster: Arc<Cluster>,
    recorder: Arc<Recorder>,
    client_timeout: Duration,
    replication: usize,
    leavers: Mutex<Vec<Leaver>>,
    /// The members whose leave a node has accepted, or may have. The refusal of a repeated request does not undo that.
    begun_leaves: Mutex<BTreeSet<u32>>,
    /// The node number of the next joiner.
    next_joiner: Mutex<u32>,
    /// Whether a cancellation is pending.
    cancels: AtomicBool,
}

impl Operator {
    /// Creates an operator with no pending changes. Joiners are numbered after the initial members.
    pub fn new(
        cluster: Arc<Cluster>,
        recorder: Arc<Recorder>,
        client_timeout: Duration,
        setup: &scenario::Cluster,
    ) -> Self {
        Self {
            cluster,
            recorder,
            client_timeout,
            replication: setup.replication,
            leavers: Mutex::default(),
            begun_leaves: Mutex::default(),
            next_joiner: Mutex::new(setup.nodes + 1),
            cancels: AtomicBool::new(false),
        }
    }

    /// Locks the list of leavers for one access.
    fn with<T>(&self, change: impl FnOnce(&mut Vec<Leaver>) -> T) -> T {
        change(&mut self.leavers.lock().expect("the lock is not poisoned"))
    }

    fn leavers(&self) -> Vec<Leaver> {
        self.with(|leavers| leavers.clone())
    }

    /// Adds a member to those whose removal [`Operator::run`] keeps requesting.
    fn schedule_removal(&self, Leaver { member, is_gone }: Leaver) {
        self.with(|leavers| match leavers.iter_mut().find(|leaver| leaver.member == member) {
            // The member died while it was leaving.
            Some(leaver) => leaver.is_gone |= is_gone,
            None => leavers.push(Leaver { member, is_gone }),
        });
    }

    /// Begins a change.
    pub fn begin(&self, change: ChangeKind) {
        let event = match change {
            ChangeKind::Join => {
                let mut next = self.next_joiner.lock().expect("the lock is not poisoned");
                self.cluster.add_joiner(*next);
                *next += 1;
                Sometimes::Joins
            }
            ChangeKind::Leave(member) => {
                let Some(node) = self.cluster.node_of(member) else { return };
                self.cluster.must_leave(node);
                self.schedule_removal(Leaver { member, is_gone: false });
                Sometimes::Leaves
            }
            ChangeKind::Kill(member) => {
                let Some(node) = self.cluster.node_of(member) else { return };
                let is_replaced = false;
                self.cluster.lose(node, is_replaced);
                self.schedule_removal(Leaver { member, is_gone: true });
                Sometimes::Died
            }
            ChangeKind::Replace(member) => {
                let Some(node) = self.cluster.node_of(member) else { return };
                let is_replaced = true;
                self.cluster.lose(node, is_replaced);
                Sometimes::LostItsDisk
            }
            // The member is evicted although its process keeps running.
            ChangeKind::Accuse(member) => {
                self.schedule_removal(Leaver { member, is_gone: true });
                Sometimes::Accused
            }
            ChangeKind::Cancel => {
                self.cancels.store(true, Ordering::Relaxed);
                return;
            }
            // `fit` removes these.
            ChangeKind::KillJoiner | ChangeKind::Client(_) => return,
        };
        self.recorder.sometimes(event);
    }

    /// Drives all pending changes, forever.
    pub async fn run(self: Arc<Self>) {
        loop {
            sleep(POLL_INTERVAL).await;

            if self.recorder.is_load_over.load(Ordering::Relaxed) {
                self.cluster.follow_advice();
            }
            self.cluster.restart_exited();
            self.cluster.restart_joiners();

            let must_cancel = self.cancels.swap(false, Ordering::Relaxed);
            if must_cancel {
                self.cancel().await;
            }

            // The request is repeated at every poll, even after a node has accepted it.
            for leaver in self.leavers() {
                for node in self.cluster.nodes() {
                    let is_accepted = self.request_removal(node, leaver).await;
                    if is_accepted {
                        break;
                    }
                }
            }
        }
    }

    /// Requests the scenario's later reconfigurations, each until a node accepts it or the load ends. Zones stay as they
    /// are, because a node with another `--zone` would not restart.
    pub async fn reconfigure(&self, scenario: &Scenario, load: Instant) {
        let end = load + Duration::from_millis(scenario.heal_at_ms);
        let mut later = Vec::from_iter(&scenario.cluster.tuning.reconfigurations);
        // The nodes have started with the first rebalance as their options.
        if let Some(first) = later.iter().position(|it| !it.raises_limits()) {
            later.remove(first);
        }

        for Reconfiguration { at_ms, kind } in later {
            sleep_until(end.min(load + Duration::from_millis(*at_ms))).await;
            let command = reconfiguration_command(kind, scenario.cluster.nodes);

            let words: Vec<&str> = command.split(' ').collect();
            for node in self.cluster.nodes().into_iter().cycle() {
                if Instant::now() >= end {
                    break;
                }

                let answer = self.request(node, &words).await;
                if matches!(answer, Some(Reply::Bulk(_) | Reply::Simple(_))) {
                    self.recorder.narrate("change", format!("n{node} accepts {command}"));
                    break;
                }
                sleep(POLL_INTERVAL).await;
            }
        }
    }

    /// Cancels the change in progress, if any.
    async fn cancel(&self) {
        for node in self.cluster.nodes() {
            if let Some(answer) = self.request(node, &["RING", "CANCEL"]).await {
                self.recorder.log(format!("n{node} replies {answer:?} to RING CANCEL"));
                if let Reply::Simple(_) = answer {
                    return self.recorder.sometimes(Sometimes::Cancelled);
                }
            }
        }
    }

    /// Sends a leave or eviction to a node. Returns whether the node accepted it.
    async fn request_removal(&self, node: u32, Leaver { member, is_gone }: Leaver) -> bool {
        let id = NodeId(member).to_string();
        let parts: &[&str] =
            if is_gone { &["RING", "EVICT", &id, "FORCE"] } else { &["RING", "LEAVE", &id] };
        let Some(mut connection) = self.connect(node).await else { return false };
        let answer = connection.request(parts).await;

        let mut begun_leaves = self.begun_leaves.lock().expect("the lock is not poisoned");
        if !is_gone && !matches!(answer, Some(Reply::Error(_))) {
            begun_leaves.insert(member);
        }
        let Some(answer) = answer else { return false };
        self.recorder.log(format!("n{node} replies {answer:?} to {}", parts.join(" ")));

        // These refusals are final. After any other error, the operator tries again.
        if let Reply::Error(error) = &answer
            && (self.leaves_too_few(error, member) || is_for_memory(error))
        {
            self.recorder.sometimes(Sometimes::Refused);
            self.with(|leavers| leavers.retain(|leaver| leaver.member != member));
            self.cluster.may_leave(member, begun_leaves.contains(&member));
        }

        let is_accepted = !matches!(answer, Reply::Error(_));
        // Only a leave allows the process to exit. An evicted process may rejoin as a new member.
        if is_accepted && !is_gone {
            self.cluster.may_leave(member, true);
        }
        is_accepted
    }

    /// Returns whether an error reply rejects a member's removal because too few members would remain.
    fn leaves_too_few(&self, reply: &str, member: u32) -> bool {
        // The reply is only text, so it is compared with the text of every such error.
        let replication = self.replication;
        let too_few = (0..replication).map(|stay| ChangeError::TooFew { stay, replication });
        let mut errors = too_few.chain([ChangeError::Last(NodeId(member))]);
        errors.any(|error| reply.ends_with(&error.to_string()))
    }

    async fn connect(&self, node: u32) -> Option<Connection> {
        Connection::open(self.cluster.server(node)?, &self.recorder, self.client_timeout).await
    }

    async fn request(&self, node: u32, parts: &[&str]) -> Option<Reply> {
        self.connect(node).await?.request(parts).await
    }

    /// Checks that the ring changes are complete on every node.
    pub async fn check_changes_complete(&self) -> Result<(), Complaint> {
        let mut epochs = Vec::new();
        for node in self.cluster.nodes() {
            let parsed = match self.request(node, &["RING"]).await {
                Some(Reply::Bulk(text)) => serde_json::from_str::<Value>(&text).ok(),
                _ => None,
            };
            let Some(ring) = parsed else { return Err(format!("n{node} does not report a ring")) };

            if ring["joint"] != Value::Bool(false) {
                return Err(format!("n{node} is on a joint ring: {}", ring["epoch"]));
            }
            if ring["awaits_zones"] == Value::Bool(true) {
                return Err(format!("n{node} has not applied its zone"));
            }

            let members = ring["members"].as_array().cloned().unwrap_or_default();
            let is_member =
                |id: u32| members.iter().any(|member| member["id"] == NodeId(id).to_string());
            if let Some(leaver) =
                self.leavers().iter().find(|candidate| is_member(candidate.member))
            {
                return Err(format!("n{} is still a member according to n{node}", leaver.member));
            }
            epochs.push(ring["epoch"].clone());
        }

        let is_same = epochs.windows(2).all(|two| two[0] == two[1]);
        require(is_same, || format!("the nodes are on rings {epochs:?}"))
    }
}

/// Returns the `RING` command for a reconfiguration of a cluster with this many initial nodes.
fn reconfiguration_command(kind: &ReconfigurationKind, nodes: u32) -> String {
    match kind {
        ReconfigurationKind::Rebalance(_) | ReconfigurationKind::Weights(_) => {
            let weight = |node| Some(format!(" WEIGHT {node} {}", kind.placement(node)?.weight));
            let weights: String = (1..=nodes).filter_map(weight).collect();
            format!("RING REBALANCE{weights}")
        }
        ReconfigurationKind::RaiseLimits(Limits { key, value }) => {
            format!("RING LIMITS MAX-KEY {key} MAX-VALUE {value}")
        }
    }
}
