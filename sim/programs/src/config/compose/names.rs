//! The names under which the containers reach each other.

use std::{collections::BTreeMap, net::IpAddr};

use harness::low_level::text::excerpt;
use sim_linux::supervision::names::{HostNames, NameTable};

use super::{
    document::{Document, Service},
    messages::of_service,
};

/// The maximum length of a host's name in DNS, and that of the one that it calls itself.
const MAX_NAME_BYTES: usize = 253;
const MAX_LABEL_BYTES: usize = 63;

/// Returns the names of the nodes of a service.
pub(super) fn hosts_of(name: &str, service: &Service) -> Vec<String> {
    match service.nodes() {
        1 => vec![name.into()],
        count => (1..=count).map(|number| format!("{name}-{number}")).collect(),
    }
}

fn check_name(name: &str) -> Result<(), String> {
    let is_label = |label: &str| {
        (1..=MAX_LABEL_BYTES).contains(&label.len())
            && label.bytes().all(|byte| byte.is_ascii_alphanumeric() || b"-_".contains(&byte))
    };
    if name.len() <= MAX_NAME_BYTES && name.split('.').all(is_label) {
        return Ok(());
    }
    Err(format!("{:?} cannot name a host", excerpt(name.as_bytes())))
}

/// Returns the name of a service's container, and each name followed by that of a network, as in `db.shop_default`.
fn derived_names(name: &str, number: u32, document: &Document) -> Vec<String> {
    let service = &document.services[name];
    let default = || format!("{}-{name}-{number}", document.name);
    let container = service.container_name.clone().unwrap_or_else(default);

    let mut names = Vec::new();
    for (key, attachment) in &service.networks {
        let network =
            document.networks.get(key).and_then(|network| network.as_ref()?.name.as_ref());
        let aliases = attachment.iter().flat_map(|attachment| &attachment.aliases);
        let hosts = service.hostname.iter().chain(aliases).map(String::as_str);
        for host in [name, &container].into_iter().chain(hosts) {
            names.push(format!("{host}.{}", network.unwrap_or(key)));
        }
    }
    names.push(container);
    names
}

/// Returns whether Docker restarts a service after an error, however often that happens.
fn is_restarted(service: &Service) -> bool {
    match service.deploy.as_ref().and_then(|deploy| deploy.restart_policy.as_ref()) {
        Some(policy) => {
            policy.condition.as_deref() != Some("none") && policy.max_attempts.unwrap_or(0) == 0
        }
        None => {
            matches!(service.restart.as_deref(), Some("always" | "unless-stopped" | "on-failure"))
        }
    }
}

fn names_of(name: &str, document: &Document) -> Result<HostNames, String> {
    let service = &document.services[name];
    let attachments = || service.networks.values().flatten();

    let mut aliases = vec![name.to_owned()];
    aliases.extend(service.container_name.clone());
    aliases.extend(attachments().flat_map(|attachment| attachment.aliases.clone()));
    let links = document.services.values().flat_map(|other| &other.links);
    aliases
        .extend(links.filter_map(|link| Some(link.strip_prefix(name)?.strip_prefix(':')?.into())));

    let addresses: Vec<_> = attachments().filter_map(|network| network.ipv4_address).collect();
    if addresses.len() * service.nodes() as usize > 1 {
        return Err("a run can honor only one `ipv4_address`, for one container".into());
    }

    // `host-gateway` is no address. Its name stays unknown, which a run reports if it is used.
    let parse = |line: &String| {
        let (host, address) = line.split_once('=').or_else(|| line.split_once(':'))?;
        Some((address.trim_matches(['[', ']']).parse::<IpAddr>().ok()?, host.to_owned()))
    };
    let extra_hosts: Vec<_> = service.extra_hosts.iter().filter_map(parse).collect();

    let extra_names = extra_hosts.iter().map(|(_, name)| name);
    for name in aliases.iter().chain(&service.hostname).chain(extra_names) {
        check_name(name)?;
    }
    Ok(HostNames {
        hostname: service.hostname.clone(),
        aliases,
        address: addresses.first().copied(),
        extra_hosts,
        derived: Vec::new(),
        is_restarted: is_restarted(service),
    })
}

pub(super) fn name_table(document: &Document) -> Result<NameTable, String> {
    let mut table: BTreeMap<String, HostNames> = BTreeMap::new();
    for (name, service) in &document.services {
        let names = names_of(name, document).map_err(|cause| of_service(name, &cause))?;
        if let Some(address) = names.address {
            let is_taken = table.values().any(|other| other.address == names.address);
            if is_taken || address.is_loopback() || address.is_unspecified() {
                return Err(of_service(name, &format!("the address {address} is not free")));
            }
        }

        for (number, host) in (1..).zip(hosts_of(name, service)) {
            let derived = derived_names(name, number, document);
            table.insert(host, HostNames { derived, ..names.clone() });
        }
    }
    Ok(NameTable(table))
}
