//! The client, and the roles that it talks to.

use std::{collections::BTreeMap, ops::RangeInclusive};

use harness::{Roles, Sim};
use toml::Spanned;

use super::{
    error::Mistake,
    program::{Base, with_faults},
    schema::{self, Client, File},
};
use crate::{
    operations::NamedWorkload,
    protocol::{
        Http, HttpBuilder, HttpRequest, JsonLines, Protocol, Resp, RespBuilder, TemplateError,
    },
    text::unknown,
};

/// The number of client programs unless the file sets it, which is that of the harness's own clients.
const DEFAULT_CLIENTS: u32 = 3;

/// Adds the roles, the client and the workload.
pub(super) fn add_cluster<W: NamedWorkload>(
    mut sim: Sim<Roles>,
    file: &File,
    base: &Base,
    workload: W,
) -> Result<Sim<Roles>, Mistake> {
    sim = sim.workload(workload);

    match file.client.get_ref() {
        Client { resp: Some(table), http: None, program: None, .. } => {
            let schema::Resp { role, port, .. } = table.get_ref();
            let serving = serving_role(file, role.as_ref(), table)?;
            add_roles(sim, file, base, serving, *port, &resp::<W>(table)?)
        }
        Client { resp: None, http: Some(table), program: None, .. } => {
            let schema::Http { role, port, .. } = table.get_ref();
            let serving = serving_role(file, role.as_ref(), table)?;
            add_roles(sim, file, base, serving, *port, &http::<W>(table)?)
        }
        Client { resp: None, http: None, program: Some(program), count, .. } => {
            for role in &file.role {
                sim = add_plain_role(sim, role.get_ref(), base)?;
            }
            let count = count.unwrap_or(DEFAULT_CLIENTS);
            let protocol = JsonLines::<W>::new();
            Ok(sim.role(base.client(program)?.client("client", count..=count, protocol)))
        }
        _ => Err(Mistake::at(
            &file.client,
            "the file needs exactly one of [client.resp], [client.http] and [client.program]",
        )),
    }
}

/// Returns the name of the role that takes the requests.
fn serving_role<'a, T>(
    file: &'a File,
    choice: Option<&Spanned<String>>,
    table: &Spanned<T>,
) -> Result<&'a str, Mistake> {
    let names = Vec::from_iter(file.role.iter().map(|role| role.get_ref().name.as_str()));
    match (choice, &names[..]) {
        (None, [only]) => Ok(only),
        (None, _) => Err(Mistake::at(table, "set `role` to the role that takes the requests")),
        (Some(choice), _) => {
            let found = names.iter().copied().find(|name| name == choice.get_ref());
            found.ok_or_else(|| Mistake::at(choice, unknown("role", choice.get_ref(), names)))
        }
    }
}

fn add_roles<P: Protocol + Clone>(
    mut sim: Sim<Roles>,
    file: &File,
    base: &Base,
    serving: &str,
    port: u16,
    protocol: &P,
) -> Result<Sim<Roles>, Mistake> {
    for keys in file.role.iter().map(Spanned::get_ref) {
        if keys.name == serving {
            let role = base.server(keys)?.serving(&keys.name, sizes(keys), port, protocol.clone());
            sim = sim.role(with_faults(role, keys));
        } else {
            sim = add_plain_role(sim, keys, base)?;
        }
    }
    Ok(sim)
}

fn add_plain_role(
    sim: Sim<Roles>,
    keys: &schema::Role,
    base: &Base,
) -> Result<Sim<Roles>, Mistake> {
    let role = base.server(keys)?.role(&keys.name, sizes(keys));
    Ok(sim.role(with_faults(role, keys)))
}

fn sizes(role: &schema::Role) -> RangeInclusive<u32> {
    role.count.as_ref().map_or(1..=1, |count| count.0.clone())
}

fn resp<W: NamedWorkload>(table: &Spanned<schema::Resp>) -> Result<Resp<W>, Mistake> {
    let keys = table.get_ref();
    let mut builder = RespBuilder::new();
    for command in &keys.handshake {
        builder = builder.handshake(&command.0);
    }
    for prefix in &keys.not_applied {
        builder = builder.not_applied(prefix);
    }
    for (operation, command) in &keys.requests {
        builder = builder.command(operation, &command.get_ref().0);
    }

    builder.build().map_err(|error| locate(&error, table, &keys.requests))
}

fn http<W: NamedWorkload>(table: &Spanned<schema::Http>) -> Result<Http<W>, Mistake> {
    let keys = table.get_ref();
    let mut builder = HttpBuilder::new();
    for (name, value) in &keys.headers {
        builder = builder.header(name, value);
    }
    for text in &keys.not_applied {
        builder = builder.not_applied(text);
    }
    for &status in &keys.not_applied_statuses {
        builder = builder.not_applied_status(status);
    }
    for (operation, request) in &keys.requests {
        builder = builder.request(operation, http_request(request.get_ref()));
    }

    builder.build().map_err(|error| locate(&error, table, &keys.requests))
}

fn http_request(keys: &schema::HttpRequest) -> HttpRequest {
    let mut request = HttpRequest::new(&keys.method, &keys.path).body(&keys.body);
    if let Some(pointer) = &keys.result {
        request = request.result(pointer);
    }
    if keys.base64 {
        request = request.base64_result();
    }
    for &status in &keys.null_statuses {
        request = request.null_status(status);
    }
    request
}

/// Places an error at its request, or else at the client's table.
fn locate<T, R>(
    error: &TemplateError,
    table: &Spanned<T>,
    requests: &BTreeMap<String, Spanned<R>>,
) -> Mistake {
    match error.operation.as_ref().and_then(|operation| requests.get(operation)) {
        Some(request) => Mistake::at(request, error.to_string()),
        None => Mistake::at(table, error.to_string()),
    }
}
