//! The actions and the checks of a file, and the roles on which they run.

use harness::low_level::text::unknown;
use sim_image::host::executable::FileSystem;
use toml::Spanned;

use super::{
    error::Mistake,
    program::Base,
    protocols::{http_connection, http_request, resp_connection},
    role_tables::role_names,
    schema::{
        File, {self},
    },
};
use crate::{
    instance::task::{ACTION, Action, Check},
    program::Program,
};

/// The name of the role of the client programs.
pub(super) const CLIENT_ROLE: &str = "client";

/// The number of characters of its command that name an action by default.
const DEFAULT_NAME_CHARS: usize = 40;

/// Adds the tasks and the assertions of a role to its program. Tasks that name no role run on `default_role`.
pub(super) fn with_tasks(
    mut program: Program,
    role: &str,
    default_role: &str,
    file: &File,
    base: &Base,
) -> Result<Program, Mistake> {
    if file.assertions == Some(false) && file.has_test_commands() {
        return Err(Mistake::in_file("test commands need `assertions`, so it cannot be false"));
    }
    let file_system = program.file_system();
    if file.assertions.unwrap_or(file.has_test_commands() || file_system == FileSystem::Image) {
        program = program.assertions();
    }

    let mut names = role_names(file, base);
    names.extend(file.client().and_then(|client| client.program.as_ref()).map(|_| CLIENT_ROLE));
    let is_own = |choice: &Option<Spanned<String>>| match choice {
        None => Ok(role == default_role),
        Some(name) if names.contains(&name.get_ref().as_str()) => Ok(name.get_ref() == role),
        Some(name) => {
            Err(Mistake::at(name, unknown("role", name.get_ref(), names.iter().copied())))
        }
    };

    for table in &file.check {
        if is_own(&table.get_ref().role)? {
            let check = check(table.get_ref(), base, file_system);
            check
                .0
                .resolve(file_system)
                .map_err(|error| Mistake::at(table, format!("the check {error}")))?;
            program = program.check(check);
        }
    }
    for table in &file.action {
        if is_own(&table.get_ref().role)? {
            let action = action(table.get_ref(), file, base, file_system)
                .map_err(|error| Mistake::at(table, error))?;
            action
                .0
                .resolve(file_system)
                .map_err(|error| Mistake::at(table, format!("the action {error}")))?;
            program = program.action(action);
        }
    }
    Ok(program)
}

fn check(keys: &schema::Check, base: &Base, file_system: FileSystem) -> Check {
    let mut check = Check::new(&keys.name, base.words(&keys.command, file_system));
    if let Some(limit) = keys.within {
        check = check.within(limit.0);
    }
    if keys.reads_run {
        check = check.reads_run();
    }
    if keys.role.is_none() { check.on_one_node() } else { check }
}

/// Builds an action. A request without a port of its own is sent as the client's are.
fn action(
    keys: &schema::Action,
    file: &File,
    base: &Base,
    file_system: FileSystem,
) -> Result<Action, &'static str> {
    const NO_PORT: &str = "the action needs a `port`, because the client has another protocol";
    let name = |text: String| {
        keys.name.clone().unwrap_or_else(|| text.chars().take(DEFAULT_NAME_CHARS).collect())
    };

    let action = match (&keys.command, &keys.http, &keys.resp, keys.port) {
        (Some(command), None, None, None) => {
            Action::command(name(command.0.join(" ")), base.words(command, file_system))
        }
        (None, Some(request), None, Some(port)) => {
            Action::http(name(request.path.clone()), port, http_request(request))
        }
        (None, None, Some(command), Some(port)) => {
            Action::resp(name(command.0.join(" ")), port, &command.0)
        }
        (None, Some(request), None, None) => {
            let client =
                file.client().and_then(|client| client.http.as_ref()).ok_or(NO_PORT)?.get_ref();
            let builder = http_connection(client).request(ACTION.name, http_request(request));
            Action::request(name(request.path.clone()), client.port, builder.build_with(&[ACTION]))
        }
        (None, None, Some(command), None) => {
            let client =
                file.client().and_then(|client| client.resp.as_ref()).ok_or(NO_PORT)?.get_ref();
            let builder = resp_connection(client).command(ACTION.name, &command.0);
            Action::request(name(command.0.join(" ")), client.port, builder.build_with(&[ACTION]))
        }
        _ => {
            return Err(
                "an action needs exactly one of `command`, `http` and `resp`, and only a request has a `port`",
            );
        }
    };

    Ok(match keys.every {
        Some(interval) => action.every(interval.0),
        None => action,
    })
}
