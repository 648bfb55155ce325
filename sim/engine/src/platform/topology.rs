//! The roles of a run's nodes, and their names.

use std::ops::{Range, RangeInclusive};

use serde::{Deserialize, Serialize};

/// The number of a node. Nodes are numbered from 1.
pub type NodeId = u32;

/// The role of the nodes of `Sim::<N>::new()`, whose names are n1, n2, …
pub const DEFAULT_ROLE: &str = "n";

/// The size of a role in one run.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct RoleSize {
    pub name: String,
    /// The number of nodes that start with the run.
    pub nodes: u32,
    #[serde(default)]
    pub spares: u32,
    /// The names of its nodes, if the test has chosen them.
    #[serde(skip)]
    pub host_names: Vec<String>,
}

impl RoleSize {
    pub fn new(name: &str, nodes: u32, spares: u32) -> Self {
        Self { name: name.into(), nodes, spares, host_names: Vec::new() }
    }

    pub fn hosts(&self) -> u32 {
        self.nodes.saturating_add(self.spares)
    }
}

/// The roles of a run. Nodes are numbered role by role, and a role's spares follow its initial nodes.
#[derive(Clone)]
pub struct Topology(pub Vec<RoleSize>);

impl Topology {
    /// Creates the topology of a cluster that has only the default role.
    pub fn plain(nodes: u32) -> Self {
        Self(vec![RoleSize::new(DEFAULT_ROLE, nodes, 0)])
    }

    /// Returns the nodes of a role, with its spares.
    pub fn hosts(&self, role: usize) -> Range<u32> {
        let first = 1 + self.0[..role].iter().map(RoleSize::hosts).sum::<u32>();
        first..first + self.0[role].hosts()
    }

    /// Returns the nodes with which a role starts.
    pub fn initial(&self, role: usize) -> RangeInclusive<u32> {
        let first = self.hosts(role).start;
        first..=first + self.0[role].nodes - 1
    }

    pub fn spares(&self, role: usize) -> Range<u32> {
        self.initial(role).end() + 1..self.hosts(role).end
    }

    pub fn role_of(&self, node: u32) -> Option<usize> {
        (0..self.0.len()).find(|role| self.hosts(*role).contains(&node))
    }

    /// Finds a role by its name. The error lists the roles.
    pub fn find_role(&self, name: &str) -> Result<usize, String> {
        self.0.iter().position(|role| role.name.eq_ignore_ascii_case(name)).ok_or_else(|| {
            let names: Vec<_> = self.0.iter().map(|role| role.name.as_str()).collect();
            format!("there is no role named {name:?}; the roles are {}", names.join(", "))
        })
    }

    /// Returns the names of all nodes. A role's only node has the name of the role.
    pub fn names(&self) -> Vec<String> {
        let mut names = Vec::new();
        for role in &self.0 {
            if role.host_names.len() == role.hosts() as usize {
                names.extend_from_slice(&role.host_names);
            } else if role.hosts() == 1 && role.name != DEFAULT_ROLE {
                names.push(role.name.clone());
            } else {
                names.extend((1..=role.hosts()).map(|number| format!("{}{number}", role.name)));
            }
        }
        names
    }

    /// Resolves a host name: that of a role, which stands for its initial nodes, or that of one node. The error lists the hosts.
    pub fn resolve(&self, host: &str) -> Result<RangeInclusive<u32>, String> {
        if let Ok(role) = self.find_role(host) {
            return Ok(self.initial(role));
        }

        for (index, role) in self.0.iter().enumerate() {
            let is_named = |(number, _): &(u32, u32)| {
                host.eq_ignore_ascii_case(&format!("{}{number}", role.name))
            };
            if let Some((_, node)) = (1..).zip(self.hosts(index)).find(is_named) {
                return Ok(node..=node);
            }
        }
        Err(format!("there is no host named {host:?}; the hosts are {}", self.names().join(", ")))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn names_resolve_to_the_nodes_that_have_them() {
        let topology = Topology(vec![RoleSize::new("bucket", 1, 0), RoleSize::new("broker", 2, 1)]);
        assert_eq!(topology.names(), ["bucket", "broker1", "broker2", "broker3"]);

        for (node, name) in (1..).zip(topology.names()) {
            assert_eq!(topology.resolve(&name.to_uppercase()), Ok(node..=node));
        }
        assert_eq!(topology.resolve("broker"), Ok(2..=3));
        assert_eq!(topology.resolve("bucket1"), Ok(1..=1));
        assert!(topology.resolve("broker4").unwrap_err().ends_with("broker2, broker3"));
    }
}
