//! Jepsen's functions and values, as the operations, arguments and results of our own format.

use std::borrow::Cow;

use harness::low_level::text::unknown;

use crate::{operations::choice::WorkloadName, syntax::Datum};

const UNKNOWN_PAIR: &[Datum<'_>; 2] = &[Datum::Nil, Datum::Nil];

pub(super) struct Call<'a> {
    pub(super) op: String,
    pub(super) arguments: Datum<'a>,
    pub(super) result: Cow<'a, Datum<'a>>,
    pub(super) is_final: bool,
}

impl<'a> Call<'a> {
    /// Translates a record. Only that of a success has a result.
    pub(super) fn of(
        workload: WorkloadName,
        record: &'a Datum<'a>,
        is_success: bool,
    ) -> Result<Self, String> {
        // Elle's own histories name no function, because every operation is a transaction.
        let has_transactions =
            matches!(workload, WorkloadName::Transactions | WorkloadName::RegisterTransactions);
        let function = record
            .get("f")
            .name()
            .or(has_transactions.then_some("txn"))
            .ok_or("the record needs its function in `f`")?
            .to_ascii_lowercase();
        let value = record.get("value");

        let is_keyed_read = function == "read"
            && record.get("type").is_named("invoke")
            && matches!(value.items(), Ok([_, Datum::Nil]));
        if is_keyed_read && workload != WorkloadName::KeyValue {
            return Err(
                "this reads one of several keys, which only the workload `key-value` has".into()
            );
        }

        let mut call = match (workload, function.as_str()) {
            (WorkloadName::Register, _) => Self::of_register(&function, &Datum::Nil, value)?,
            (WorkloadName::KeyValue, _) => match record.field("key") {
                Some(key) => Self::of_register(&function, key, value)?,
                None => pair(value, "[key value]")
                    .and_then(|[key, value]| Self::of_register(&function, key, value))?,
            },
            (WorkloadName::Transactions | WorkloadName::RegisterTransactions, _) => {
                Self::of_transaction(value)?
            }
            (_, "read" | "final-read" | "strong-read") => Self::new("read", []).returning(value),
            (WorkloadName::UniqueIds, _) => Self::new(&function, []).returning(value),
            (WorkloadName::Lock, _) if *value == Datum::Bool(false) => {
                Self::new(&function, []).returning(value)
            }
            (WorkloadName::Lock, _) => Self::new(&function, []),
            (WorkloadName::Bank, _) => Self::new(
                &function,
                ["from", "to", "amount"].map(|name| (name, value.get(name).clone())),
            ),
            (WorkloadName::Log, "append") if is_success => {
                let [offset, value] = value.pair("[offset value]")?;
                Self::new("append", [("value", value.clone())]).returning(offset)
            }
            (WorkloadName::Set, "broadcast") => Self::new("add", [("value", value.clone())]),
            (_, "add" | "remove" | "append") => Self::new(&function, [("value", value.clone())]),
            _ => Self::new(&function, []).returning(value),
        };

        call.is_final = function.ends_with("-read") || *record.get("final?") == Datum::Bool(true);
        Ok(call)
    }

    /// Jepsen records a condition that did not hold as a failure, so by default the result is true.
    fn new<const N: usize>(op: &str, arguments: [(&'a str, Datum<'a>); N]) -> Self {
        Self {
            op: op.into(),
            arguments: Datum::record(arguments),
            result: Cow::Owned(Datum::Bool(true)),
            is_final: false,
        }
    }

    fn returning(self, result: &'a Datum<'a>) -> Self {
        Self { result: Cow::Borrowed(result), ..self }
    }

    fn of_register(
        function: &str,
        key: &'a Datum<'a>,
        value: &'a Datum<'a>,
    ) -> Result<Self, String> {
        let key = ("key", key.clone());
        match function {
            "read" | "get" => Ok(Self::new("get", [key]).returning(value)),
            "write" | "put" => Ok(Self::new("put", [key, ("value", value.clone())])),
            "append" => Ok(Self::new("append", [key, ("value", value.clone())])),
            "cas" => {
                let [expected, value] = pair(value, "[expected new]")?.clone();
                Ok(Self::new("cas", [key, ("expected", expected), ("value", value)]))
            }
            _ => Err(unknown("operation", function, ["read", "write", "cas"])),
        }
    }

    fn of_transaction(steps: &'a Datum<'a>) -> Result<Self, String> {
        let mut accesses = Vec::new();
        let mut results = Vec::new();
        for step in steps.items()? {
            let (function, key, value) = match step.items() {
                Ok([function, key, value]) => (function, key.clone(), value.clone()),
                Ok([function, key]) => (function, key.clone(), Datum::Nil),
                _ => {
                    return Err(
                        step.mismatch("[:append key element], [:w key value] or [:r key value]")
                    );
                }
            };

            let (op, argument, result) = match function.name() {
                Some("r" | "read") => (Datum::Keyword("read"), Datum::Nil, value),
                Some("w") => (Datum::Keyword("write"), value, Datum::Nil),
                _ => (function.clone(), value, Datum::Nil),
            };
            accesses.push(Datum::record([("op", op), ("key", key), ("value", argument)]));
            results.push(result);
        }

        let accesses = if *steps == Datum::Nil { Datum::Nil } else { Datum::List(accesses) };
        Ok(Self {
            result: Cow::Owned(Datum::List(results)),
            ..Self::new("transaction", [("accesses", accesses)])
        })
    }

    pub(super) fn lacks_value(&self) -> bool {
        self.arguments.field("value") == Some(&Datum::Nil)
    }

    /// Takes the result of a completion, and the arguments that only it knows. Returns false if they contradict each other.
    pub(super) fn merge(&mut self, completed: Self) -> bool {
        self.result = completed.result;
        self.is_final |= completed.is_final;
        merge_arguments(&mut self.arguments, completed.arguments)
    }
}

/// Reads a pair. An invocation need not know it, and a completion need not repeat it.
fn pair<'a>(value: &'a Datum<'a>, expected: &str) -> Result<&'a [Datum<'a>; 2], String> {
    if *value == Datum::Nil { Ok(UNKNOWN_PAIR) } else { value.pair(expected) }
}

/// Merges two maps that have the same keys in the same order.
fn merge_arguments<'a>(invoked: &mut Datum<'a>, completed: Datum<'a>) -> bool {
    let (Datum::Map(invoked), Datum::Map(completed)) = (invoked, completed) else { return false };

    invoked.iter_mut().zip(completed).all(|([name, invoked], [_, completed])| {
        match (invoked, completed) {
            (_, Datum::Nil) => true,
            (invoked @ Datum::Nil, completed) => {
                *invoked = completed;
                true
            }
            (Datum::List(invoked), Datum::List(completed)) if name.is_named("accesses") => {
                invoked.len() == completed.len()
                    && invoked
                        .iter_mut()
                        .zip(completed)
                        .all(|(one, other)| merge_arguments(one, other))
            }
            (invoked, completed) => {
                *invoked == completed || invoked.to_string() == completed.to_string()
            }
        }
    })
}
