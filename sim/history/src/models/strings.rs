//! A string for each key, to which clients also append, as in Porcupine's histories.
//!
//! A string matters only while it is the start of one that a read has returned. Those are sorted, so the ones with the same
//! start are adjacent, and a state is their range and the length of that start. It has a fixed size however long the string is,
//! and all orders of appends that no read supports lead to one state.

use std::{
    collections::{BTreeMap, BTreeSet},
    ops::Range,
    sync::Arc,
};

use derive_where::derive_where;
use harness::{Random, Spec, low_level::text::excerpt, workload::Anomaly};
use serde::{Deserialize, Serialize};

use super::{
    interface::{Context, Effect, Model, Recorded},
    search::{entries, search},
};
use crate::{operation::Invocation, symbols::Symbols, syntax::Datum};

#[derive(Clone, Debug, Default)]
#[derive_where(PartialEq, Eq, Hash)]
pub(crate) struct Strings {
    /// The symbol of the initial string, unless that is empty.
    #[derive_where(skip)]
    initial: Option<u64>,
    #[derive_where(skip)]
    texts: Arc<Texts>,
    /// The indices of the results that start with the string. If there is none, this and `length` are zero.
    results: Range<usize>,
    length: usize,
}

/// The strings of a history, with their symbols.
#[derive(Debug, Default)]
struct Texts {
    arguments: BTreeMap<u64, String>,
    /// The distinct results of the reads, in ascending order.
    results: Vec<(String, u64)>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub(crate) struct Request {
    key: u64,
    action: Action,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
enum Action {
    Get,
    Put(u64),
    Append(u64),
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub(crate) enum Response {
    Value(u64),
    /// A string that is not the result of any read.
    OtherValue,
    Written,
}

impl Strings {
    /// Returns the model, given the initial string of each key.
    pub(crate) fn new(initial: Option<&Datum<'_>>, symbols: &mut Symbols) -> Result<Self, String> {
        let initial = initial.map(|value| string(value, symbols)).transpose()?;
        Ok(Self { initial, ..Self::default() })
    }

    fn clear(&mut self) {
        self.results = 0..self.texts.results.len();
        self.length = 0;
    }

    fn append(&mut self, symbol: u64) {
        let suffix = self.texts.arguments[&symbol].as_bytes();
        let candidates = &self.texts.results[self.results.clone()];
        let order = |(result, _): &(String, u64)| {
            let rest = &result.as_bytes()[self.length..];
            rest[..rest.len().min(suffix.len())].cmp(suffix)
        };

        let start = self.results.start + candidates.partition_point(|it| order(it).is_lt());
        let end = self.results.start + candidates.partition_point(|it| order(it).is_le());
        (self.results, self.length) =
            if start < end { (start..end, self.length + suffix.len()) } else { (0..0, 0) };
    }

    fn value(&self) -> Response {
        // A string precedes all that continue it.
        match self.texts.results[self.results.clone()].first() {
            Some((result, symbol)) if result.len() == self.length => Response::Value(*symbol),
            _ => Response::OtherValue,
        }
    }
}

/// Returns the symbol of a string. An absent value is the empty one.
fn string(value: &Datum<'_>, symbols: &mut Symbols) -> Result<u64, String> {
    match value {
        Datum::Nil => symbols.of(&Datum::Text("".into())),
        Datum::Text(_) => symbols.of(value),
        _ => Err(value.mismatch("a string, because the history has an `append`")),
    }
}

impl Spec for Strings {
    type Request = Request;
    type Response = Response;

    fn apply(&mut self, request: &Request) -> Response {
        match request.action {
            Action::Get => return self.value(),
            Action::Put(symbol) => {
                self.clear();
                self.append(symbol);
            }
            Action::Append(symbol) => self.append(symbol),
        }
        Response::Written
    }

    /// A recorded history needs no generator.
    fn generate(_: &mut Random, _: u64) -> Request {
        Request { key: 0, action: Action::Get }
    }

    fn is_read_only(request: &Request) -> bool {
        request.action == Action::Get
    }
}

impl Model for Strings {
    type Request = Request;
    type Response = Response;

    fn request(&self, call: &Invocation<'_>, symbols: &mut Symbols) -> Result<Request, String> {
        let action = match call.op {
            "read" | "get" => Action::Get,
            "write" | "put" => Action::Put(string(call.argument("value")?, symbols)?),
            "append" => Action::Append(string(call.argument("value")?, symbols)?),
            _ => {
                return Err(format!(
                    "a history with `append` has only `get` and `put` besides, but this is `{}`",
                    excerpt(call.op.as_bytes())
                ));
            }
        };
        Ok(Request { key: symbols.of(call.argument("key")?)?, action })
    }

    fn response(
        request: &Request,
        result: &Datum<'_>,
        symbols: &mut Symbols,
    ) -> Result<Response, String> {
        match request.action {
            Action::Get => string(result, symbols).map(Response::Value),
            Action::Put(_) | Action::Append(_) => Ok(Response::Written),
        }
    }

    fn check(
        &self,
        history: &mut [Recorded<Self>],
        context: &mut Context<'_>,
    ) -> Result<(), Anomaly> {
        let mut arguments = BTreeSet::from_iter(self.initial);
        let mut results = BTreeSet::new();
        for op in &*history {
            match (op.action.action, op.outcome.answer()) {
                (Action::Put(symbol) | Action::Append(symbol), _) => arguments.insert(symbol),
                (Action::Get, Some(Response::Value(symbol))) => results.insert(*symbol),
                (Action::Get, _) => continue,
            };
        }

        let text = |symbol| context.symbols.string(symbol);
        let mut texts = Texts {
            arguments: arguments.into_iter().map(|symbol| (symbol, text(symbol))).collect(),
            results: results.into_iter().map(|symbol| (text(symbol), symbol)).collect(),
        };
        texts.results.sort_unstable();

        let mut initial = Self { texts: Arc::new(texts), ..Self::default() };
        initial.clear();
        if let Some(symbol) = self.initial {
            initial.append(symbol);
        }
        search(&initial, &entries::<Self>(history), context.options)
    }

    fn effect(request: &Request) -> Effect {
        match request.action {
            Action::Get => Effect::Reads,
            Action::Put(_) | Action::Append(_) => Effect::Writes,
        }
    }

    fn describe_request(Request { key, action }: &Request) -> String {
        match action {
            Action::Get => format!("get {key}"),
            Action::Put(value) => format!("put {key} {value}"),
            Action::Append(value) => format!("append {key} {value}"),
        }
    }

    fn describe_response(_: &Request, response: &Response) -> String {
        match response {
            Response::Value(value) => value.to_string(),
            Response::OtherValue => "another string".into(),
            Response::Written => "ok".into(),
        }
    }

    fn key(request: &Request) -> Option<u64> {
        Some(request.key)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn range_of_results_agrees_with_the_string_itself() {
        let arguments = ["", "a", "b", "ab", "aa"];
        for seed in 0..200 {
            let random = &mut Random::new(seed, "strings");
            let mut word = || -> String {
                (0..random.random_range(0..5))
                    .map(|_| ['a', 'b'][random.random_range(0..2_usize)])
                    .collect()
            };
            let words: BTreeSet<String> = (0..8).map(|_| word()).collect();
            let texts = Arc::new(Texts {
                arguments: (0..).zip(arguments.map(String::from)).collect(),
                results: words.into_iter().zip(0..).collect(),
            });
            let mut state = Strings { texts: Arc::clone(&texts), ..Strings::default() };
            state.clear();

            let mut string = String::new();
            for _ in 0..30 {
                let index = random.random_range(0..arguments.len());
                let action = if random.random_bool(0.3) {
                    string.clear();
                    Action::Put(index as u64)
                } else {
                    Action::Append(index as u64)
                };
                string += arguments[index];
                state.apply(&Request { key: 0, action });

                let result = texts.results.iter().find(|(result, _)| *result == string);
                let expected = result.map_or(Response::OtherValue, |(_, it)| Response::Value(*it));
                assert_eq!(state.value(), expected, "seed {seed}: {string:?} in {texts:?}");
            }
        }
    }
}
