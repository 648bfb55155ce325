//! The requests that an endpoint has served in the exploration, and the meaning of their replies.

use std::collections::BTreeMap;

use percent_encoding::percent_decode_str;
use serde_json::Value;
use sim_history::operations::Call;

use super::{
    endpoint::{Address, Resource, Template},
    values::values_in,
};
use crate::protocol::http_reply::Reply;

pub(super) const UNAUTHORIZED: u16 = 401;
pub(super) const FORBIDDEN: u16 = 403;
pub(super) const NOT_FOUND: u16 = 404;
const GONE: u16 = 410;
/// A limit on the rate is a deliberate reply, which shows that a server works, and nothing about its data.
pub(super) const TOO_MANY_REQUESTS: u16 = 429;

/// The number of items with which a resource is tried. It exceeds the usual page of 100.
pub(super) const TRIED_ITEMS: usize = 120;

/// The `id` of a resource whose replies name the new item in a header.
pub(super) const LOCATION: &str = "Location";
/// A longer id would fill the lines of a story.
const MAX_ID_BYTES: usize = 200;

#[derive(Clone, Debug)]
pub(crate) struct Api {
    pub(crate) address: Address,
    pub(crate) headers: BTreeMap<String, String>,
    pub(crate) login: Vec<Template>,
    pub(crate) token: Option<String>,
    pub(crate) pages: Vec<Page>,
    pub(crate) pairs: Vec<Pair>,
}

impl Api {
    pub(super) fn page(&self, path: &str) -> Option<&Page> {
        self.pages.iter().find(|page| page.path == path)
    }

    pub(super) fn pair(&self, name: &str) -> Option<&Pair> {
        self.pairs.iter().find(|pair| pair.name() == name)
    }
}

#[derive(Clone, Debug)]
pub(crate) struct Page {
    pub(crate) path: String,
    /// The status without faults, which may be that of a login wall.
    pub(crate) status: u16,
    /// Whether another page has named it. It may then be an item that another run does not have.
    pub(super) is_link: bool,
}

impl Page {
    pub(super) fn is_served_by(&self, status: u16) -> bool {
        let max_status = if self.is_link { 499 } else { 399 };
        status <= max_status || status == self.status || status == TOO_MANY_REQUESTS
    }
}

/// A resource whose read has returned what its create has acknowledged.
#[derive(Clone, Debug)]
pub(crate) struct Pair {
    /// It has an `id` if it needs one, and a `delete` only if that works.
    pub(crate) resource: Resource,
    /// Whether a read has the item's value. Otherwise only its status shows that the item exists.
    pub(super) has_value: bool,
    /// The number of items that the service is known to show, if more may be beyond a page, a quota or a backlog.
    pub(crate) capacity: Option<usize>,
    /// The number of creates that the service is known to accept. It is zero if they refer to another item, which a run may lack.
    pub(super) accepted_creates: usize,
}

impl Pair {
    pub(crate) fn name(&self) -> String {
        self.resource.create.to_string()
    }

    /// Returns whether the read of an item shows it, unless that read has failed.
    pub(super) fn shows(&self, reply: &Reply, value: u64) -> Option<bool> {
        match reply.status {
            200..=399 if self.has_value && values_in(reply).contains(&value) => Some(true),
            // A store that has lost an item may have given its id to the next one.
            200..=299 => Some(!self.has_value),
            NOT_FOUND | GONE if !self.resource.is_listed() || self.resource.parent.is_some() => {
                Some(false)
            }
            _ => None,
        }
    }
}

/// The item that a request names.
#[derive(Clone, Default)]
pub(super) struct Item {
    pub(super) value: u64,
    pub(super) id: Option<String>,
    /// The id of the item to which it belongs.
    pub(super) parent: Option<String>,
}

impl Item {
    pub(super) fn arguments(&self) -> Call {
        let text = |id: &Option<String>| id.clone().unwrap_or_default();
        let call = Call::new("request").with("value", self.value);
        call.with("id", text(&self.id)).with("parent", text(&self.parent))
    }
}

/// Returns whether a reply acknowledges a write. A form's handler redirects its client.
pub(super) fn is_acknowledgment(reply: &Reply) -> bool {
    matches!(reply.status, 200..=299 | 302 | 303)
}

fn last_segment(url: &str) -> Option<String> {
    let path = url.split(['?', '#']).next()?;
    let segment = path.trim_end_matches('/').rsplit('/').next()?;
    Some(percent_decode_str(segment).decode_utf8_lossy().into_owned())
}

/// Returns the id that a reply has at a JSON pointer, or in its `Location`. That of a URL is its end.
pub(super) fn id_in(reply: &Reply, source: &str) -> Option<String> {
    let id = if source.eq_ignore_ascii_case(LOCATION) {
        last_segment(reply.location.as_deref()?)?
    } else {
        match serde_json::from_slice::<Value>(&reply.body).ok()?.pointer(source)? {
            Value::String(url) if url.starts_with('/') || url.contains("://") => last_segment(url)?,
            Value::String(text) => text.clone(),
            Value::Number(number) => number.to_string(),
            _ => return None,
        }
    };
    (1..=MAX_ID_BYTES).contains(&id.len()).then_some(id)
}

/// Describes a reply that is an error. A page of HTML would drown the status, so only other text follows that.
pub(super) fn describe(reply: &Reply) -> String {
    let body = reply.body.trim_ascii();
    let text = if body.starts_with(b"<") { &[] } else { body };
    format!("{} {}", reply.status, harness::low_level::text::excerpt(text)).trim_end().to_owned()
}
