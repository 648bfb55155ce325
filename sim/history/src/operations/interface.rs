//! The trait of a named workload.

use harness::workload::Workload;
use serde::Serialize;
use serde_json::{Map, Value};

/// A workload whose requests have names, and whose results are JSON values.
pub trait NamedWorkload: Workload {
    /// The operations that it generates.
    const OPERATIONS: &'static [Signature];

    /// The steps that its requests consist of, if they are transactions.
    const STEPS: &'static [Signature] = &[];

    /// Returns the name and the arguments of a request.
    fn call(request: &Self::Request) -> Call;

    /// Returns the steps of a transaction, for a protocol that sends each separately.
    fn steps(request: &Self::Request) -> Vec<Call> {
        let _ = request;
        Vec::new()
    }

    /// Returns the request that a call describes.
    ///
    /// # Errors
    ///
    /// Describes an unknown operation, or an argument that is missing or has the wrong type.
    fn request(call: &Call) -> Result<Self::Request, String>;

    /// Returns the response of a request that has succeeded with `result`.
    ///
    /// # Errors
    ///
    /// Describes a result of the wrong type.
    fn response(request: &Self::Request, result: &Value) -> Result<Self::Response, String>;

    /// Returns the result that a response stands for, as a check reads it. By default it is the response's `Debug` text.
    fn result(request: &Self::Request, response: &Self::Response) -> Value {
        let _ = request;
        format!("{response:?}").into()
    }

    /// Returns its operations, if they depend on its value. By default they are [`OPERATIONS`](Self::OPERATIONS).
    fn signatures(&self) -> Vec<Signature> {
        Self::OPERATIONS.to_vec()
    }
}

/// The name of an operation, and the names of its arguments.
#[derive(Clone, Copy, Debug)]
pub struct Signature {
    #[doc(hidden)]
    pub name: &'static str,
    #[doc(hidden)]
    pub arguments: &'static [&'static str],
    /// Whether a user has defined it. Its values may then be any text, and are encoded for their places.
    #[doc(hidden)]
    pub is_own: bool,
}

impl Signature {
    /// Creates a signature.
    pub const fn new(name: &'static str, arguments: &'static [&'static str]) -> Self {
        Self { name, arguments, is_own: false }
    }
}

/// An operation with its arguments. As JSON it is one object, such as `{"op":"put","key":"a","value":3}`.
#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize)]
pub struct Call {
    pub(crate) op: String,
    #[serde(flatten)]
    #[doc(hidden)]
    pub arguments: Map<String, Value>,
}

impl Call {
    /// Creates a call without arguments.
    pub fn new(operation: impl Into<String>) -> Self {
        Self { op: operation.into(), arguments: Map::new() }
    }

    /// Adds an argument.
    #[must_use]
    pub fn with(mut self, name: &str, value: impl Into<Value>) -> Self {
        self.arguments.insert(name.to_owned(), value.into());
        self
    }

    /// Returns the name of the operation.
    pub fn operation(&self) -> &str {
        &self.op
    }

    /// Returns an argument, as `convert` reads it.
    ///
    /// # Errors
    ///
    /// Names the argument if it is missing, or if `convert` fails.
    pub fn argument<T>(
        &self,
        name: &str,
        convert: impl FnOnce(&Value) -> Result<T, String>,
    ) -> Result<T, String> {
        let value =
            self.arguments.get(name).ok_or_else(|| format!("`{}` needs `{name}`", self.op))?;
        convert(value).map_err(|cause| format!("`{name}` of `{}`: {cause}", self.op))
    }

    /// Returns the error of a call that is none of `operations`.
    pub(crate) fn unknown(&self, operations: &[Signature]) -> String {
        let names = operations.iter().map(|operation| operation.name);
        harness::low_level::text::unknown("operation", &self.op, names)
    }
}
