//! The bank, whose accounts and total a history need not state.

use std::collections::{BTreeMap, BTreeSet};

use harness::workload::{Anomaly, Bank, BankRequest, BankResponse, Workload as _};

use super::interface::{Context, Effect, Model, Recorded, UNCHECKED, named_request};
use crate::{operation::Invocation, symbols::Symbols, syntax::Datum};

impl Model for Bank {
    type Request = BankRequest;
    type Response = BankResponse;

    fn request(&self, call: &Invocation<'_>, symbols: &mut Symbols) -> Result<BankRequest, String> {
        let mut argument = |name| symbols.of(call.argument(name)?);
        match call.op {
            "transfer" => Ok(BankRequest::Transfer {
                from: argument("from")?,
                to: argument("to")?,
                amount: argument("amount")?,
            }),
            "read" => Ok(BankRequest::Read),
            _ => Err(call.unknown(["transfer", "read"])),
        }
    }

    fn response(
        request: &BankRequest,
        result: &Datum<'_>,
        symbols: &mut Symbols,
    ) -> Result<BankResponse, String> {
        let accounts: Vec<(u64, &Datum<'_>)> = match (request, result.untagged()) {
            (BankRequest::Transfer { .. }, _) => return Ok(BankResponse::Done),
            (_, Datum::Map(entries)) => entries
                .iter()
                .map(|[account, balance]| Ok((symbols.of(account)?, balance)))
                .collect::<Result<_, String>>()?,
            _ => (0..).zip(result.items()?).collect(),
        };

        // An account whose balance is nil is missing.
        let present = accounts.into_iter().filter(|(_, balance)| **balance != Datum::Nil);
        let balances = present.map(|(account, balance)| {
            Ok((account, symbols.integer(balance, "a balance, which is an integer")?))
        });
        balances.collect::<Result<_, String>>().map(BankResponse::Balances)
    }

    fn check(
        &self,
        history: &mut [Recorded<Self>],
        context: &mut Context<'_>,
    ) -> Result<(), Anomaly> {
        let reads = || history.iter().filter_map(|op| balances(op.outcome.answer()?));
        let first = reads()
            .find(|read| !read.is_empty())
            .ok_or_else(|| Anomaly::new(UNCHECKED, "no read has returned any balance"))?;
        let accounts = reads().fold(BTreeSet::<u64>::new(), |mut accounts, read| {
            accounts.extend(read.keys());
            accounts
        });

        let not_checked = &mut context.remarks.not_checked;
        let total = context.options.choice.total.unwrap_or_else(|| {
            let total = first.values().fold(0_i64, |total, balance| total.saturating_add(*balance));
            not_checked.push(format!(
                "whether {total}, which the first read has, is the right total (--total)"
            ));
            total
        });
        not_checked
            .push("transfers that are lost or repeated as a whole, which keep the total".into());

        self.clone().accounts(accounts.len() as u64).total(total).check_history(history)
    }

    fn effect(request: &BankRequest) -> Effect {
        match request {
            BankRequest::Read => Effect::Reads,
            _ => Effect::Writes,
        }
    }

    fn describe_request(request: &BankRequest) -> String {
        named_request::<Self>(request)
    }

    fn describe_response(_: &BankRequest, response: &BankResponse) -> String {
        balances(response).map_or_else(|| "ok".into(), |balances| format!("{balances:?}"))
    }
}

fn balances(response: &BankResponse) -> Option<&BTreeMap<u64, i64>> {
    if let BankResponse::Balances(balances) = response { Some(balances) } else { None }
}
