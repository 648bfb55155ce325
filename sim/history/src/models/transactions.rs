//! Transactions on lists, and on registers.

use harness::{
    low_level::text::count,
    workload::{
        Access, Anomaly, RegisterAccess, RegisterTransaction, RegisterTransactions, Transaction,
        Transactions, Workload as _,
    },
};

use super::interface::{Context, Effect, Model, Recorded, named_request, named_response};
use crate::{
    operation::Invocation,
    symbols::{NIL, Symbols},
    syntax::Datum,
};

/// Reads the accesses of a transaction. `write` is the name of those that have a value, which `convert` gets with the key.
fn accesses<A>(
    call: &Invocation<'_>,
    write: &str,
    symbols: &mut Symbols,
    convert: fn(u32, Option<u64>) -> A,
) -> Result<Vec<A>, String> {
    if call.op != "transaction" {
        return Err(call.unknown(["transaction"]));
    }

    let items = call.argument("accesses")?.items()?;
    let mut accesses = Vec::with_capacity(items.len());
    for arguments in items {
        let op = arguments.get("op").name().unwrap_or_default().to_ascii_lowercase();
        let access = Invocation { op: &op, arguments };
        let value = match access.op {
            "read" => None,
            op if op == write => Some(symbols.of(access.argument("value")?)?),
            _ => return Err(access.unknown([write, "read"])),
        };
        accesses.push(convert(symbols.narrow(access.argument("key")?)?, value));
    }
    Ok(accesses)
}

/// Pairs each access with its item of a result.
fn results<'a, A>(
    accesses: &'a [A],
    result: &'a Datum<'a>,
) -> Result<impl Iterator<Item = (&'a A, &'a Datum<'a>)>, String> {
    let items = result.items()?;
    if items.len() != accesses.len() {
        return Err(result
            .mismatch(&format!("a list with one item for each of {} accesses", accesses.len())));
    }
    Ok(accesses.iter().zip(items))
}

fn effect_of<A>(accesses: &[A], is_read: fn(&A) -> bool) -> Effect {
    match accesses.iter().filter(|access| is_read(access)).count() {
        0 => Effect::Writes,
        reads if reads == accesses.len() => Effect::Reads,
        _ => Effect::ReadsAndWrites,
    }
}

impl Model for Transactions {
    type Request = Transaction;
    type Response = Vec<Vec<u64>>;

    fn request(&self, call: &Invocation<'_>, symbols: &mut Symbols) -> Result<Transaction, String> {
        accesses(call, "append", symbols, |key, value| {
            value.map_or(Access::Read(key), |value| Access::Append(key, value))
        })
        .map(Transaction)
    }

    fn response(
        request: &Transaction,
        result: &Datum<'_>,
        symbols: &mut Symbols,
    ) -> Result<Vec<Vec<u64>>, String> {
        let mut lists = Vec::new();
        for (_, list) in
            results(&request.0, result)?.filter(|(access, _)| matches!(access, Access::Read(_)))
        {
            let elements = list.items()?.iter().map(|element| symbols.of(element));
            lists.push(elements.collect::<Result<Box<_>, _>>()?.into_vec());
        }

        lists.shrink_to_fit();
        Ok(lists)
    }

    fn check(&self, history: &mut [Recorded<Self>], _: &mut Context<'_>) -> Result<(), Anomaly> {
        self.check_history(history)
    }

    fn effect(request: &Transaction) -> Effect {
        effect_of(&request.0, |access| matches!(access, Access::Read(_)))
    }

    fn describe_request(request: &Transaction) -> String {
        named_request::<Self>(request)
    }

    fn describe_response(request: &Transaction, response: &Vec<Vec<u64>>) -> String {
        named_response::<Self>(request, response)
    }
}

impl Model for RegisterTransactions {
    type Request = RegisterTransaction;
    type Response = Vec<Option<u64>>;

    fn request(
        &self,
        call: &Invocation<'_>,
        symbols: &mut Symbols,
    ) -> Result<RegisterTransaction, String> {
        let accesses = accesses(call, "write", symbols, |key, value| {
            value.map_or(RegisterAccess::Read(key), |value| RegisterAccess::Write(key, value))
        })?;
        if accesses.iter().any(|access| matches!(access, RegisterAccess::Write(_, NIL))) {
            return Err(
                "a transaction writes nil, which no read can distinguish from the initial value"
                    .into(),
            );
        }
        Ok(accesses.into())
    }

    fn response(
        request: &RegisterTransaction,
        result: &Datum<'_>,
        symbols: &mut Symbols,
    ) -> Result<Vec<Option<u64>>, String> {
        let reads = results(&request.accesses, result)?
            .filter(|(access, _)| matches!(access, RegisterAccess::Read(_)));
        reads.map(|(_, value)| Ok(Some(symbols.of(value)?).filter(|value| *value != NIL))).collect()
    }

    fn check(
        &self,
        history: &mut [Recorded<Self>],
        context: &mut Context<'_>,
    ) -> Result<(), Anomaly> {
        self.check_history(history)?;

        if let keys @ 1.. = self.unordered_keys(history) {
            let gap = format!(
                "anomalies that depend on the order of blind writes, which cannot always be inferred, in {}",
                count(keys, "key")
            );
            context.remarks.not_checked.push(gap);
        }
        Ok(())
    }

    fn effect(request: &RegisterTransaction) -> Effect {
        effect_of(&request.accesses, |access| matches!(access, RegisterAccess::Read(_)))
    }

    fn describe_request(request: &RegisterTransaction) -> String {
        named_request::<Self>(request)
    }

    fn describe_response(request: &RegisterTransaction, response: &Vec<Option<u64>>) -> String {
        named_response::<Self>(request, response)
    }
}
