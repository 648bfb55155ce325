//! The parts of a compose file from which its default load starts.

use std::collections::BTreeMap;

use harness::low_level::sort;

use super::{document::Document, replicas::ServiceRole, service::Member};
use crate::web::{endpoint::Address, links};

/// The published ports of the services that keep running, and the paths that any health check requests.
#[derive(Default)]
pub(in crate::config) struct Published {
    ports: BTreeMap<String, Vec<u16>>,
    /// A proxy may serve the path of another service, so they are tried on all ports.
    pub(in crate::config) health_paths: Vec<String>,
}

impl Published {
    pub(super) fn new(document: &Document, members: &BTreeMap<String, Member>) -> Self {
        let servers = members.values().filter(|member| !member.is_job && !member.is_test);
        let ports = servers.map(|member| {
            (member.hosts[0].clone(), document.services[&member.name].published_ports())
        });

        let commands = members.values().map(|member| member.program.health_arguments());
        Self {
            ports: ports.collect(),
            health_paths: commands.flat_map(links::in_command).collect(),
        }
    }

    /// Returns the ports by their roles. The first service of a role stands for its replicas.
    pub(in crate::config) fn addresses(&self, roles: &[ServiceRole]) -> Vec<Address> {
        let mut addresses = Vec::new();
        for role in roles {
            let ports = self.ports.get(role.programs[0].first_host()).into_iter().flatten();
            addresses.extend(ports.map(|port| Address { role: role.name.clone(), port: *port }));
        }

        // A port may be published for several addresses of the host.
        sort::ascending(&mut addresses);
        addresses.dedup();
        addresses
    }
}
