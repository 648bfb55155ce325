//! The simulated operator. It requests ring changes, starts joining processes, and stops those that have been released.
//! The nodes make all decisions.
//!
//! The harness drives it through the [`Operator`] trait. A former member is *released* once it may stop. An
//! *instance id* distinguishes processes at the same address. Times are microseconds since the start of the run,
//! and `tally.sometimes` records that the run has reached a case of interest.

mod convergence;
mod evictions;
mod permanent_failures;
mod reconfiguration;
mod requests;
mod schedule;
mod verdicts;

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
};

use kv::{
    core::{
        env::Entry,
        node_map::NodeMap,
        quorum::Level,
        ring::{Change, Joiner, MemberState, Ring},
        types::{Epoch, Key, NodeId},
    },
    node::durability::recovery::Recovered,
};
use sim_engine::{
    Random,
    low_level::{
        fault::FaultKind,
        operator::{HasOperator, Operator},
        world::World,
    },
};

use self::{
    reconfiguration::Reconfigurations,
    schedule::{Death, FIRST_INSTANCE, PendingChange, Schedule},
    verdicts::Verdicts,
};
use crate::{
    coverage::Sometimes,
    generate,
    properties::evidence,
    scenario::{Action, Cluster, Scenario},
    system::{Done, Store, inspect, journal_view::OnDisk},
};

/// The interval at which the operator polls the cluster, in microseconds.
const POLL_INTERVAL_US: u64 = 20_000;
/// The delay before a change that has not taken effect is requested again, in microseconds.
const RETRY_INTERVAL_US: u64 = 300_000;
/// The maximum number of evicted processes that rejoin in one run.
const MAX_REJOINS: usize = 8;
/// The maximum lifetime of a joiner that is marked to die, in microseconds.
const DOOMED_WITHIN_US: u64 = 300_000;
/// The levels that must remain available while some nodes are cut off.
const PARTITION_LEVELS: [Level; 4] =
    [Level::One, Level::Session, Level::Quorum, Level::Linearizable];
/// The number of probe periods that members get to detect a death.
const DETECTION_PERIODS: u64 = 20;

/// The simulated operator.
pub struct StoreOperator {
    /// The initial ring.
    first: Arc<Ring>,
    /// The newest ring that is durable on any node.
    newest: Arc<Ring>,
    /// The changes of membership that have not yet taken effect.
    pending: Vec<PendingChange>,
    /// The changes of zones, weights and limits.
    reconfigurations: Reconfigurations,
    /// The permanent failures that are still to come.
    deaths: Vec<Death>,
    /// The number of future joiners that die soon after joining.
    doomed: usize,
    /// The nodes that failed permanently.
    died: BTreeSet<NodeId>,
    /// The nodes whose removal the operator requested. Any other evicted node was evicted by its peers.
    removal_requested: BTreeSet<NodeId>,
    /// The addresses of all past and present members.
    addresses: BTreeMap<NodeId, String>,
    /// The instance ids of all past and present members.
    instances: BTreeSet<u64>,
    /// The number of evicted processes that may still rejoin.
    rejoins_left: usize,
    /// Whether members evict dead peers automatically.
    evicts: bool,
    /// The time that the operator waits for an automatic eviction.
    eviction_wait_us: u64,
    /// When the faults heal.
    heal_at_us: u64,
    /// The instance id of the next process that rejoins.
    next_instance: u64,
    /// The records salvaged from corrupt journals, by the instance id of the rejoining process.
    salvaged: BTreeMap<u64, Vec<Entry>>,
    /// Whether polling has started.
    is_polling: bool,
    random: Random,
    /// The contents of each lost disk.
    disks_lost: BTreeMap<NodeId, OnDisk>,
    /// The peers that each node has seen alive in this phase.
    seen_alive: BTreeMap<NodeId, NodeMap<()>>,
    /// Whether failure detection is on.
    detects: bool,
    /// Whether conditional commands must succeed once the faults are healed.
    audits_increments: bool,
    /// The check of the failure detectors, if it applies to the scenario.
    verdicts: Option<Verdicts>,
    /// Whether a client will enable conditional writes.
    expects_upgrade: bool,
}

