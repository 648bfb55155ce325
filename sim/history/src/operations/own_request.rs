//! The requests and the responses of a user's own operations.

use std::fmt;

use harness::low_level::text::one_line;
use serde::{Deserialize, Deserializer, Serialize, de::Error as _};
use serde_json::{Map, Value};

use super::interface::Call;

/// A request of [`OwnOperations`](super::OwnOperations). A scenario stores it as a map, such as `{"op": "add", "id": 3}`.
#[derive(Clone, PartialEq, Eq, Hash, Serialize)]
#[serde(transparent)]
pub struct OwnRequest(#[doc(hidden)] pub Call);

/// The result of an [`OwnRequest`].
#[derive(Clone, PartialEq, Eq, Hash)]
pub struct OwnResponse(pub(crate) Value);

impl<'de> Deserialize<'de> for OwnRequest {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        let mut arguments = Map::deserialize(deserializer)?;
        match arguments.remove("op") {
            Some(Value::String(op)) => Ok(Self(Call { op, arguments })),
            _ => Err(D::Error::custom("a request needs the name of its operation in \"op\"")),
        }
    }
}

impl fmt::Debug for OwnRequest {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let arguments =
            Vec::from_iter(self.0.arguments.iter().map(|(name, value)| format!("{name}: {value}")));
        f.write_str(&one_line(&format!("{}({})", self.0.op, arguments.join(", "))))
    }
}

impl fmt::Debug for OwnResponse {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&one_line(&self.0.to_string()))
    }
}
