//! Administrative steps: their generation, and the rules that keep them within the test's budgets.

use std::{collections::BTreeSet, fmt};

use serde::{Deserialize, Serialize};
use sim_engine::{
    explore::swarm::pick,
    input::scenario::{AdminOperation, ScheduledAdminOperation},
    platform::topology::{NodeId, Topology},
    util::{random::Random, sort},
};

use super::role::RoleOptions;

/// The maximum number of steps that a seed generates.
const MAX_STEPS: u32 = 5;

/// An administrative step of a plan.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum AdminStep {
    /// Starts a spare, and then runs `on_add`.
    Add(NodeId),
    /// Runs `on_remove`, and then stops the node for good.
    Remove(NodeId),
    /// Stops the node for good, and then runs `on_remove`.
    Fail(NodeId),
    /// Restarts the node with an empty disk, and then runs `on_wipe`.
    Wipe(NodeId),
    /// Runs the test's step of this name, with a number to choose by.
    Custom(String, u32),
    /// Starts the action or the test command of this name on a node. Other steps do not wait for its end.
    Task(String, NodeId),
}

impl AdminStep {
    pub(crate) const ADD: &str = "add";
    pub(crate) const REMOVE: &str = "remove";

    /// Returns the name under which a sweep counts the step.
    pub fn name(&self) -> &str {
        match self {
            Self::Add(_) => Self::ADD,
            Self::Remove(_) => Self::REMOVE,
            Self::Fail(_) => "permanent failure",
            Self::Wipe(_) => "wipe",
            Self::Custom(name, _) | Self::Task(name, _) => name,
        }
    }
}

impl AdminOperation for AdminStep {
    fn node(&self) -> Option<NodeId> {
        match *self {
            Self::Add(node)
            | Self::Remove(node)
            | Self::Fail(node)
            | Self::Wipe(node)
            | Self::Task(_, node) => Some(node),
            Self::Custom(..) => None,
        }
    }
}

impl fmt::Display for AdminStep {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Add(node) => write!(f, "add n{node}"),
            Self::Remove(node) => write!(f, "remove n{node}"),
            Self::Fail(node) => write!(f, "lose n{node} for good"),
            Self::Wipe(node) => write!(f, "wipe the disk of n{node}"),
            Self::Task(name, node) => write!(f, "run {name:?} on n{node}"),
            Self::Custom(name, choice) => write!(f, "{name} ({choice})"),
        }
    }
}

/// The state of one role.
struct RoleState {
    members: BTreeSet<NodeId>,
    spares: BTreeSet<NodeId>,
    /// The size below which no node is removed, or `None` if none ever is.
    min_members: Option<usize>,
    wipes_left: u32,
    failures_left: u32,
}

/// The members of a cluster, and what is left of its budgets.
pub(crate) struct Membership(Vec<RoleState>);

impl Membership {
    /// Creates the initial state. A run that keeps nodes cut off after healing has no budget for losing others.
    pub(crate) fn new(roles: &[RoleOptions], topology: &Topology, may_lose_nodes: bool) -> Self {
        let state_of = |(index, role): (usize, &RoleOptions)| RoleState {
            members: sort::set(topology.initial(index)),
            spares: sort::set(topology.spares(index)),
            min_members: role.on_remove.as_ref().map(|_| *role.sizes.start() as usize),
            wipes_left: if may_lose_nodes { role.wipes } else { 0 },
            failures_left: if may_lose_nodes { role.permanent_failures } else { 0 },
        };
        Self(roles.iter().enumerate().map(state_of).collect())
    }

    pub(crate) fn is_member(&self, node: NodeId) -> bool {
        self.0.iter().any(|role| role.members.contains(&node))
    }

    /// Returns the steps on nodes that are possible now, in groups of one kind and role.
    fn possible_steps(&self) -> Vec<Vec<AdminStep>> {
        let mut groups = Vec::new();
        for role in &self.0 {
            let on_members =
                |step: fn(NodeId) -> AdminStep| role.members.iter().copied().map(step).collect();
            if !role.spares.is_empty() {
                groups.push(role.spares.iter().copied().map(AdminStep::Add).collect());
            }
            if role.min_members.is_some_and(|min| role.members.len() > min) {
                groups.push(on_members(AdminStep::Remove));
            }
            if role.failures_left > 0 && role.members.len() > 1 {
                groups.push(on_members(AdminStep::Fail));
            }
            if role.wipes_left > 0 && !role.members.is_empty() {
                groups.push(on_members(AdminStep::Wipe));
            }
        }
        groups
    }

    /// Returns whether a step is possible. Shrinking may have removed one that it depends on.
    pub(crate) fn allows(&self, step: &AdminStep) -> bool {
        step.node().is_none() || self.possible_steps().iter().any(|group| group.contains(step))
    }

    pub(crate) fn apply(&mut self, step: &AdminStep) {
        let Some(node) = step.node() else { return };
        let has_node =
            |role: &&mut RoleState| role.members.contains(&node) || role.spares.contains(&node);
        let Some(role) = self.0.iter_mut().find(has_node) else { return };

        match step {
            AdminStep::Add(_) => {
                role.spares.remove(&node);
                role.members.insert(node);
            }
            AdminStep::Remove(_) => _ = role.members.remove(&node),
            AdminStep::Fail(_) => {
                role.members.remove(&node);
                role.failures_left = role.failures_left.saturating_sub(1);
            }
            AdminStep::Wipe(_) => role.wipes_left = role.wipes_left.saturating_sub(1),
            AdminStep::Custom(..) | AdminStep::Task(..) => {}
        }
    }

    /// Generates the steps of a run, with the test's own of the names `custom`.
    pub(crate) fn generate(
        mut self,
        custom: &[&str],
        load_ms: u64,
        random: &mut Random,
    ) -> Vec<ScheduledAdminOperation<AdminStep>> {
        let count = random.random_range(0..=MAX_STEPS);
        let mut times_ms: Vec<u64> = (0..count).map(|_| random.random_range(0..load_ms)).collect();
        sort::ascending(&mut times_ms);

        let mut steps = Vec::new();
        for at_ms in times_ms {
            let mut groups = self.possible_steps();
            for name in custom {
                groups.push(vec![AdminStep::Custom((*name).into(), random.random_range(0..1_000))]);
            }
            if groups.is_empty() {
                break;
            }

            // A group is picked first, so that a kind of step is no more likely for having many nodes.
            let kind = pick(&pick(&groups, random), random);
            self.apply(&kind);
            steps.push(ScheduledAdminOperation { at_ms, kind });
        }
        steps
    }
}
