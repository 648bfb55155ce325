//! The requests of a web load and their responses, and the words for them.

use std::{collections::BTreeSet, fmt};

use harness::low_level::text::one_line;
use serde::{Deserialize, Serialize};
use sim_history::operations::Call;

use super::endpoint::Address;

/// The values of a list that a story shows.
const MAX_SHOWN_VALUES: usize = 6;

/// A pair of an endpoint. Scenarios store it by name, so that they outlast changes to other routes.
#[derive(Clone, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub(crate) struct Collection {
    pub(super) at: Address,
    /// The method and the path of its create, and the path of its read.
    pub(super) created_by: String,
    pub(super) read_at: String,
}

#[derive(Clone, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub(crate) enum WebRequest {
    Connect(Address),
    Get(Address, String),
    /// Each of these three has the value of an item.
    Create(Collection, u64),
    Read(Collection, u64),
    Delete(Collection, u64),
    List(Collection),
    /// A create that shows whether writes work again. Each attempt has a new value, and its item is not checked.
    FinalWrite(Collection),
}

#[derive(Clone, PartialEq, Eq, Hash)]
pub(crate) enum WebResponse {
    Connected,
    /// A page or a final write was served, or a delete acknowledged.
    Status(u16),
    Created {
        status: u16,
        id: Option<String>,
    },
    Item {
        status: u16,
        is_present: bool,
    },
    Items(BTreeSet<u64>),
    /// The server has replied, but has shown nothing: it limits the rate, or the reply is too long.
    Inconclusive,
    /// Nothing was sent, because the item is not known to exist, the pair is at its capacity, or a final write has been served.
    Skipped,
}

impl WebRequest {
    pub(super) fn address(&self) -> &Address {
        match self {
            Self::Connect(address) | Self::Get(address, _) => address,
            Self::Create(collection, _)
            | Self::Read(collection, _)
            | Self::Delete(collection, _)
            | Self::List(collection)
            | Self::FinalWrite(collection) => &collection.at,
        }
    }

    /// Returns it as a check reads it.
    pub(super) fn call(&self) -> Call {
        let of = |operation: &str, collection: &Collection| {
            Call::new(operation).with("resource", collection.created_by.as_str())
        };
        let call = match self {
            Self::Connect(_) => Call::new("connect"),
            Self::Get(_, path) => Call::new("get").with("path", path.as_str()),
            Self::Create(collection, value) => of("create", collection).with("value", *value),
            Self::Read(collection, value) => of("read", collection).with("value", *value),
            Self::Delete(collection, value) => of("delete", collection).with("value", *value),
            Self::List(collection) => of("list", collection),
            Self::FinalWrite(collection) => of("create", collection),
        };
        call.with("endpoint", self.address().to_string())
    }
}

/// Returns a path with the value of an item, in its place or after it.
fn of_item(path: &str, value: u64) -> String {
    if path.contains("{value}") {
        path.replace("{value}", &value.to_string())
    } else {
        format!("{path}, item {value}")
    }
}

impl fmt::Debug for WebRequest {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let text = match self {
            Self::Connect(address) => format!("a connection to {address}"),
            Self::Get(address, path) => format!("GET {address}{path}"),
            Self::Create(Collection { at, created_by, .. }, value) => {
                let (method, path) = created_by.split_once(' ').unwrap_or_default();
                format!("{method} {at}{}", of_item(path, *value))
            }
            Self::Read(Collection { at, read_at, .. }, value) => {
                format!("GET {at}{}", of_item(read_at, *value))
            }
            Self::FinalWrite(Collection { at, created_by, .. }) => {
                created_by.replacen(' ', &format!(" {at}"), 1)
            }
            Self::Delete(_, value) => format!("DELETE of the item {value}"),
            Self::List(Collection { at, read_at, .. }) => format!("GET {at}{read_at}"),
        };
        f.write_str(&one_line(&text))
    }
}

impl fmt::Debug for WebResponse {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let text = match self {
            Self::Connected => "accepted".into(),
            Self::Status(status) | Self::Created { status, id: None } => status.to_string(),
            Self::Created { status, id: Some(id) } => format!("{status}, with the id {id}"),
            Self::Item { status: status @ 200..=299, is_present: false } => {
                format!("{status}, without this item")
            }
            Self::Item { status, .. } => status.to_string(),
            Self::Items(values) if values.is_empty() => {
                "a list without any item of this run".into()
            }
            Self::Items(values) if values.len() > MAX_SHOWN_VALUES => {
                format!("a list of {} items", values.len())
            }
            Self::Items(values) => format!("the items {:?}", Vec::from_iter(values)),
            Self::Inconclusive => "a reply that shows nothing".into(),
            Self::Skipped => "not sent".into(),
        };
        f.write_str(&one_line(&text))
    }
}
