//! The roles of a test, apart from the types of their nodes.

use std::{collections::BTreeSet, ops::RangeInclusive};

use sim_engine::{
    input::scenario::validation::{Validation, invalid, within},
    platform::{
        site::{Config, ConfigValue},
        topology::{DEFAULT_ROLE, RoleSize, Topology},
    },
};

use super::{boxed_node::NodeType, task::Duties};

/// The maximum number of hosts in a run, with spares, clients and scripts.
pub(crate) const MAX_HOSTS: u32 = 100;
/// The maximum length of a role's name, which is that of a label in DNS with room for a number.
const MAX_NAME_BYTES: usize = 60;

/// The purpose of a role's hosts. Roles are kept in this order.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
#[cfg_attr(not(feature = "async"), allow(dead_code, reason = "all but servers run async code"))]
pub enum Purpose {
    /// The system under test.
    Server,
    /// The test's own clients.
    Client,
    /// The host of the administrative steps.
    Admin,
    /// The host of the test's script.
    Script,
}

/// What the harness knows of the program of a role.
#[derive(Clone, Debug, Default)]
pub struct ProgramTraits {
    /// A hash of its executables, its command and its files.
    pub fingerprint: u64,
    /// Whether it has a newer executable.
    pub has_upgrade: bool,
    /// Whether it is a client of the others.
    pub is_client: bool,
    /// Why it cannot run, if that is known beforehand.
    pub mistake: Option<String>,
}

/// The options of one role.
#[derive(Clone)]
pub struct RoleOptions {
    /// The name that the test has given it.
    pub name: String,
    pub(crate) node_type: NodeType,
    pub(crate) purpose: Purpose,
    /// The numbers of nodes from which a seed chooses.
    pub sizes: RangeInclusive<u32>,
    pub(crate) spares: u32,
    /// Whether its nodes never crash.
    pub(crate) is_reliable: bool,
    /// The number of its nodes without which the rest must serve.
    pub tolerated: u32,
    /// The numbers of its nodes that may lose their disks in a run, and that may fail for good.
    pub(crate) wipes: u32,
    pub(crate) permanent_failures: u32,
    pub(crate) configs: Vec<Config>,
    /// The test's code for the administrative steps.
    pub(crate) on_add: Option<ConfigValue>,
    pub(crate) on_remove: Option<ConfigValue>,
    pub(crate) on_wipe: Option<ConfigValue>,
    /// The program that its nodes run, if they do.
    pub program: Option<ProgramTraits>,
    /// Its tasks, and its place in the order of starts.
    pub duties: Duties,
}

impl RoleOptions {
    pub(crate) fn new(name: &str, node_type: NodeType, sizes: RangeInclusive<u32>) -> Self {
        Self {
            name: name.into(),
            node_type,
            purpose: Purpose::Server,
            sizes,
            spares: 0,
            is_reliable: false,
            tolerated: 0,
            wipes: 0,
            permanent_failures: 0,
            configs: Vec::new(),
            on_add: None,
            on_remove: None,
            on_wipe: None,
            program: None,
            duties: Duties::default(),
        }
    }

    pub(crate) fn is_default(&self) -> bool {
        self.name == DEFAULT_ROLE
    }

    /// Returns whether its nodes are clients of the others.
    pub fn is_client(&self) -> bool {
        self.purpose == Purpose::Client
            || self.program.as_ref().is_some_and(|program| program.is_client)
    }

    /// Returns whether the role is a part of the system under test.
    pub fn is_under_test(&self) -> bool {
        let is_helper = self.duties.has_no_server && self.is_reliable;
        self.purpose == Purpose::Server && !self.is_client() && !is_helper
    }

    /// Returns whether the role's hosts are exempt from the faults of a single node, and not only from crashes.
    pub(crate) fn is_fault_free(&self) -> bool {
        matches!(self.purpose, Purpose::Admin | Purpose::Script)
    }

    pub(crate) fn size(&self, nodes: u32) -> RoleSize {
        RoleSize::new(&self.name, nodes, self.spares)
    }

    /// Describes the options, so that the shards of a sweep can be compared.
    pub(crate) fn identity(&self) -> String {
        let Self { name, node_type, sizes, is_reliable, .. } = self;
        let counts = [self.spares, self.tolerated, self.wipes, self.permanent_failures];
        format!("{name}: {} {sizes:?} {is_reliable} {counts:?}", node_type.name)
    }