impl StoreOperator {
    fn of(scenario: &Scenario) -> Self {
        let first = Arc::new(first_ring(&scenario.cluster));
        let Schedule { mut pending, deaths, doomed } = Schedule::of(scenario);

        // If members evict dead peers automatically, give them time to do so first.
        let config = &scenario.cluster.config;
        let evicts = config.detect_every.0 > 0 && config.evict_after.0 > 0;
        let eviction_wait_us = if evicts {
            DETECTION_PERIODS * config.detect_every.0 + 2 * config.evict_after.0
        } else {
            0
        };
        for eviction in pending.iter_mut().filter(|change| change.is_dead) {
            eviction.at += eviction_wait_us;
        }

        let newest = first.clone();
        let random = Random::new(scenario.seed, "operator");
        // The schedule has reserved one instance id for each of its changes.
        let next_instance = FIRST_INSTANCE + scenario.changes.len() as u64;
        Self {
            first,
            newest,
            pending,
            reconfigurations: Reconfigurations::of(scenario),
            deaths,
            doomed,
            died: BTreeSet::new(),
            removal_requested: BTreeSet::new(),
            addresses: BTreeMap::new(),
            instances: BTreeSet::new(),
            rejoins_left: MAX_REJOINS,
            evicts,
            eviction_wait_us,
            heal_at_us: scenario.heal_at_ms * 1_000,
            next_instance,
            salvaged: BTreeMap::new(),
            is_polling: false,
            random,
            disks_lost: BTreeMap::new(),
            seen_alive: BTreeMap::new(),
            detects: config.detect_every.0 > 0,
            audits_increments: generate::fits_conditional_command(scenario),
            verdicts: Verdicts::of(scenario),
            expects_upgrade: scenario.operations.iter().any(|op| op.action.is_conditional()),
        }
    }

    /// Returns the initial ring.
    pub fn first(&self) -> &Arc<Ring> {
        &self.first
    }

    /// Returns the newest ring that is durable on any node.
    pub fn current(&self) -> &Arc<Ring> {
        &self.newest
    }

    /// Returns whether all requested changes are done and none is in progress.
    pub fn is_done(&self) -> bool {
        let is_idle = self.pending.is_empty() && self.reconfigurations.queue.is_empty();
        is_idle && self.deaths.is_empty() && !self.newest.is_joint()
    }

    /// Stops the processes that have been released.
    fn stop_released(&mut self, world: &mut World<Store>) {
        for node in world.hosts.nodes().map(NodeId) {
            if inspect(&world.hosts, node, |node| node.is_released()) == Some(true) {
                world.tally.sometimes(Sometimes::Released);
                world.look(|invariants, context| invariants.released(context.hosts, node));
                world.retire(node.0);
                self.rejoin(node, world);
            }
        }
    }

    /// Advances to the newest durable ring, one epoch at a time, so that each transition is counted.
    fn follow_rings(&mut self, world: &mut World<Store>) {
        while let Some(ring) = world.watch.rings.at(Epoch(self.newest.epoch().0 + 1)).cloned() {
            self.instances.extend(ring.members().values().map(|member| member.instance));
            let event = if ring.is_joint() { Sometimes::JointRing } else { Sometimes::FinalRing };
            world.tally.sometimes(event);
            self.count_evictions(&ring, world);
            reconfiguration::count_events(&self.newest, &ring, world);
            self.newest = ring;
        }
    }

    /// Starts a process for each new member.
    fn start_joiners(&mut self, world: &mut World<Store>) {
        // Ids ascend, so the members above the last host have no process yet.
        let last = world.hosts.nodes().last().map(NodeId);
        let joined = self.newest.members().keys().filter(|id| Some(**id) > last);
        for node in joined.copied().collect::<Vec<_>>() {
            world.tally.sometimes(Sometimes::Joined);

            let instance = self.newest.members()[&node].instance;
            let salvaged = self.salvaged.remove(&instance).unwrap_or_default();
            if !salvaged.is_empty() {
                world.tally.sometimes(Sometimes::CameBackDamaged);
            }
            world.join(node.0, self.newest.clone(), salvaged);

            if self.doomed > 0 {
                self.doomed -= 1;
                self.schedule_death(node, world.at());
            }
        }
    }

