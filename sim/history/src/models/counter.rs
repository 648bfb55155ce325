//! A counter that can rise and fall by any amount.

use harness::{Random, Spec, low_level::history::AUDITOR, workload::Anomaly};
use serde::{Deserialize, Serialize};

use super::{
    interface::{Context, Effect, LINEARIZABILITY, Model, Recorded, UNCHECKED},
    search::{Indexed, entries, search},
};
use crate::{
    operation::Invocation,
    symbols::{Format, Symbols},
    syntax::Datum,
};

#[derive(Clone, Debug, Default, PartialEq, Eq, Hash)]
pub(crate) struct Counter(pub(crate) i128);

#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub(crate) enum Request {
    Read,
    /// It has no result.
    Add(i64),
    /// It returns the new value.
    Increment,
}

impl Request {
    fn amount(self) -> i128 {
        match self {
            Self::Read => 0,
            Self::Add(amount) => amount.into(),
            Self::Increment => 1,
        }
    }
}

impl Spec for Counter {
    type Request = Request;
    type Response = Option<i128>;

    fn apply(&mut self, request: &Request) -> Option<i128> {
        self.0 += request.amount();
        (!matches!(request, Request::Add(_))).then_some(self.0)
    }

    fn generate(random: &mut Random, _: u64) -> Request {
        let requests = [Request::Read, Request::Increment, Request::Add(2), Request::Add(-3)];
        requests[random.random_range(0..requests.len())]
    }

    fn is_read_only(request: &Request) -> bool {
        *request == Request::Read
    }
}

impl Model for Counter {
    type Request = Request;
    type Response = Option<i128>;

    fn request(&self, call: &Invocation<'_>, symbols: &mut Symbols) -> Result<Request, String> {
        match (call.op, symbols.format) {
            ("read", _) => Ok(Request::Read),
            ("add", _) => {
                symbols.integer(call.argument("value")?, "an integer of 64 bits").map(Request::Add)
            }
            ("increment", Format::Native) => Ok(Request::Increment),
            (_, Format::Native) => Err(call.unknown(["read", "add", "increment"])),
            (_, Format::Jepsen) => Err(call.unknown(["read", "add"])),
        }
    }

    fn response(
        request: &Request,
        result: &Datum<'_>,
        symbols: &mut Symbols,
    ) -> Result<Option<i128>, String> {
        match request {
            Request::Add(_) => Ok(None),
            Request::Read if *result == Datum::Nil || result.is_named("") => Ok(Some(0)),
            Request::Read | Request::Increment => symbols.integer(result, "an integer").map(Some),
        }
    }

    fn check(
        &self,
        history: &mut [Recorded<Self>],
        context: &mut Context<'_>,
    ) -> Result<(), Anomaly> {
        let mut entries = entries::<Self>(history);
        if context.options.choice.stale_reads == Some(true) {
            entries.retain(|op| {
                *op.entry.request != Request::Read || history[op.index].client == AUDITOR
            });
            if !entries
                .iter()
                .any(|op| *op.entry.request == Request::Read && op.entry.completion.is_some())
            {
                return Err(Anomaly::new(
                    UNCHECKED,
                    "reads may be stale, and no successful one is marked as final",
                ));
            }
            context.remarks.not_checked.push("the reads before the final ones".into());
        }

        self.check_bounds(&entries)?;
        search(self, &entries, context.options)
    }

    fn effect(request: &Request) -> Effect {
        match request {
            Request::Read => Effect::Reads,
            Request::Add(_) => Effect::Writes,
            Request::Increment => Effect::ReadsAndWrites,
        }
    }

    fn describe_request(request: &Request) -> String {
        match request {
            Request::Read => "read".into(),
            Request::Add(amount) => format!("add {amount}"),
            Request::Increment => "increment".into(),
        }
    }

    fn describe_response(_: &Request, response: &Option<i128>) -> String {
        response.map_or_else(|| "ok".into(), |value| value.to_string())
    }
}

/// The sums of the positive and of the negative amounts up to a time.
#[derive(Clone, Copy, Default)]
struct Sums {
    time: u64,
    rises: i128,
    falls: i128,
}

/// Returns the running sums of the operations, in the order of a time that some of them have.
fn running_sums(
    operations: &[Indexed<'_, Counter>],
    time: impl Fn(&Indexed<'_, Counter>) -> Option<u64>,
) -> Vec<Sums> {
    let mut sums = Vec::from_iter(operations.iter().filter_map(|op| {
        let amount = op.entry.request.amount();
        Some(Sums { time: time(op)?, rises: amount.max(0), falls: amount.min(0) })
    }));
    sums.sort_unstable_by_key(|sums| sums.time);

    for index in 1..sums.len() {
        sums[index].rises += sums[index - 1].rises;
        sums[index].falls += sums[index - 1].falls;
    }
    sums
}

impl Counter {
    /// Checks each result against the amounts that it must include, and those that it may.
    fn check_bounds(&self, operations: &[Indexed<'_, Self>]) -> Result<(), Anomaly> {
        let invoked = running_sums(operations, |op| Some(op.entry.invoked));
        let completed = running_sums(operations, |op| op.entry.completion.map(|(time, _)| time));
        let before = |sums: &[Sums], time| {
            sums[..sums.partition_point(|it| it.time < time)].last().copied().unwrap_or_default()
        };

        for Indexed { index, entry } in operations {
            let Some((returned, &Some(value))) = entry.completion else { continue };
            let certain = before(&completed, entry.invoked);
            let possible = before(&invoked, returned + 1);

            let min = self.0 + certain.rises + possible.falls + entry.request.amount();
            let max = self.0 + certain.falls + possible.rises;
            if !(min..=max).contains(&value) {
                let range =
                    if min == max { min.to_string() } else { format!("between {min} and {max}") };
                let explanation =
                    format!("op {index} returned {value}, but the counter was {range} then");
                return Err(Anomaly::new(LINEARIZABILITY, explanation).with_operations([*index]));
            }
        }
        Ok(())
    }
}
