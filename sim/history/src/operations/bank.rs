//! The bank workload.

use harness::workload::{Bank, BankRequest, BankResponse};
use serde_json::{Value, json};

use super::{
    interface::{Call, NamedWorkload, Signature},
    values::{list, mismatch, number},
};

impl NamedWorkload for Bank {
    const OPERATIONS: &[Signature] =
        &[Signature::new("transfer", &["from", "to", "amount"]), Signature::new("read", &[])];

    fn call(request: &BankRequest) -> Call {
        match *request {
            BankRequest::Transfer { from, to, amount } => {
                Call::new("transfer").with("from", from).with("to", to).with("amount", amount)
            }
            BankRequest::Read => Call::new("read"),
            _ => unreachable!("the workload does not generate {request:?}"),
        }
    }

    fn request(call: &Call) -> Result<BankRequest, String> {
        let argument = |name| call.argument(name, number);
        match call.operation() {
            "transfer" => Ok(BankRequest::Transfer {
                from: argument("from")?,
                to: argument("to")?,
                amount: argument("amount")?,
            }),
            "read" => Ok(BankRequest::Read),
            _ => Err(call.unknown(Self::OPERATIONS)),
        }
    }

    fn response(request: &BankRequest, result: &Value) -> Result<BankResponse, String> {
        let balances: Result<_, String> = match (request, result) {
            (BankRequest::Transfer { .. }, _) => return Ok(BankResponse::Done),
            (_, Value::Object(fields)) => fields
                .iter()
                .map(|(account, value)| Ok((number(&json!(account))?, balance(value)?)))
                .collect(),
            _ => (0..)
                .zip(list(result)?)
                .map(|(account, value)| Ok((account, balance(value)?)))
                .collect(),
        };
        balances.map(BankResponse::Balances)
    }

    fn result(_: &BankRequest, response: &BankResponse) -> Value {
        if let BankResponse::Balances(balances) = response { json!(balances) } else { Value::Null }
    }
}

/// Reads a balance. That of an absent account is 0.
fn balance(value: &Value) -> Result<i64, String> {
    let balance = match value {
        Value::Null => Some(0),
        Value::String(text) => text.trim().parse().ok(),
        _ => value.as_i64(),
    };
    balance.ok_or_else(|| mismatch("an integer", value))
}
