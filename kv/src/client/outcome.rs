//! Retry policy: decides from a reply, or from its absence, whether a request may be sent again.

use super::error::{ClientError, RequestError};
use crate::resp::{codec::reply_parser::RespValue, error::MAX_CLIENTS_REACHED};

/// The kind of a request, which determines whether it is safe to retry.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum RequestKind {
    /// Writes nothing, so it is always safe to retry.
    Read,
    /// May be applied twice if it is sent twice.
    Write,
}

/// The decision after one attempt.
#[derive(Debug, PartialEq, Eq)]
pub enum Verdict {
    /// The request succeeded.
    Done(RespValue),
    /// Retrying is safe, and another node may succeed.
    Retry(String),
    /// The request failed, and must not be retried.
    Fail(ClientError),
}

/// Codes of transient errors: nothing was applied, and a retry or another node may succeed.
const TRANSIENT_CODES: [&str; 7] =
    ["BUSY", "CLOCK", "LOADING", "PAUSED", "STALE", "TRYAGAIN", "UNAVAILABLE"];
/// Codes of errors after which a write may or may not take effect. Even one key can get `PARTIAL`: a DEL at ALL has
/// deleted it, and has then failed to reach every replica.
const INDETERMINATE_CODES: [&str; 3] = ["PARTIAL", "TIMEOUT", "TOOLATE"];

impl RequestKind {
    /// Classifies a reply, or the failure to get one.
    pub fn classify(self, result: Result<RespValue, RequestError>) -> Verdict {
        let reason = match result {
            Ok(RespValue::Error(reason)) => reason,
            Ok(result) => return Verdict::Done(result),
            Err(RequestError::Unsent(reason) | RequestError::Denied(reason)) => {
                return Verdict::Retry(reason);
            }
            Err(RequestError::Unanswered(reason)) => return self.indeterminate(reason),
        };
        let code = reason.split(' ').next().unwrap_or_default();
        if TRANSIENT_CODES.contains(&code) || reason == MAX_CLIENTS_REACHED {
            Verdict::Retry(reason)
        } else if INDETERMINATE_CODES.contains(&code) {
            self.indeterminate(reason)
        } else {
            Verdict::Fail(ClientError::Refused(reason))
        }
    }

    /// Handles an unknown outcome: a read is retried, and a write fails.
    fn indeterminate(self, reason: String) -> Verdict {
        match self {
            Self::Read => Verdict::Retry(reason),
            Self::Write => Verdict::Fail(ClientError::Unknown(reason)),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::core::{env::Failure, time::ClockError};

    #[test]
    fn partial_write_has_an_unknown_outcome() {
        let error = "PARTIAL only some keys were written (BUSY)";
        let verdict = RequestKind::Write.classify(Ok(RespValue::Error(error.into())));
        assert_eq!(verdict, Verdict::Fail(ClientError::Unknown(error.into())));
    }

    #[test]
    fn write_is_retried_only_after_definite_failure() {
        let failures = [
            Failure::Busy,
            Failure::Timeout,
            Failure::Unavailable,
            Failure::Stale,
            Failure::Clock(ClockError::NotCompared),
            Failure::TooLate,
            Failure::Paused,
        ];
        for failure in failures {
            let result = || Ok(RespValue::Error(failure.to_string()));
            assert!(matches!(RequestKind::Read.classify(result()), Verdict::Retry(_)), "{failure}");
            let is_retried = matches!(RequestKind::Write.classify(result()), Verdict::Retry(_));
            assert_eq!(is_retried, failure.is_definite(), "{failure}");
        }
        let lost = [RequestError::Unsent("l".into()), RequestError::Unanswered("l".into())];
        let [unsent, unanswered] = lost.map(|lost| RequestKind::Write.classify(Err(lost)));
        assert_eq!(unsent, Verdict::Retry("l".into()));
        assert_eq!(unanswered, Verdict::Fail(ClientError::Unknown("l".into())));
        let refused = RequestKind::Read.classify(Ok(RespValue::Error("ERR syntax error".into())));
        assert_eq!(refused, Verdict::Fail(ClientError::Refused("ERR syntax error".into())));
    }
}
