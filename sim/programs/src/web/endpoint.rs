//! A port of a role, and the requests for it, as a test describes them in an `[[endpoint]]`.

use std::{collections::BTreeMap, fmt};

use harness::low_level::text::excerpt;
use serde::{Deserialize, Serialize};
use sim_history::operations::{Call, Signature};
use sim_linux::launch::placeholders::literal;

use crate::protocol::HttpRequest;

/// Each page is a final read of every run, and each resource takes a share of the load.
pub(super) const MAX_PAGES: usize = 16;
pub(super) const MAX_RESOURCES: usize = 8;
/// A sign-up, a form with a cookie, and the login itself need three.
const MAX_LOGIN_STEPS: usize = 4;

/// The placeholders of a request.
const SIGNATURE: Signature =
    Signature { name: "request", arguments: &["value", "id", "parent", "token"], is_own: true };

#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub(crate) struct Address {
    pub(crate) role: String,
    pub(crate) port: u16,
}

impl fmt::Display for Address {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}:{}", self.role, self.port)
    }
}

/// With only a role and a port, it must accept connections.
#[derive(Clone, Debug, Default, Deserialize)]
#[serde(deny_unknown_fields)]
pub(crate) struct Endpoint {
    pub(crate) role: String,
    pub(crate) port: u16,
    #[serde(default)]
    pub(crate) headers: BTreeMap<String, String>,
    #[serde(default)]
    pub(crate) pages: Vec<String>,
    /// The path of a document from which further pages and resources are derived.
    pub(crate) openapi: Option<String>,
    #[serde(default)]
    pub(crate) login: Vec<Template>,
    /// The JSON pointer to the token in the last reply of the login, if that has no usual name.
    pub(crate) token: Option<String>,
    #[serde(default, rename = "resource")]
    pub(crate) resources: Vec<Resource>,
}

/// A kind of item, which one request creates and another reads.
#[derive(Clone, Debug, PartialEq, Deserialize)]
#[serde(deny_unknown_fields, expecting = "a table with `create` and `read`")]
pub(crate) struct Resource {
    pub(crate) create: Template,
    /// The JSON pointer to the id in the reply, or `Location`. By default the exploration finds it.
    pub(crate) id: Option<String>,
    /// The path of one item, or else that of a list of all.
    pub(crate) read: String,
    pub(crate) delete: Option<String>,
    /// The request that creates the one item to which all of a run belong, and the place of its id.
    pub(crate) parent: Option<Template>,
    pub(crate) parent_id: Option<String>,
    /// Whether a create counts only once a read has shown its item. The reply to a form looks the same after an error.
    #[serde(default)]
    pub(crate) confirmed_by_read: bool,
}

/// A request with placeholders.
#[derive(Clone, Debug, PartialEq, Deserialize)]
#[serde(deny_unknown_fields, expecting = r#"a request, such as { path = "/items" }"#)]
pub(crate) struct Template {
    #[serde(default = "post")]
    pub(crate) method: String,
    pub(crate) path: String,
    #[serde(default)]
    pub(crate) headers: BTreeMap<String, String>,
    #[serde(default)]
    pub(crate) body: String,
}

fn post() -> String {
    "POST".into()
}

impl Template {
    pub(super) fn new(method: &str, path: &str) -> Self {
        let headers = BTreeMap::new();
        Self { method: method.into(), path: path.into(), headers, body: String::new() }
    }

    /// Returns the request for a path that has no placeholders.
    pub(super) fn page(path: &str) -> Self {
        Self::new("GET", &literal(path))
    }

    pub(super) fn has_placeholder(&self, name: &str) -> bool {
        let mut texts = [&self.path, &self.body].into_iter().chain(self.headers.values());
        texts.any(|text| has_placeholder(text, name))
    }

    /// Returns its bytes. The headers of its endpoint may have placeholders, and those of the session have none.
    pub(super) fn encode(
        &self,
        of_endpoint: &BTreeMap<String, String>,
        of_session: &[(String, String)],
        arguments: &Call,
    ) -> Result<Vec<u8>, String> {
        let is_replaced =
            |name: &str| self.headers.keys().any(|own| own.eq_ignore_ascii_case(name));
        let headers =
            of_endpoint.iter().filter(|(name, _)| !is_replaced(name)).chain(&self.headers);

        let mut request = HttpRequest::new(&self.method, &self.path).body(&self.body);
        for (name, value) in headers {
            request = request.header(name, value);
        }
        request.encode(of_session, &SIGNATURE, arguments)
    }
}

