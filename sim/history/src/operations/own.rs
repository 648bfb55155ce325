//! The workload of a user's own operations, with generated arguments.

use std::{
    collections::{BTreeMap, BTreeSet},
    ops::RangeInclusive,
};

use harness::{
    Random,
    low_level::text::{excerpt, unknown},
    workload::{Anomaly, OperationOf, Workload},
};
use serde_json::Value;

use super::{
    interface::{Call, NamedWorkload, Signature},
    own_request::{OwnRequest, OwnResponse},
};

const MAX_OPERATIONS: usize = 64;
const MAX_ARGUMENTS: usize = 32;
const MAX_NAME_BYTES: usize = 64;
const MAX_WEIGHT: u32 = 1_000_000;

/// The maximum size of a choice, as JSON. Each request of a scenario may repeat it.
const MAX_VALUE_BYTES: usize = 16 << 10;

/// The number of the latest values from which a used one is chosen. Requests on recent values are the ones that race.
const RECENT_VALUES: usize = 8;

/// The fields of a history's line, beside which the arguments stand, and the placeholder of the file's directory.
const RESERVED_NAMES: [&str; 9] =
    ["op", "client", "invoked", "completed", "final", "ok", "failed", "unknown", "here"];

/// The way in which the values of an argument are generated.
#[derive(Clone, Debug)]
pub struct Argument(Source);

#[derive(Clone, Debug)]
enum Source {
    Range(RangeInclusive<i64>),
    Choice(Vec<Value>),
    Unique,
    Used { operation: String, argument: String },
}

impl Argument {
    /// Any integer of a range.
    pub fn range(range: RangeInclusive<i64>) -> Self {
        Self(Source::Range(range))
    }

    /// One of these values.
    pub fn choice(values: impl IntoIterator<Item: Into<Value>>) -> Self {
        Self(Source::Choice(values.into_iter().map(Into::into).collect()))
    }

    /// A positive integer that no other request of the run has.
    pub fn unique() -> Self {
        Self(Source::Unique)
    }

    /// A value that an argument has in an earlier request of the plan. That request may fail, or be removed by shrinking.
    pub fn used(operation: impl Into<String>, argument: impl Into<String>) -> Self {
        Self(Source::Used { operation: operation.into(), argument: argument.into() })
    }
}

/// One kind of request of [`OwnOperations`].
#[derive(Clone, Debug)]
#[must_use]
pub struct Operation {
    name: String,
    arguments: BTreeMap<String, Argument>,
    weight: u32,
    is_final_read: bool,
}

impl Operation {
    /// Creates an operation without arguments.
    pub fn new(name: impl Into<String>) -> Self {
        Self { name: name.into(), arguments: BTreeMap::new(), weight: 1, is_final_read: false }
    }

    /// Adds an argument.
    pub fn argument(mut self, name: impl Into<String>, values: Argument) -> Self {
        self.arguments.insert(name.into(), values);
        self
    }

    /// Sets its frequency, relative to the other operations. Default: 1.
    pub fn weight(mut self, weight: u32) -> Self {
        self.weight = weight;
        self
    }

    /// Also sends it after healing, until it succeeds. It must have no arguments.
    pub fn final_read(mut self) -> Self {
        self.is_final_read = true;
        self
    }

    /// Iterates over the operations whose values it uses.
    fn sources(&self) -> impl Iterator<Item = &String> {
        self.arguments.values().filter_map(|Argument(source)| match source {
            Source::Used { operation, .. } => Some(operation),
            _ => None,
        })
    }

    fn validate(&self, all: &[Self]) -> Result<(), String> {
        check_name(&self.name, &['_', '-'])?;
        if all.iter().filter(|other| other.name == self.name).count() > 1 {
            return Err("it is defined twice".into());
        }
        if self.weight > MAX_WEIGHT || self.weight == 0 && !self.is_final_read {
            return Err(format!(
                "its weight must be from 1 to {MAX_WEIGHT}, or 0 for a final read"
            ));
        }
        if self.is_final_read && !self.arguments.is_empty() {
            return Err("a final read cannot have arguments".into());
        }
        if self.arguments.len() > MAX_ARGUMENTS {
            return Err(format!("it has more than {MAX_ARGUMENTS} arguments"));
        }

        for (name, Argument(source)) in &self.arguments {
            check_name(name, &['_'])?;
            if RESERVED_NAMES.contains(&name.as_str()) {
                return Err(format!(
                    "an argument cannot be named `{}`",
                    RESERVED_NAMES.join("`, `")
                ));
            }
            source.validate(all).map_err(|cause| format!("`{name}`: {cause}"))?;
        }
        Ok(())
    }

