//! A register with compare-and-set, or one for each key.

mod shortcuts;
mod spec;

use harness::{Outcome, workload::Anomaly};

pub(crate) use self::spec::Register;
use self::spec::{Action, Request, Response};
use super::{
    interface::{Context, Effect, Model, Recorded, boolean},
    search::{by_key, entries, search},
};
use crate::{
    operation::Invocation,
    symbols::{Format, NIL, Symbols},
    syntax::Datum,
};

impl Model for Register {
    type Request = Request;
    type Response = Response;

    fn request(&self, call: &Invocation<'_>, symbols: &mut Symbols) -> Result<Request, String> {
        let mut argument = |name| symbols.of(call.argument(name)?);
        let action = match call.op {
            "read" | "get" => Action::Read,
            "write" | "put" => Action::Write(argument("value")?),
            "cas" => Action::Swap { expected: argument("expected")?, value: argument("value")? },
            "create" => Action::Swap { expected: NIL, value: argument("value")? },
            _ if self.has_keys => return Err(call.unknown(["get", "put", "cas", "create"])),
            _ => return Err(call.unknown(["read", "write", "cas"])),
        };
        Ok(Request { key: self.has_keys.then(|| argument("key")).transpose()?, action })
    }

    fn response(
        request: &Request,
        result: &Datum<'_>,
        symbols: &mut Symbols,
    ) -> Result<Response, String> {
        match request.action {
            Action::Read => symbols.of(result).map(Response::Value),
            Action::Swap { .. } if !boolean(result)? => Ok(Response::Mismatch),
            Action::Write(_) | Action::Swap { .. } => Ok(Response::Written),
        }
    }

    fn check(
        &self,
        history: &mut [Recorded<Self>],
        context: &mut Context<'_>,
    ) -> Result<(), Anomaly> {
        // As for a simulated client, null and an empty string are the absent value, unless the history writes them.
        if context.symbols.format == Format::Native && context.options.initial.is_none() {
            for alias in context.symbols.of(&Datum::Text("".into())).into_iter().chain([NIL]) {
                replace_unwritten(history, alias, self.value);
            }
        }

        let mut simplified = Vec::with_capacity(history.len());
        for key in by_key(&entries::<Self>(history)) {
            shortcuts::check_reads(key, self.value)?;
            shortcuts::resolve_unknown_writes(key, self.value, &mut simplified);
        }
        search(self, &simplified, context.options)
    }

    fn effect(request: &Request) -> Effect {
        match request.action {
            Action::Read => Effect::Reads,
            Action::Write(_) => Effect::Writes,
            Action::Swap { .. } => Effect::ReadsAndWrites,
        }
    }

    fn describe_request(request: &Request) -> String {
        request.to_string()
    }

    fn describe_response(_: &Request, response: &Response) -> String {
        match response {
            Response::Value(value) => value.to_string(),
            Response::Written => "ok".into(),
            Response::Mismatch => "false".into(),
        }
    }

    fn key(request: &Request) -> Option<u64> {
        request.key
    }
}

fn replace_unwritten(history: &mut [Recorded<Register>], alias: u64, value: u64) {
    if history.iter().any(|op| op.action.action.written() == Some(alias)) {
        return;
    }

    for op in history {
        if let (Action::Swap { expected: seen, .. }, _) | (_, Outcome::Ok(Response::Value(seen))) =
            (&mut op.action.action, &mut op.outcome)
            && *seen == alias
        {
            *seen = value;
        }
    }
}
