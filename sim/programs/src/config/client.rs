//! The client, and the roles that it talks to.

use harness::{Roles, Sim, low_level::text::unknown};
use sim_history::operations::NamedWorkload;
use toml::Spanned;

use super::{
    error::Mistake,
    program::Base,
    protocols,
    role_tables::{file_system_of, role_names},
    roles::add_roles,
    schema::{
        Client, File, {self},
    },
    tasks::{CLIENT_ROLE, with_tasks},
};
use crate::protocol::JsonLines;

/// The number of client programs unless the file sets it, which is that of the harness's own clients.
const DEFAULT_CLIENTS: u32 = 3;

const ONE_CLIENT: &str = "the file needs exactly one of [client.resp], [client.http], [client.program] and [client.tool]";

const NOTHING_TO_CHECK: &str = "there is nothing to check, so there is no verdict: no service has a health check, a published port \
    that listens, a test command or an assertion. Add a `healthcheck`, name a service that is a test with `--exit-code-from`, or write a test with a \
    workload: `orrery-sim init --from` starts one";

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
            let name = serving_role(file, base, role.as_ref(), table)?;
            let protocol = protocols::resp(table, &workload)?;
            add_roles(sim, file, base, name, |program, sizes| {
                program.serving(name, sizes, *port, protocol.clone())
            })?
        }
        (None, Some(table), None, None) => {
            let schema::Http { role, port, .. } = table.get_ref();
            let name = serving_role(file, base, role.as_ref(), table)?;
            let protocol = protocols::http(table, &workload)?;
            add_roles(sim, file, base, name, |program, sizes| {
                program.serving(name, sizes, *port, protocol.clone())
            })?
        }
        (None, None, None, Some(table)) => {
            let name = serving_role(file, base, table.get_ref().role.as_ref(), table)?;
            let tool = protocols::tool(table, base, file_system_of(name, file, base), &workload)?;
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
        file.has_own_checks() || file.assertions == Some(true) || base.project.checks_something;
    let first = role_names(file, base).first().copied();

    // Only a rehearsal shows whether the programs of a compose file have assertions.
    let may_have_assertions =
        file.compose.is_some() && file.workload.is_none() && file.assertions.is_none();
    let may_check = checks_something || may_have_assertions;

    let Some(name) = first.filter(|_| may_check && file.client.is_none()) else {
        return Err(match &file.workload {
            Some(table) => Mistake::at(table, "missing key `name`, or else [workload.operations]"),
            None if file.compose.is_some() && file.client.is_none() => {
                Mistake::in_file(NOTHING_TO_CHECK)
            }
            None => Mistake::in_file(
                "missing key `workload`, which only a file with test commands or checks and no client can omit",
            ),
        });
    };
    add_roles(sim, file, base, name, |mut program, sizes| {
        if !checks_something {
            program = program.needing_assertions(NOTHING_TO_CHECK);
        }
        let gaps = Vec::from_iter(base.project.gap_without_load.clone());
        program.with_first_gaps(gaps).role(name, sizes)
    })
}

/// Returns the name of the role that takes the requests.
fn serving_role<'a, T>(
    file: &'a File,
    base: &'a Base,
    choice: Option<&Spanned<String>>,
    table: &Spanned<T>,
) -> Result<&'a str, Mistake> {
    let names = role_names(file, base);
    match (choice, &names[..]) {
        (None, [only]) => Ok(only),
        (None, _) => Err(Mistake::at(table, "set `role` to the role that takes the requests")),
        (Some(choice), _) => {
            let found = names.iter().copied().find(|name| name == choice.get_ref());
            found.ok_or_else(|| Mistake::at(choice, unknown("role", choice.get_ref(), names)))
        }
    }
}