    fn validate(&self) -> Validation {
        let Self { name, sizes, .. } = self;
        let is_label = name.starts_with(|first: char| first.is_ascii_alphabetic())
            && name.bytes().all(|byte| byte.is_ascii_alphanumeric() || b"-_".contains(&byte))
            && name.len() <= MAX_NAME_BYTES;
        let is_number = name.strip_prefix(DEFAULT_ROLE).is_some_and(|it| it.parse::<u32>().is_ok());
        if !is_label || is_number || name.eq_ignore_ascii_case("localhost") {
            return invalid(format!(
                "{name:?} cannot name a role: use a letter and then letters, digits, `-` and `_`, up to {MAX_NAME_BYTES} in all, \
                 but not `localhost` or a name such as `n1`"
            ));
        }

        if let Some(mistake) = self.program.as_ref().and_then(|program| program.mistake.as_ref()) {
            return invalid(format!("{name}: {mistake}"));
        }

        let smallest = *sizes.start();
        within(&format!("the smallest size of {name}"), smallest, 1..=MAX_HOSTS)?;
        within(&format!("the largest size of {name}"), *sizes.end(), smallest..=MAX_HOSTS)?;
        within(&format!("the spares of {name}"), self.spares, 0..=MAX_HOSTS)?;
        within(&format!("the tolerated nodes of {name}"), self.tolerated, 0..=smallest - 1)?;
        within(
            &format!("the permanent failures of {name}"),
            self.permanent_failures,
            0..=smallest - 1,
        )?;

        if self.is_reliable && (self.wipes > 0 || self.permanent_failures > 0) {
            return invalid(format!(
                "{name} is reliable, so it cannot have wipes or permanent failures"
            ));
        }
        if self.on_add.is_some() && self.spares == 0 {
            return invalid(format!("{name} has `on_add`, but no `spares` to add"));
        }
        if self.on_wipe.is_some() && self.wipes == 0 {
            return invalid(format!("{name} has `on_wipe`, but no `wipes`"));
        }
        let may_shrink = self.spares > 0 || self.permanent_failures > 0 || smallest < *sizes.end();
        if self.on_remove.is_some() && !may_shrink {
            return invalid(format!(
                "{name} has `on_remove`, but never more than its smallest size; add `spares`"
            ));
        }
        Ok(())
    }
}

/// Returns the topology of a test's roles with some sizes.
pub(crate) fn topology_of(roles: &[RoleOptions], sizes: &[RoleSize]) -> Topology {
    let mut sizes = sizes.to_vec();
    for (size, role) in sizes.iter_mut().zip(roles) {
        size.host_names.clone_from(&role.duties.host_names);
    }
    Topology(sizes)
}

/// Checks the roles of a test.
pub(crate) fn validate(roles: &[RoleOptions]) -> Validation {
    for role in roles {
        role.validate()?;
        validate_order(roles, role)?;
    }
    if roles.iter().all(|role| role.purpose != Purpose::Server) {
        return invalid("the cluster has no nodes; add a `role` or a `host`".to_string());
    }

    let sizes: Vec<_> = roles.iter().map(|role| role.size(*role.sizes.end())).collect();
    let largest = topology_of(roles, &sizes);
    let names = largest.names();
    within("the number of hosts, with spares and clients,", names.len(), 1..=MAX_HOSTS as usize)?;

    let of_groups = largest.0.iter().filter(|role| role.hosts() > 1 || role.name == DEFAULT_ROLE);
    let mut seen = BTreeSet::new();
    for name in of_groups.map(|role| &role.name).chain(&names) {
        if !seen.insert(name.to_ascii_lowercase()) {
            return invalid(format!(
                "two roles or hosts have the name {name:?}; `own_clients` takes \"client\", and administrative steps \"admin\""
            ));
        }
    }
    Ok(())
}

/// Checks that a role waits only for roles that exist, and not for itself.
fn validate_order(roles: &[RoleOptions], role: &RoleOptions) -> Validation {
    let mut visited = BTreeSet::new();
    let mut pending = vec![(role, role.name.clone())];

    while let Some((waiting, path)) = pending.pop() {
        for name in &waiting.duties.after {
            let Some(next) = roles.iter().find(|other| other.name == *name) else {
                let known = Vec::from_iter(roles.iter().map(|it| it.name.as_str())).join(", ");
                return invalid(format!(
                    "{} starts after {name:?}, but the roles are {known}",
                    waiting.name
                ));
            };

            let path = format!("{path} after {name}");
            if *name == role.name {
                return invalid(format!("`after` has a cycle, so none of these can start: {path}"));
            }
            if visited.insert(name) {
                pending.push((next, path));
            }
        }
    }
    Ok(())
}