    /// Draws its arguments. Those that use one operation take their values from the same request.
    fn generate(
        &self,
        earlier: &BTreeMap<&String, Vec<&Call>>,
        random: &mut Random,
        unique: u64,
    ) -> Call {
        let age = random.random_range(0..RECENT_VALUES);
        let mut call = Call::new(&self.name);

        for (name, Argument(source)) in &self.arguments {
            let value = match source {
                Source::Range(range) => {
                    let offset = random.random_range(0..=range.end().abs_diff(*range.start()));
                    range.start().wrapping_add_unsigned(offset).into()
                }
                Source::Choice(values) => values[random.random_range(0..values.len())].clone(),
                Source::Unique => unique.into(),
                Source::Used { operation, argument } => {
                    let calls = &earlier[operation];
                    calls[age % calls.len()].arguments.get(argument).cloned().unwrap_or_default()
                }
            };
            call = call.with(name, value);
        }
        call
    }
}

impl Source {
    fn validate(&self, all: &[Operation]) -> Result<(), String> {
        match self {
            Self::Range(range) if range.is_empty() => Err("the range ends before it starts".into()),
            Self::Choice(values) if values.is_empty() => Err("there is no value to choose".into()),
            Self::Choice(values)
                if values.iter().any(|it| it.to_string().len() > MAX_VALUE_BYTES) =>
            {
                Err(format!("a value is larger than {} KiB", MAX_VALUE_BYTES >> 10))
            }
            Self::Used { operation, argument } => {
                let source = all.iter().find(|it| it.name == *operation);
                let source = source.ok_or_else(|| {
                    unknown("operation", operation, all.iter().map(|it| it.name.as_str()))
                })?;
                let missing =
                    || unknown("argument", argument, source.arguments.keys().map(String::as_str));
                source.arguments.get(argument).map(drop).ok_or_else(missing)
            }
            Self::Range(_) | Self::Choice(_) | Self::Unique => Ok(()),
        }
    }
}

fn check_name(name: &str, marks: &[char]) -> Result<(), String> {
    let is_word = name.starts_with(|first: char| first.is_ascii_alphabetic())
        && name.chars().all(|it| it.is_ascii_alphanumeric() || marks.contains(&it));
    if is_word && name.len() <= MAX_NAME_BYTES {
        return Ok(());
    }
    Err(format!(
        "{:?} must be a letter and then letters, digits and `_`, up to {MAX_NAME_BYTES} in all",
        excerpt(name.as_bytes())
    ))
}

/// The reason why operations do not make a workload.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("{message}")]
pub struct DefinitionError {
    /// The operation that is wrong, if it is one.
    #[doc(hidden)]
    pub operation: Option<String>,
    message: String,
}

/// A workload of an application's own operations. It checks nothing by itself: add a `Check`.
///
/// ```
/// # use sim_history as programs;
/// use programs::operations::{Argument, Operation, OwnOperations};
///
/// let workload = OwnOperations::new([
///     Operation::new("order").argument("id", Argument::unique()).weight(3),
///     Operation::new("cancel").argument("id", Argument::used("order", "id")),
///     Operation::new("list").final_read(),
/// ])?;
/// # Ok::<(), programs::operations::DefinitionError>(())
/// ```
#[derive(Clone, Debug)]
pub struct OwnOperations(Vec<Operation>);

