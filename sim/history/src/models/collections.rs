//! The set, the log and unique ids.

use harness::{
    RecordedOperation,
    low_level::{history::AUDITOR, text::count},
    workload::{
        Anomaly, GenerateId, Log, LogRequest, LogResponse, Set, SetRequest, SetResponse, UniqueIds,
        Workload as _,
    },
};

use super::interface::{
    Context, Effect, Model, Recorded, UNCHECKED, boolean, named_request, named_response,
};
use crate::{
    operation::Invocation,
    symbols::{Format, Symbols},
    syntax::Datum,
};

impl Model for Set {
    type Request = SetRequest;
    type Response = SetResponse;

    fn request(&self, call: &Invocation<'_>, symbols: &mut Symbols) -> Result<SetRequest, String> {
        match call.op {
            "add" => symbols.of(call.argument("value")?).map(SetRequest::Add),
            "remove" => symbols.of(call.argument("value")?).map(SetRequest::Remove),
            "read" => Ok(SetRequest::Read),
            _ => Err(call.unknown(["add", "remove", "read"])),
        }
    }

    fn response(
        request: &SetRequest,
        result: &Datum<'_>,
        symbols: &mut Symbols,
    ) -> Result<SetResponse, String> {
        Ok(match request {
            SetRequest::Add(_) => SetResponse::Added,
            SetRequest::Remove(_) if boolean(result)? => SetResponse::Removed,
            SetRequest::Remove(_) => SetResponse::Absent,
            SetRequest::Read => SetResponse::Elements(
                result.items()?.iter().map(|it| symbols.of(it)).collect::<Result<_, _>>()?,
            ),
        })
    }

    fn check(
        &self,
        history: &mut [Recorded<Self>],
        context: &mut Context<'_>,
    ) -> Result<(), Anomaly> {
        // Unless the history marks its own, the last successful read is final, as in Jepsen's checker. So are the failed ones after it.
        if context.symbols.format == Format::Jepsen && history.iter().all(|op| op.client != AUDITOR)
        {
            let last_reads = history.iter().rev().take_while(|op| op.action == SetRequest::Read);
            if last_reads.filter(|op| op.outcome.answer().is_some()).count() > 1 {
                context.remarks.not_checked.push("whether all nodes converge: no read is marked as final, so only the last counts as such".into());
            }

            for read in history.iter_mut().rev().filter(|op| op.action == SetRequest::Read) {
                read.client = AUDITOR;
                if read.outcome.answer().is_some() {
                    break;
                }
            }
        }

        let needs_final_read = context.options.choice.stale_reads != Some(false);
        check_with_final_reads(history, &SetRequest::Read, needs_final_read, context, |history| {
            self.check_history(history)
        })
    }

    fn effect(request: &SetRequest) -> Effect {
        match request {
            SetRequest::Read => Effect::Reads,
            _ => Effect::Writes,
        }
    }

    fn describe_request(request: &SetRequest) -> String {
        named_request::<Self>(request)
    }

    fn describe_response(request: &SetRequest, response: &SetResponse) -> String {
        named_response::<Self>(request, response)
    }
}

impl Model for Log {
    type Request = LogRequest;
    type Response = LogResponse;

    fn request(&self, call: &Invocation<'_>, symbols: &mut Symbols) -> Result<LogRequest, String> {
        match call.op {
            "append" => symbols.of(call.argument("value")?).map(LogRequest::Append),
            "read" => Ok(LogRequest::Read),
            _ => Err(call.unknown(["append", "read"])),
        }
    }