    /// Schedules the death of a joiner, usually before it has pulled all its slots.
    fn schedule_death(&mut self, node: NodeId, now: u64) {
        let at = now + self.random.random_range(0..DOOMED_WITHIN_US);
        self.deaths.push(Death { at, node });
        self.pending.push(PendingChange::evict_dead(node, at + self.eviction_wait_us));
    }

    /// Counts automatic evictions: members that left the ring without a request from the operator.
    fn count_evictions(&mut self, ring: &Ring, world: &mut World<Store>) {
        for (id, member) in self.newest.members() {
            self.addresses.entry(*id).or_insert_with(|| member.address.clone());

            let was_evicted =
                member.state == MemberState::Evicted && !ring.members().contains_key(id);
            if was_evicted && !self.removal_requested.contains(id) {
                let event = if self.died.contains(id) {
                    Sometimes::EvictedDead
                } else {
                    Sometimes::EvictedAlive
                };
                world.tally.sometimes(event);
            }
        }
    }

    /// Makes an evicted process rejoin, unless the operator requested its removal.
    fn rejoin(&mut self, node: NodeId, world: &mut World<Store>) {
        if self.removal_requested.contains(&node) || self.rejoins_left == 0 {
            return;
        }
        let Some(address) = self.addresses.get(&node).cloned() else { return };

        self.rejoins_left -= 1;
        world.tally.sometimes(Sometimes::JoinedAnew);
        let change = Change::Join(Joiner::new(address, self.next_instance));
        self.next_instance += 1;
        self.pending.push(PendingChange::new(change, world.at()));
    }
}

/// Forms the ring on which the initial members start.
fn first_ring(cluster: &Cluster) -> Ring {
    let addresses: Vec<String> = (1..=cluster.nodes).map(|n| format!("node{n}:1")).collect();
    let ring = Ring::form(&addresses, cluster.replication, cluster.slots)
        .and_then(|ring| ring.with_limits(cluster.config.limits))
        .expect("the cluster was validated when the scenario was parsed");
    if cluster.tuning.spread_tokens { ring.with_spread_tokens() } else { ring }
}

impl HasOperator for Store {
    type Operator = StoreOperator;
    const CONVERGENCE: &str = "P1";
}

impl Operator<Store> for StoreOperator {
    fn new(scenario: &Scenario) -> Self {
        Self::of(scenario)
    }

    /// Returns the ring on which the initial members start.
    fn birth(&self) -> Arc<Ring> {
        self.first.clone()
    }

    /// Returns the time of the first poll, or `None` if nothing needs one.
    fn first_look(&self) -> Option<u64> {
        let polls_from_start = self.evicts
            || self.verdicts.is_some()
            || self.expects_upgrade
            || !self.reconfigurations.queue.is_empty();
        if polls_from_start {
            return Some(0);
        }

        let changes = self.pending.iter().map(|change| change.at);
        let deaths = self.deaths.iter().map(|death| death.at);
        changes.chain(deaths).min()
    }

    /// Polls the cluster, and returns the nodes that now fail permanently.
    fn look(&mut self, world: &mut World<Store>, is_partitioned: bool) -> Vec<u32> {
        let now = world.at();
        let before = self.newest.epoch();
        self.is_polling = true;

        self.stop_released(world);
        self.follow_rings(world);
        self.start_joiners(world);
        if let Some(verdicts) = &mut self.verdicts {
            verdicts.check(world, &self.newest);
        }

        let dead = self.take_due_failures(now);
        self.reconfigure(world);
        if !self.pending.is_empty() {
            self.request_changes(world);
        }

        world.wake_operator(now + POLL_INTERVAL_US);
        if self.newest.epoch() > before && is_partitioned {
            world.tally.sometimes(Sometimes::ChangedAcross);
        }
        dead.into_iter().map(|node| node.0).collect()
    }

    fn died(&mut self, world: &mut World<Store>, node: u32) {
        let id = NodeId(node);
        if let Some(member) = self.newest.members().get(&id) {
            let event = if member.state == MemberState::Joining {
                Sometimes::JoinerDied
            } else if self.newest.members().len() == 3 {
                Sometimes::OneOfThreeDied
            } else {
                Sometimes::MemberDied
            };
            world.tally.sometimes(event);
        }

        self.note_lost_disk(world, id);
        world.watch.never_starts(id);
    }

    fn may_lose(&self, node: u32) -> bool {
        self.tolerates_loss_of(NodeId(node))
    }