impl OwnOperations {
    /// Creates the workload, of at most 64 operations with at most 32 arguments each.
    ///
    /// # Errors
    ///
    /// Fails for an invalid name, an argument without values, or an operation that could never be generated.
    pub fn new(operations: impl IntoIterator<Item = Operation>) -> Result<Self, DefinitionError> {
        let all = Vec::from_iter(operations);
        if all.len() > MAX_OPERATIONS || all.iter().all(|operation| operation.weight == 0) {
            let message = format!(
                "a workload needs from 1 to {MAX_OPERATIONS} operations, and a weight above 0"
            );
            return Err(DefinitionError { operation: None, message });
        }

        let error = |Operation { name, .. }: &Operation, cause: &str| DefinitionError {
            operation: Some(name.clone()),
            message: format!("the operation `{}`: {cause}", excerpt(name.as_bytes())),
        };
        for operation in &all {
            operation.validate(&all).map_err(|cause| error(operation, &cause))?;
        }

        // An operation is possible once all whose values it uses are.
        let mut possible = BTreeSet::new();
        while let Some(next) = all.iter().find(|it| {
            !possible.contains(&it.name) && it.sources().all(|name| possible.contains(name))
        }) {
            possible.insert(&next.name);
        }
        match all.iter().find(|it| !possible.contains(&it.name)) {
            Some(operation) => {
                Err(error(operation, "`used` has a cycle, so no request can be the first"))
            }
            None => Ok(Self(all)),
        }
    }
}

impl Workload for OwnOperations {
    type Request = OwnRequest;
    type Response = OwnResponse;

    fn next_request(&self, random: &mut Random, unique: u64) -> OwnRequest {
        self.next_request_after(&mut std::iter::empty(), random, unique)
    }

    fn next_request_after(
        &self,
        earlier: &mut dyn Iterator<Item = &OwnRequest>,
        random: &mut Random,
        unique: u64,
    ) -> OwnRequest {
        // The search is bounded, so that a long plan takes linear time.
        let mut by_operation = BTreeMap::<_, Vec<_>>::new();
        for OwnRequest(call) in earlier.take(MAX_OPERATIONS * RECENT_VALUES) {
            by_operation.entry(&call.op).or_default().push(call);
        }

        let is_possible =
            |it: &&Operation| it.sources().all(|name| by_operation.contains_key(name));
        let possible = || self.0.iter().filter(is_possible);
        let mut drawn = random.random_range(0..possible().map(|it| it.weight).sum::<u32>());
        for operation in possible() {
            if drawn < operation.weight {
                return OwnRequest(operation.generate(&by_operation, random, unique));
            }
            drawn -= operation.weight;
        }
        unreachable!("the number is below the sum of the weights")
    }

    /// Two requests would hardly ever meet on a value of a large range.
    fn reuse_arguments(&self, OwnRequest(call): &mut OwnRequest, OwnRequest(earlier): &OwnRequest) {
        let Some(operation) = self.0.iter().find(|it| it.name == call.op) else { return };
        for (name, Argument(source)) in &operation.arguments {
            if let Source::Range(range) = source
                && let Some(value) = earlier.arguments.get(name).and_then(Value::as_i64)
                && range.contains(&value)
            {
                call.arguments.insert(name.clone(), value.into());
            }
        }
    }

    fn final_requests(&self) -> Vec<OwnRequest> {
        self.0
            .iter()
            .filter(|it| it.is_final_read)
            .map(|it| OwnRequest(Call::new(&it.name)))
            .collect()
    }

    fn own_operations(&self) -> Vec<String> {
        self.0.iter().map(|operation| operation.name.clone()).collect()
    }

    /// Only the user's checks know which results are right.
    fn check_history(&self, _: &[OperationOf<Self>]) -> Result<(), Anomaly> {
        Ok(())
    }
}

impl NamedWorkload for OwnOperations {
    const OPERATIONS: &[Signature] = &[];

    fn call(OwnRequest(call): &OwnRequest) -> Call {
        call.clone()
    }

    fn request(call: &Call) -> Result<OwnRequest, String> {
        Ok(OwnRequest(call.clone()))
    }

    fn response(_: &OwnRequest, result: &Value) -> Result<OwnResponse, String> {
        Ok(OwnResponse(result.clone()))
    }

    fn result(_: &OwnRequest, OwnResponse(result): &OwnResponse) -> Value {
        result.clone()
    }

    /// A signature has static names, and a test builds its protocol once.
    fn signatures(&self) -> Vec<Signature> {
        let leak = |name: &String| &*name.clone().leak();
        let signature = |operation: &Operation| Signature {
            name: leak(&operation.name),
            arguments: Vec::from_iter(operation.arguments.keys().map(leak)).leak(),
            is_own: true,
        };
        self.0.iter().map(signature).collect()
    }
}