    fn response(
        request: &LogRequest,
        result: &Datum<'_>,
        symbols: &mut Symbols,
    ) -> Result<LogResponse, String> {
        const OFFSET: &str = "an offset, which is a non-negative integer";
        if *request != LogRequest::Read {
            return symbols.integer(result, OFFSET).map(LogResponse::Offset);
        }

        // A value alone has its position as its offset.
        let mut entries = Vec::with_capacity(result.items()?.len());
        for (position, item) in (1..).zip(result.items()?) {
            entries.push(if let Datum::List(_) = item {
                let [offset, value] = item.pair("[offset, value]")?;
                (symbols.integer(offset, OFFSET)?, symbols.of(value)?)
            } else {
                (position, symbols.of(item)?)
            });
        }
        Ok(LogResponse::Entries(entries))
    }

    fn check(
        &self,
        history: &mut [Recorded<Self>],
        context: &mut Context<'_>,
    ) -> Result<(), Anomaly> {
        check_with_final_reads(history, &LogRequest::Read, true, context, |history| {
            self.check_history(history)
        })
    }

    fn effect(request: &LogRequest) -> Effect {
        match request {
            LogRequest::Read => Effect::Reads,
            _ => Effect::Writes,
        }
    }

    fn describe_request(request: &LogRequest) -> String {
        named_request::<Self>(request)
    }

    fn describe_response(request: &LogRequest, response: &LogResponse) -> String {
        named_response::<Self>(request, response)
    }
}

/// Runs a check that finds lost writes only by final reads, and reports the writes that none covers. If that is all of
/// them, there is no verdict, unless other reads find lost writes too.
fn check_with_final_reads<A: PartialEq, R>(
    history: &mut [RecordedOperation<A, R>],
    read: &A,
    needs_final_read: bool,
    context: &mut Context<'_>,
    check: impl Fn(&[RecordedOperation<A, R>]) -> Result<(), Anomaly>,
) -> Result<(), Anomaly> {
    let is_final = |op: &RecordedOperation<A, R>| op.client == AUDITOR && op.action == *read;
    for op in history.iter_mut().filter(|op| context.remarks.lacks_invocations && is_final(op)) {
        op.invoked = op.returned.unwrap_or(op.invoked);
    }
    check(history)?;

    let succeeded = || history.iter().filter(|op| op.outcome.answer().is_some());
    let covered_until = succeeded().filter(|op| is_final(op)).map(|op| op.invoked).max();
    let uncovered =
        succeeded().filter(|op| op.action != *read && op.returned >= covered_until).count();
    if uncovered == 0 {
        return Ok(());
    }

    let writes = count(uncovered, "acknowledged write");
    if let Some(last) =
        history.iter().rposition(is_final).filter(|last| history[*last].outcome.answer().is_none())
    {
        return Err(Anomaly::new(
            UNCHECKED,
            format!("the final read has not succeeded, so {writes} may be lost"),
        )
        .with_operations([last]));
    }
    if needs_final_read && uncovered == succeeded().filter(|op| op.action != *read).count() {
        return Err(Anomaly::new(
            UNCHECKED,
            format!(
                "no final read follows a write, so {writes} may be lost; mark a read after the last as `final`"
            ),
        ));
    }
    context.remarks.not_checked.push(format!("the loss of {writes} that no final read follows"));
    Ok(())
}

impl Model for UniqueIds {
    type Request = GenerateId;
    type Response = String;

    fn request(&self, call: &Invocation<'_>, _: &mut Symbols) -> Result<GenerateId, String> {
        if call.op == "generate" {
            Ok(GenerateId::default())
        } else {
            Err(call.unknown(["generate"]))
        }
    }

    fn response(
        _: &GenerateId,
        result: &Datum<'_>,
        symbols: &mut Symbols,
    ) -> Result<String, String> {
        symbols.of(result).map(|id| id.to_string())
    }

    fn check(&self, history: &mut [Recorded<Self>], _: &mut Context<'_>) -> Result<(), Anomaly> {
        self.check_history(history)
    }

    fn effect(_: &GenerateId) -> Effect {
        Effect::ReadsAndWrites
    }

    fn describe_request(request: &GenerateId) -> String {
        named_request::<Self>(request)
    }

    fn describe_response(_: &GenerateId, id: &String) -> String {
        id.clone()
    }
}
