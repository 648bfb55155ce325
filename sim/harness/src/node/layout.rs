//! The roles of a test together with their sizes in a run, and the faults that they permit.

use std::ops::Range;

use sim_engine::{
    input::{
        fault::FaultKind,
        fault_table::{FaultName, RoleRule},
    },
    platform::topology::{NodeId, Topology},
};

use super::role::{Purpose, RoleOptions};

/// The roles of one run.
pub struct Layout<'a> {
    /// The options of each role.
    pub roles: &'a [RoleOptions],
    /// The hosts of each role.
    pub topology: Topology,
    /// The role that takes the requests, if any.
    pub entry_role: Option<usize>,
}

impl Layout<'_> {
    /// Returns the options of a host's role.
    pub fn role_of(&self, node: NodeId) -> Option<&RoleOptions> {
        self.roles.get(self.topology.role_of(node)?)
    }

    /// Returns the hosts that have a purpose. The range is empty if none has.
    pub fn hosts_for(&self, purpose: Purpose) -> Range<NodeId> {
        let count = |is_counted: &dyn Fn(Purpose) -> bool| -> u32 {
            let roles = self.roles.iter().zip(&self.topology.0);
            roles.filter(|(role, _)| is_counted(role.purpose)).map(|(_, size)| size.hosts()).sum()
        };

        // Roles are sorted by purpose, so these hosts follow those of all earlier purposes.
        let start = 1 + count(&|other| other < purpose);
        let end = 1 + count(&|other| other <= purpose);
        start..end
    }

    /// Returns the initial nodes of each role of the system under test.
    pub fn tested_roles(&self) -> Vec<Vec<NodeId>> {
        let tested = (0..self.roles.len()).filter(|role| self.roles[*role].is_under_test());
        tested.map(|role| self.topology.initial(role).collect()).collect()
    }

    /// Returns whether all connections are between peers.
    pub fn has_one_role(&self) -> bool {
        self.tested_roles().len() == 1 && self.clients().is_empty()
    }

    /// Returns the initial nodes under test that may crash.
    pub fn crashable_servers(&self) -> Vec<NodeId> {
        self.tested_roles().into_iter().flatten().filter(|node| self.may_crash(*node)).collect()
    }

    /// Returns the hosts of client programs, of test commands and of the test's own clients.
    pub fn clients(&self) -> Vec<NodeId> {
        let is_client = |role: &RoleOptions| {
            role.is_client()
                || !role.is_under_test()
                    && role.duties.tasks.iter().any(|task| task.kind.is_driver())
        };
        let roles = (0..self.roles.len()).filter(|role| is_client(&self.roles[*role]));
        roles.flat_map(|role| self.topology.initial(role)).collect()
    }

    /// Returns the number of servers, which are the first hosts.
    pub fn servers(&self) -> u32 {
        self.hosts_for(Purpose::Server).end - 1
    }

    /// Returns the hosts that take the requests.
    pub fn entry_hosts(&self) -> Range<NodeId> {
        self.entry_role.map_or(1..1, |role| self.topology.hosts(role))
    }

    /// Returns the role that is most likely to run a consensus protocol: the largest of those that can crash.
    pub(crate) fn main_role(&self) -> usize {
        let servers =
            self.roles.iter().enumerate().filter(|(_, role)| role.purpose == Purpose::Server);
        let main =
            servers.max_by_key(|(index, role)| (!role.is_reliable, self.topology.0[*index].nodes));
        main.map_or(0, |(index, _)| index)
    }

    /// Maps any node to one that takes requests. Shrinking and fuzzing choose nodes without regard to roles.
    pub fn route(&self, node: NodeId) -> NodeId {
        let hosts = self.entry_hosts();
        if hosts.is_empty() || hosts.contains(&node) {
            return node;
        }
        hosts.start + node.saturating_sub(1) % (hosts.end - hosts.start)
    }

    /// Returns whether a fault may crash a host.
    pub fn may_crash(&self, node: NodeId) -> bool {
        self.role_of(node).is_none_or(|role| !role.is_reliable && !role.is_fault_free())
    }

    /// Returns whether a fault may pause a host.
    pub fn may_pause(&self, node: NodeId) -> bool {
        !self.role_of(node).is_some_and(RoleOptions::is_fault_free)
    }

    /// Returns whether requests may be diverted to a node. Those of the test's own clients go where the clients send them.
    fn may_attract_requests(&self, node: NodeId) -> bool {
        self.entry_hosts().contains(&node) && self.hosts_for(Purpose::Client).is_empty()
    }

    /// Returns whether the roles permit a fault of this type on all of `nodes`.
    fn permits(&self, fault: FaultName, nodes: &[NodeId]) -> bool {
        nodes.iter().all(|&node| match fault.row().roles {
            RoleRule::Any | RoleRule::Converted => true,
            RoleRule::Crashable => self.may_crash(node),
            RoleRule::Pausable => self.may_pause(node),
            RoleRule::Entry => self.may_attract_requests(node),
        })
    }

    /// Returns the part of a fault that the roles permit, if any.
    pub(crate) fn restrict(&self, kind: FaultKind) -> Option<FaultKind> {
        let crash = |mut nodes: Vec<NodeId>| {
            nodes.retain(|node| self.may_crash(*node));
            (!nodes.is_empty()).then_some(FaultKind::Crash(nodes))
        };

        match kind {
            FaultKind::Crash(nodes) => crash(nodes),
            FaultKind::CrashAll => crash(self.hosts_for(Purpose::Server).collect()),
            FaultKind::Stall(node) if !self.may_pause(node) => None,
            FaultKind::Stall(node) if !self.may_attract_requests(node) => {
                Some(FaultKind::Pause(node))
            }
            _ => self.permits(kind.fault_name(), &kind.nodes()).then_some(kind),
        }
    }
}
