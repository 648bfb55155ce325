//! The findings of an exploration, as lines for people and as the tables of a test.

use std::{collections::BTreeMap, fmt::Write as _};

use harness::low_level::text::one_line;

use crate::web::{
    api::{Api, Pair},
    endpoint::{Address, Template},
};

/// The pages of an endpoint that its line names.
const MAX_NAMED_PAGES: usize = 5;
/// The unexplored ports that their line names. A published range may have thousands.
const MAX_NAMED_PORTS: usize = 5;

#[derive(Default)]
pub(crate) struct Findings {
    /// The endpoints that listen. The first has the most requests.
    pub(crate) apis: Vec<Api>,
    /// The descriptions of all that was tried, and does not work.
    pub(crate) dropped: Vec<String>,
    /// The same for what should have worked.
    pub(super) omitted: Vec<String>,
}

/// Describes the published ports that follow the `explored` ones, if there are any.
pub(super) fn describe_surplus(ports: &[Address], explored: usize) -> Option<String> {
    let mut names = Vec::from_iter(ports.iter().take(MAX_NAMED_PORTS).map(Address::to_string));
    if let more @ 1.. = ports.len() - names.len() {
        names.push(format!("and {more} more"));
    }
    let names = names.join(", ");
    (!ports.is_empty()).then(|| format!("{names}, as it tries only {explored} published ports"))
}

fn describe_pair(pair: &Pair) -> String {
    let mut text = format!("{}, which GET {} must return", pair.name(), pair.resource.read);
    text.extend(pair.resource.delete.iter().map(|path| format!(" until DELETE {path}")));
    text.extend(pair.capacity.map(|count| format!(", for up to {count} items")));
    text
}

fn describe_api(api: &Api) -> Vec<String> {
    let mut lines = Vec::new();
    lines.extend(api.login.last().map(|login| format!("logs in with {login}")));

    if !api.pages.is_empty() {
        let mut names =
            Vec::from_iter(api.pages.iter().take(MAX_NAMED_PAGES).map(|page| match page.status {
                200..=299 => page.path.clone(),
                status => format!("{} ({status})", page.path),
            }));
        if let more @ 1.. = api.pages.len() - names.len() {
            names.push(format!("and {more} more"));
        }
        lines.push(format!("GET {}", names.join(", ")));
    }

    lines.extend(api.pairs.iter().map(describe_pair));
    if lines.is_empty() {
        lines.push("accepts connections".into());
    }
    lines
}

fn quoted(text: &str) -> toml::Value {
    text.into()
}

fn inline_table(fields: &BTreeMap<String, String>) -> String {
    let fields = fields.iter().map(|(name, value)| format!("{} = {}", quoted(name), quoted(value)));
    format!("{{ {} }}", Vec::from_iter(fields).join(", "))
}

fn request_table(request: &Template) -> String {
    let mut text =
        format!("{{ method = {}, path = {}", quoted(&request.method), quoted(&request.path));
    if !request.headers.is_empty() {
        text += &format!(", headers = {}", inline_table(&request.headers));
    }
    if !request.body.is_empty() {
        text += &format!(", body = {}", quoted(&request.body));
    }
    text + " }"
}

fn endpoint_table(api: &Api) -> Result<String, std::fmt::Error> {
    let mut text = String::new();
    writeln!(
        text,
        "[[endpoint]]\nrole = {}\nport = {}",
        quoted(&api.address.role),
        api.address.port
    )?;
    if !api.pages.is_empty() {
        let paths = api.pages.iter().map(|page| quoted(&page.path));
        writeln!(text, "pages = {}", toml::Value::Array(paths.collect()))?;
    }
    if !api.headers.is_empty() {
        writeln!(text, "headers = {}", inline_table(&api.headers))?;
    }
    if !api.login.is_empty() {
        writeln!(text, "login = [")?;
        for step in &api.login {
            writeln!(text, "    {},", request_table(step))?;
        }
        writeln!(text, "]")?;
    }

    for Pair { resource, .. } in &api.pairs {
        writeln!(text, "\n[[endpoint.resource]]\ncreate = {}", request_table(&resource.create))?;
        if let Some(parent) = &resource.parent {
            writeln!(text, "parent = {}", request_table(parent))?;
        }
        if resource.confirmed_by_read {
            writeln!(text, "confirmed_by_read = true")?;
        }
        let paths = [
            ("parent_id", resource.parent_id.as_ref()),
            ("id", resource.id.as_ref()),
            ("read", Some(&resource.read)),
            ("delete", resource.delete.as_ref()),
        ];
        for (key, path) in paths {
            path.map_or(Ok(()), |path| writeln!(text, "{key} = {}", quoted(path)))?;
        }
    }
    Ok(text)
}

impl Findings {
    /// Returns the lines that a pass has under `not checked`.
    pub(crate) fn gaps(&self) -> Vec<String> {
        let left_out = self.omitted.iter().chain(&self.dropped);
        left_out.map(|what| format!("the load leaves out {what}")).collect()
    }

    /// Returns the reasons why a search with this load cannot pass.
    pub(crate) fn omissions(&self) -> Vec<String> {
        self.omitted.iter().map(|what| format!("the load leaves out {}", one_line(what))).collect()
    }

    /// Describes the load, with a line for each of its parts.
    pub(crate) fn describe(&self) -> String {
        let width = self.apis.iter().map(|api| api.address.to_string().len()).max().unwrap_or(0);
        let mut text = "load, as a run without faults has served it:".to_owned();
        for api in &self.apis {
            let mut label = api.address.to_string();
            for line in describe_api(api) {
                text += &format!("\n  {:width$}  {}", std::mem::take(&mut label), one_line(&line));
            }
        }
        text
    }

    /// Returns the tables with which a test has the same load.
    pub(crate) fn tables(&self) -> String {
        let tables =
            self.apis.iter().map(|api| endpoint_table(api).expect("a string takes any text"));
        Vec::from_iter(tables).join("\n")
    }
}
