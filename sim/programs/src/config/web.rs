//! The web load of a file: that of its `[[endpoint]]` tables, or else the default load of its published ports.
//!
//! Such a test has two simulations. The first explores the endpoints from a further node, and the second has the findings as its
//! workload. That one has only the file's own nodes, so a scenario that was saved without a load still fits it.

use std::{sync::Arc, time::Duration};

use harness::{Roles, Sim, arguments::Invocation, low_level::text::unknown};
use toml::Spanned;

use super::{
    compose::MAX_CONTAINERS,
    error::Mistake,
    program::Base,
    role_tables::{own_tables, role_names},
    roles::{add_explored_roles, add_roles},
    schema::File,
};
use crate::{
    program::Program,
    web::{
        endpoint::Endpoint,
        exploration::{CLIENT_TIMEOUT, Exploration, Findings, Origin},
        workload::WebLoad,
    },
};

/// Each is explored in turn, and has its final reads in every run.
const MAX_ENDPOINTS: usize = 16;

/// The time that a healed stack has to serve a page, and to show an item. A health check gets as much.
const RECOVERY_LIMIT: Duration = Duration::from_secs(60);

/// The number of requests in a run that only opens connections.
const CONNECTIONS: u32 = 8;

/// The name of the role that explores, to which `_` is added until it is free.
const EXPLORER: &str = "explorer";

fn has_other_workload(file: &File) -> bool {
    let keys = file.workload.as_ref().map(Spanned::get_ref);
    file.client.is_some()
        || keys.is_some_and(|keys| keys.name.is_some() || keys.operations.is_some())
}

fn check_tables(file: &File, base: &Base) -> Result<(), Mistake> {
    let may_have_default =
        file.compose.is_some() && file.endpoint.is_empty() && !has_other_workload(file);
    if file.default_load == Some(true) && !may_have_default {
        return Err(Mistake::in_file("`default_load` needs `compose`, and no other load"));
    }

    let names = role_names(file, base);
    for (index, table) in file.endpoint.iter().enumerate() {
        let endpoint = table.get_ref();
        let mistake = |message: String| Mistake::at(table, message);
        if has_other_workload(file) {
            return Err(mistake(
                "the endpoints are the workload, so the file takes no other, and no [client]"
                    .into(),
            ));
        }
        if index == MAX_ENDPOINTS {
            return Err(mistake(format!("a file has at most {MAX_ENDPOINTS} endpoints")));
        }
        if !names.contains(&endpoint.role.as_str()) {
            return Err(mistake(unknown("role", &endpoint.role, names)));
        }
        if file.endpoint[..index]
            .iter()
            .any(|other| other.get_ref().address() == endpoint.address())
        {
            return Err(mistake("an earlier [[endpoint]] has this role and this port".into()));
        }
        endpoint.validate().map_err(mistake)?;
    }
    Ok(())
}

/// Returns whether the nodes of the file leave a host for the one that explores them.
fn has_spare_host(file: &File, base: &Base) -> bool {
    let of_services = base.project.roles.iter().map(|role| role.nodes);
    let counts = own_tables(file, base).map(|table| table.get_ref().count.as_ref());
    let of_tables = counts.map(|count| count.map_or(1, |count| *count.0.end()));
    of_services.chain(of_tables).fold(0, u32::saturating_add) < MAX_CONTAINERS
}

/// Returns the exploration that the file needs, if it has a web load.
pub(super) fn exploration(file: &File, base: &Base) -> Result<Option<Exploration>, Mistake> {
    check_tables(file, base)?;
    if !file.endpoint.is_empty() {
        let endpoints = file.endpoint.iter().map(|table| table.get_ref().clone()).collect();
        return Ok(Some(Exploration::new(endpoints, Origin::Test)));
    }

    // A test with checks of its own does not expect other writes than its own.
    let is_tested = file.has_own_checks() || base.project.has_test_commands;
    let published = &base.project.published;
    let mut addresses = published.addresses(&base.project.roles);
    if addresses.is_empty()
        || has_other_workload(file)
        || !file.default_load.unwrap_or(!is_tested && has_spare_host(file, base))
    {
        return Ok(None);
    }

    let surplus = addresses.split_off(addresses.len().min(MAX_ENDPOINTS));
    let endpoints = addresses.into_iter().map(|address| Endpoint {
        role: address.role,
        port: address.port,
        ..Endpoint::default()
    });
    let origin = Origin::PublishedPorts { health_paths: published.health_paths.clone(), surplus };
    Ok(Some(Exploration::new(endpoints.collect(), origin)))
}

/// Adds the roles of the file, and one that explores them once they are ready.
pub(super) fn add_explored_cluster(
    sim: Sim<Roles>,
    file: &File,
    base: &Base,
    exploration: &Arc<Exploration>,
) -> Result<Sim<Roles>, Mistake> {
    let names = role_names(file, base);
    let mut name = EXPLORER.to_owned();
    while names.contains(&name.as_str()) {
        name.push('_');
    }

    let explorer = names.iter().fold(Program::idle(), |program, role| program.after(*role));
    let sim = add_explored_roles(sim, file, base)?;
    Ok(sim.role(explorer.exploring(&name, exploration.clone()).reliable()))
}

/// Runs the simulation of [`add_explored_cluster`].
pub(super) fn explore(
    sim: Sim<Roles>,
    exploration: &Exploration,
    invocation: &Invocation,
) -> Result<Findings, String> {
    if let Err(failure) = sim.rehearse(invocation) {
        let request = exploration.last_request();
        let note = request.map(|request| format!("\nThe last request of the load was {request}."));
        return Err(format!("{}{}", failure.violation.what, note.unwrap_or_default()));
    }
    exploration.take_result().expect("a rehearsal ends only once the explorer is ready")
}

/// Adds the roles of the file, with the load that has been found. It has at least one endpoint.
pub(super) fn add_loaded_cluster(
    mut sim: Sim<Roles>,
    file: &File,
    base: &Base,
    findings: &Findings,
) -> Result<Sim<Roles>, Mistake> {
    let load = WebLoad { apis: findings.apis.clone().into() };
    sim = sim.client_timeout(CLIENT_TIMEOUT).liveness(Some(RECOVERY_LIMIT));
    if !load.speaks_http() {
        sim = sim.requests(CONNECTIONS);
    }

    let mut gaps = findings.gaps();
    if load.has_pairs() {
        sim = sim.converges_within(RECOVERY_LIMIT);
        gaps.insert(0, "any change to an item, as the load sends no update".into());
    } else {
        gaps.insert(0, "any data, as the load only reads, and sends no create and no update: `orrery-sim init --from` writes it down, for you to add a POST and its GET".into());
    }

    let name = &findings.apis[0].address.role;
    let sim = add_roles(sim, file, base, name, |program, sizes| {
        program.with_first_gaps(gaps.clone()).browsing(name, sizes, load.clone())
    })?;
    Ok(sim.workload(load))
}
