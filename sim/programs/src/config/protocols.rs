//! The tables that say how an operation is sent.

use std::collections::BTreeMap;

use sim_history::operations::NamedWorkload;
use sim_image::host::executable::FileSystem;
use toml::Spanned;

use super::{error::Mistake, program::Base, schema};
use crate::protocol::{
    Http, HttpBuilder, HttpRequest, Resp, RespBuilder, TemplateError, Tool, ToolBuilder,
};

/// Returns a builder with the settings of a connection.
pub(super) fn resp_connection(keys: &schema::Resp) -> RespBuilder {
    keys.handshake.iter().fold(RespBuilder::new(), |builder, command| builder.handshake(&command.0))
}

pub(super) fn resp<W: NamedWorkload>(
    table: &Spanned<schema::Resp>,
    workload: &W,
) -> Result<Resp<W>, Mistake> {
    let keys = table.get_ref();
    let mut builder = resp_connection(keys);
    for prefix in &keys.not_applied {
        builder = builder.not_applied(prefix);
    }
    for (operation, command) in &keys.requests {
        builder = builder.command(operation, &command.get_ref().0);
    }

    builder.build_for(workload).map_err(|error| locate(&error, table, &keys.requests))
}

/// Returns a builder with the headers of every request.
pub(super) fn http_connection(keys: &schema::Http) -> HttpBuilder {
    keys.headers
        .iter()
        .fold(HttpBuilder::new(), |builder, (name, value)| builder.header(name, value))
}

pub(super) fn http<W: NamedWorkload>(
    table: &Spanned<schema::Http>,
    workload: &W,
) -> Result<Http<W>, Mistake> {
    let keys = table.get_ref();
    let mut builder = http_connection(keys);
    for text in &keys.not_applied {
        builder = builder.not_applied(text);
    }
    for &status in &keys.not_applied_statuses {
        builder = builder.not_applied_status(status);
    }
    for (operation, request) in &keys.requests {
        builder = builder.request(operation, http_request(request.get_ref()));
    }

    builder.build_for(workload).map_err(|error| locate(&error, table, &keys.requests))
}

pub(super) fn http_request(keys: &schema::HttpRequest) -> HttpRequest {
    let mut request = HttpRequest::new(&keys.method, &keys.path).body(&keys.body);
    for (name, value) in &keys.headers {
        request = request.header(name, value);
    }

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

pub(super) fn tool<W: NamedWorkload>(
    table: &Spanned<schema::Tool>,
    base: &Base,
    file_system: FileSystem,
    workload: &W,
) -> Result<Tool<W>, Mistake> {
    let keys = table.get_ref();
    let mut builder = ToolBuilder::new();
    if file_system == FileSystem::Image {
        builder = builder.in_image();
    }
    if keys.concurrent {
        builder = builder.concurrent();
    }
    for &code in &keys.not_applied_codes {
        builder = builder.not_applied_code(code);
    }
    for (operation, command) in &keys.requests {
        builder = builder.command(operation, base.words(command.get_ref(), file_system));
    }

    builder.build_for(workload).map_err(|error| locate(&error, table, &keys.requests))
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
