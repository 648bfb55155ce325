//! The roles of a file: those of its compose file, and those of its own tables.
//!
//! A table with the name of a service's role adds its keys to that.

use std::ops::RangeInclusive;

use harness::{Node, Role, Roles, Sim, low_level::text::unknown};
use toml::Spanned;

use super::{
    compose::ServiceRole,
    error::Mistake,
    program::Base,
    role_tables::{Table, own_tables, role_names},
    schema::{
        File, {self},
    },
    tasks::with_tasks,
};
use crate::program::Program;

/// A role before it is known to take requests or not.
struct Draft<'a> {
    name: &'a str,
    program: Program,
    sizes: RangeInclusive<u32>,
    table: Option<&'a Table>,
    /// Whether it only drives other roles. Its commands then do not expect to lose their own files.
    is_driver: bool,
}

fn service_draft<'a>(
    role: &'a ServiceRole,
    file: &'a File,
    base: &Base,
) -> Result<Draft<'a>, Mistake> {
    let mut tables = file.role.iter().filter(|table| table.get_ref().name == role.name);
    let table = tables.next();
    if let Some(second) = tables.next() {
        return Err(Mistake::at(second, "an earlier [[role]] has this name"));
    }
    if let Some(table) = table
        && let schema::Role { command, image, count, .. } = table.get_ref()
        && (command.is_some() || image.is_some() || count.is_some())
    {
        return Err(Mistake::at(
            table,
            "a service has its `command`, `image` and `count` from the compose file",
        ));
    }

    let mut programs = Vec::new();
    for program in &role.programs {
        let program = program.clone().with_name_table(&base.project.names);
        programs.push(table.map_or(Ok(program.clone()), |table| base.with_keys(program, table))?);
    }

    let mut program = programs.remove(0).with_replicas(programs);
    if role.is_driver {
        program = program.driving();
    }
    Ok(Draft {
        name: &role.name,
        program,
        sizes: role.nodes..=role.nodes,
        table,
        is_driver: role.is_driver,
    })
}

/// Checks that a role without a program has something else to do.
fn check_purpose(table: &Table, program: &Program, base: &Base) -> Result<(), Mistake> {
    let keys = table.get_ref();
    if keys.test_commands.is_some() || program.has_tasks() {
        return Ok(());
    }

    let services = base.project.roles.iter().map(|role| role.name.as_str());
    Err(Mistake::at(
        table,
        match base.project.roles[..] {
            [] => "missing key `command`".into(),
            _ => format!(
                "missing key `command`, or else: {}",
                unknown("service", &keys.name, services)
            ),
        },
    ))
}

/// Returns the roles of the file. Tasks that name no role run on the one with the name `main`.
fn drafts<'a>(file: &'a File, base: &'a Base, main: &str) -> Result<Vec<Draft<'a>>, Mistake> {
    let mut drafts = Vec::new();
    for role in &base.project.roles {
        let draft = service_draft(role, file, base)?;
        drafts.push(Draft {
            program: with_tasks(draft.program, draft.name, main, file, base)?,
            ..draft
        });
    }

    for table in own_tables(file, base) {
        let keys = table.get_ref();
        let program = base.server(table)?.with_name_table(&base.project.names);
        let program = with_tasks(program, &keys.name, main, file, base)?;

        let is_tool =
            keys.name == main && file.client().is_some_and(|client| client.tool.is_some());
        let is_idle = keys.command.is_none() && keys.image.is_none() && !is_tool;
        if is_idle {
            check_purpose(table, &program, base)?;
        }

        let sizes = keys.count.as_ref().map_or(1..=1, |count| count.0.clone());
        let is_driver = is_idle && role_names(file, base).len() > 1;
        drafts.push(Draft { name: &keys.name, program, sizes, table: Some(table), is_driver });
    }

    Ok(drafts)
}

/// Adds the roles of the file, for a further one to explore.
pub(super) fn add_explored_roles(
    mut sim: Sim<Roles>,
    file: &File,
    base: &Base,
) -> Result<Sim<Roles>, Mistake> {
    for Draft { name, program, sizes, .. } in drafts(file, base, role_names(file, base)[0])? {
        sim = sim.role(program.explored().role(name, sizes));
    }
    Ok(sim)
}

/// Adds the roles of the file. `main_role` makes the one with the name `main`.
pub(super) fn add_roles<N: Node>(
    mut sim: Sim<Roles>,
    file: &File,
    base: &Base,
    main: &str,
    main_role: impl Fn(Program, RangeInclusive<u32>) -> Role<N>,
) -> Result<Sim<Roles>, Mistake> {
    let mut drafts = drafts(file, base, main)?;

    // A summary lists the gaps role by role, and `main_role` may put more important ones before these.
    let index = drafts.iter().position(|draft| draft.name == main).unwrap_or(0);
    if let Some(draft) = drafts.get_mut(index) {
        draft.program = draft.program.clone().with_gaps(base.project.gaps.clone());
    }

    for Draft { name, program, sizes, table, is_driver } in drafts {
        let keys = table.map(Spanned::get_ref);
        sim = if name == main {
            sim.role(with_faults(main_role(program, sizes), keys, is_driver))
        } else {
            sim.role(with_faults(program.role(name, sizes), keys, is_driver))
        };
    }
    Ok(sim)
}

/// Applies the keys that say which faults a role's nodes take.
fn with_faults<N: Node>(
    mut role: Role<N>,
    keys: Option<&schema::Role>,
    is_driver: bool,
) -> Role<N> {
    if keys.and_then(|keys| keys.reliable).unwrap_or(is_driver) {
        role = role.reliable();
    }
    if let Some(nodes) = keys.and_then(|keys| keys.tolerates) {
        role = role.tolerates(nodes);
    }
    if let Some(count) = keys.and_then(|keys| keys.wipes) {
        role = role.wipes(count);
    }
    role
}
