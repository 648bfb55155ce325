//! The client, and the roles that it talks to.

use std::ops::RangeInclusive;

use harness::{Node, Role, Roles, Sim};
use toml::Spanned;

use super::{
    error::Mistake,
    program::{Base, with_faults},
    protocols,
    schema::{self, Client, File},
    tasks::{CLIENT_ROLE, with_tasks},
};
use crate::{operations::NamedWorkload, program::Program, protocol::JsonLines, text::unknown};

/// The number of client programs unless the file sets it, which is that of the harness's own clients.
const DEFAULT_CLIENTS: u32 = 3;

const ONE_CLIENT: &str = "the file needs exactly one of [client.resp], [client.http], [client.program] and [client.tool]";

/// Adds the roles, the client and the workload.
pub(super) fn add_cluster<W: NamedWorkload>(
    sim: Sim<Roles>,
    file: &File,
    base: &Base,
    workload: W,
) -> Result<Sim<Roles>, Mistake> {
    let client = file
        .client
        .as_ref()
        .ok_or_else(|| Mistake::in_file(format!("missing key `client`; {ONE_CLIENT}")))?;
    let Client { resp, http, program, tool, count, .. } = client.get_ref();

    let sim = match (resp, http, program, tool) {
        (Some(table), None, None, None) => {
            let schema::Resp { role, port, .. } = table.get_ref();
            let name = serving_role(file, role.as_ref(), table)?;
            let protocol = protocols::resp(table, &workload)?;
            add_roles(sim, file, base, name, |program, sizes| {
                program.serving(name, sizes, *port, protocol.clone())
            })?
        }
        (None, Some(table), None, None) => {
            let schema::Http { role, port, .. } = table.get_ref();
            let name = serving_role(file, role.as_ref(), table)?;
            let protocol = protocols::http(table, &workload)?;
            add_roles(sim, file, base, name, |program, sizes| {
                program.serving(name, sizes, *port, protocol.clone())
            })?
        }
        (None, None, None, Some(table)) => {
            let name = serving_role(file, table.get_ref().role.as_ref(), table)?;
            let tool = protocols::tool(table, base, &workload)?;
            add_roles(sim, file, base, name, |program, sizes| {
                program.running(name, sizes, tool.clone())
            })?
        }
        (None, None, Some(keys), None) => {
            let sim = add_roles(sim, file, base, CLIENT_ROLE, |program, sizes| {
                program.role(CLIENT_ROLE, sizes)
            })?;
            let program = with_tasks(base.client(keys)?, CLIENT_ROLE, CLIENT_ROLE, file, base)?;
            let count = count.unwrap_or(DEFAULT_CLIENTS);
            sim.role(program.client(CLIENT_ROLE, count..=count, JsonLines::<W>::new()))
        }
        _ => return Err(Mistake::at(client, ONE_CLIENT)),
    };
    Ok(sim.workload(workload))
}

/// Adds the roles of a file whose own commands do the work.
pub(super) fn add_cluster_without_workload(
    sim: Sim<Roles>,
    file: &File,
    base: &Base,
) -> Result<Sim<Roles>, Mistake> {
    let checks_something =
        file.has_test_commands() || !file.check.is_empty() || file.assertions == Some(true);
    let first = file.role.first().filter(|_| checks_something && file.client.is_none());

    let Some(name) = first.map(|role| &role.get_ref().name) else {
        return Err(match &file.workload {
            Some(table) => Mistake::at(table, "missing key `name`, or else [workload.operations]"),
            None => Mistake::in_file(
                "missing key `workload`, which only a file with test commands or checks and no client can omit",
            ),
        });
    };
    add_roles(sim, file, base, name, |program, sizes| program.role(name, sizes))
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

/// Adds the roles of the file. `main_role` makes the one with the name `main`.
fn add_roles<N: Node>(
    mut sim: Sim<Roles>,
    file: &File,
    base: &Base,
    main: &str,
    main_role: impl Fn(Program, RangeInclusive<u32>) -> Role<N>,
) -> Result<Sim<Roles>, Mistake> {
    for table in &file.role {
        let keys = table.get_ref();
        let program = with_tasks(base.server(table)?, &keys.name, main, file, base)?;

        let is_tool =
            keys.name == main && file.client().is_some_and(|client| client.tool.is_some());
        if keys.command.is_none()
            && !is_tool
            && keys.test_commands.is_none()
            && !program.has_tasks()
        {
            return Err(Mistake::at(table, "missing key `command`"));
        }

        // Commands that only drive other roles do not expect to lose their own files.
        let is_driver = keys.command.is_none() && !is_tool && file.role.len() > 1;
        let is_reliable = keys.reliable.unwrap_or(is_driver);
        sim = if keys.name == main {
            sim.role(with_faults(main_role(program, sizes(keys)), keys, is_reliable))
        } else {
            sim.role(with_faults(program.role(&keys.name, sizes(keys)), keys, is_reliable))
        };
    }
    Ok(sim)
}

fn sizes(role: &schema::Role) -> RangeInclusive<u32> {
    role.count.as_ref().map_or(1..=1, |count| count.0.clone())
}