impl fmt::Display for Template {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let path = self.path.split('?').next().unwrap_or_default();
        write!(f, "{} {}", excerpt(self.method.as_bytes()), excerpt(path.as_bytes()))
    }
}

pub(super) fn has_placeholder(text: &str, name: &str) -> bool {
    text.contains(&format!("{{{name}}}")) || text.contains(&format!("{{{name}:"))
}

impl Resource {
    /// Returns whether one read has all items.
    pub(crate) fn is_listed(&self) -> bool {
        !has_placeholder(&self.read, "id") && !has_placeholder(&self.read, "value")
    }

    pub(super) fn needs_id(&self) -> bool {
        [&self.read].into_iter().chain(&self.delete).any(|path| has_placeholder(path, "id"))
    }

    fn validate(&self) -> Result<(), String> {
        let is_pointer = |id: &String| {
            id.is_empty() || id.starts_with('/') || id.eq_ignore_ascii_case("location")
        };
        if !self.id.iter().chain(&self.parent_id).all(is_pointer) {
            return Err(
                "the place of an id is a JSON pointer, such as \"/id\", or \"Location\"".into()
            );
        }
        if self.create.has_placeholder("id") {
            return Err(
                "`create` has no {id} yet; {value} is a number that only this item has".into()
            );
        }
        if !self.create.has_placeholder("value") && !has_placeholder(&self.read, "id") {
            return Err("`create` needs {value}, by which a read recognizes the item".into());
        }

        let names_parent = self.create.has_placeholder("parent");
        if names_parent != self.parent.is_some() {
            return Err("a `create` with {parent} and the request `parent` need each other".into());
        }

        let names_item =
            |path: &String| has_placeholder(path, "id") || has_placeholder(path, "value");
        if !self.delete.iter().all(names_item) {
            return Err("`delete` needs {id} or {value}".into());
        }
        Ok(())
    }
}

impl Endpoint {
    pub(crate) fn address(&self) -> Address {
        Address { role: self.role.clone(), port: self.port }
    }

    /// Checks all that needs no server.
    pub(crate) fn validate(&self) -> Result<(), String> {
        let limits = [
            (self.pages.len(), MAX_PAGES, "`pages`"),
            (self.resources.len(), MAX_RESOURCES, "resources"),
            (self.login.len(), MAX_LOGIN_STEPS, "steps in its `login`"),
        ];
        if let Some((_, max, name)) = limits.into_iter().find(|(count, max, _)| count > max) {
            return Err(format!("an endpoint has at most {max} {name}"));
        }
        if self.token.as_ref().is_some_and(|pointer| !pointer.starts_with('/')) {
            return Err("`token` is a JSON pointer, such as \"/data/token\"".into());
        }

        if self.login.is_empty()
            && self.openapi.is_none()
            && self.headers.values().any(|value| has_placeholder(value, "token"))
        {
            return Err("{token} needs a `login`".into());
        }

        let mut requests = self.login.clone();
        requests.extend(self.pages.iter().chain(&self.openapi).map(|path| Template::page(path)));
        for (index, resource) in self.resources.iter().enumerate() {
            let name = resource.create.to_string();
            resource.validate().map_err(|cause| format!("the resource of {name}: {cause}"))?;
            if self.resources[..index].iter().any(|other| other.create.to_string() == name) {
                return Err(format!("two resources are created by {name}"));
            }

            requests.extend([resource.create.clone(), Template::new("GET", &resource.read)]);
            requests.extend(resource.parent.clone());
            requests.extend(resource.delete.iter().map(|path| Template::new("DELETE", path)));
        }

        for request in requests {
            let encoded = request.encode(&self.headers, &[], &Call::new(SIGNATURE.name));
            encoded.map_err(|cause| format!("{request}: {cause}"))?;
        }
        Ok(())
    }
}