    /// Handles a corrupt journal as the server does (`kv/src/server/storage/data_dir/mod.rs`): the process rejoins
    /// as a new member, starting with the salvaged records.
    fn damaged(&mut self, world: &mut World<Store>, node: u32, readable: Vec<Entry>) {
        let id = NodeId(node);
        self.died.insert(id);
        let Some(member) = self.newest.members().get(&id) else { return };

        let at = world.at();
        let instance = self.next_instance;
        self.next_instance += 1;
        let join = Change::Join(Joiner::new(member.address.clone(), instance));
        self.pending.push(PendingChange::evict_dead(id, at));
        self.pending.push(PendingChange::new(join, at));

        let is_alone = false;
        let recovered = Recovered::replay(readable).without_identity(is_alone);
        let mut entries = Vec::new();
        recovered.salvaged_entries(|entry| entries.push(entry));
        self.salvaged.insert(instance, entries);

        if !self.is_polling {
            world.wake_operator(at);
        }
    }

    /// Counts a client's request that reaches a shard with an outdated ring.
    fn asked(&mut self, world: &mut World<Store>, node: u32, action: &Action) {
        let key = Key::trusted(action.key());
        let epoch_of = |node: &kv::node::Node<_>| node.inspect_key(&key, |shard| shard.epoch());
        let Some(epoch) = inspect(&world.hosts, NodeId(node), epoch_of) else { return };

        let epochs_behind = self.newest.epoch().0.saturating_sub(epoch.0);
        match epochs_behind {
            0 => {}
            1 => world.tally.sometimes(Sometimes::RingBehind),
            _ => world.tally.sometimes(Sometimes::RingsBehind),
        }
    }

    fn fault_began(&mut self, world: &mut World<Store>, kind: &FaultKind) {
        if *kind == FaultKind::CrashAll {
            let at = world.at();
            let World { hosts, watch, .. } = &mut *world;
            watch.all_crash(at, hosts.that_go_on().map(NodeId));
        }

        if self.newest.is_joint() {
            world.tally.sometimes(Sometimes::FaultWhileJoint);
        }
    }

    fn planned_fault_began(&mut self, fault: &sim_engine::low_level::plan::PlannedFault) {
        if let Some(verdicts) = &mut self.verdicts {
            verdicts.disturb(fault);
        }
    }

    fn compares_replicas(&self) -> bool {
        true
    }

    fn phase_began(&mut self) {
        self.seen_alive.clear();
    }

    /// Returns why the cluster has not converged, or `None` if it has.
    fn unsettled(&mut self, world: &World<Store>) -> Option<String> {
        self.convergence_blocker(&world.hosts)
    }

    fn unsettled_without(&mut self, world: &World<Store>, cut_off: &[u32]) -> Option<String> {
        // While a change waits for the cut-off nodes, the others must serve but need not converge.
        let ring = self.current();
        if ring.is_joint() {
            return None;
        }
        evidence::difference(&world.hosts, ring, |node| !cut_off.contains(&node.0))
    }

    /// Returns the requests that must succeed while some nodes are cut off, each with the node that receives it.
    fn audit_without(&self, history: &[Done], cut_off: &[u32]) -> Vec<(u32, Action)> {
        if !self.must_serve_without(cut_off) {
            return Vec::new();
        }
        let is_reachable = |node: &NodeId| !cut_off.contains(&node.0);
        self.audit_requests(history, is_reachable, "the others", &PARTITION_LEVELS)
    }

    fn audit(&self, _: &World<Store>, history: &[Done]) -> Vec<(u32, Action)> {
        self.audit_requests(history, |_| true, "all", &Level::EVERY)
    }

    fn may_be_audited(&self, node: u32) -> bool {
        self.newest.members().contains_key(&NodeId(node))
    }

    /// Counts the runs in which a flapping node was not evicted.
    fn over(&mut self, world: &mut World<Store>, flapped: &[&FaultKind]) {
        let stays = |node: &u32| self.newest.members().contains_key(&NodeId(*node));
        let all_stay = |kind: &&FaultKind| kind.nodes().iter().all(stays);
        if flapped.iter().any(all_stay) && world.setup().config.evict_after.0 > 0 {
            world.tally.sometimes(Sometimes::FlappingStayed);
        }
    }
}
