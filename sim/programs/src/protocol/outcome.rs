//! The last step of decoding, which the protocols of named workloads share.

use serde_json::Value;
use sim_history::operations::NamedWorkload;

use super::interface::{Decoded, Exchange};

/// Returns the meaning of a success with this result. A result of the wrong type is invalid.
pub(super) fn success<W: NamedWorkload>(
    exchange: &Exchange<'_, W>,
    result: &Value,
) -> Decoded<W::Response> {
    match W::response(exchange.request, result) {
        Ok(response) => Decoded::Ok(response),
        Err(cause) => {
            let call = W::call(exchange.request);
            Decoded::Invalid(format!("the result of `{}`: {cause}", call.operation()))
        }
    }
}
