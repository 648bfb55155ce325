//! Retry policy: decides from a reply, or from its absence, whether a request may be sent again.

use super::{connection::Lost, error::ClientError};
use crate::resp::{codec::reply_parser::Answer, error::TOO_MANY};

/// The kind of a request, which determines whether it is safe to retry.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Kind {
    /// Writes nothing, so it is always safe to retry.
    Read,
    /// May be applied twice if it is sent twice.
    Write,
}

/// The decision after one attempt.
#[derive(Debug, PartialEq, Eq)]
pub enum Verdict {
    /// The request succeeded.
    Done(Answer),
    /// Retrying is safe, and another node may succeed.
    Again(String),
    /// The request failed, and must not be retried.
    Over(ClientError),
}

/// Codes of transient errors: nothing was applied, and a retry or another node may succeed.
const FOR_NOW: [&str; 7] =
    ["BUSY", "CLOCK", "LOADING", "PAUSED", "STALE", "TRYAGAIN", "UNAVAILABLE"];
/// Codes of errors after which a write may or may not take effect.
const OPEN: [&str; 2] = ["TIMEOUT", "TOOLATE"];

impl Kind {
    /// Classifies a reply, or the failure to get one.
    pub fn judge(self, answer: Result<Answer, Lost>) -> Verdict {
        let why = match answer {
            Ok(Answer::Error(why)) => why,
            Ok(answer) => return Verdict::Done(answer),
            Err(Lost::Unsent(why)) => return Verdict::Again(why),
            Err(Lost::Unanswered(why)) => return self.open(why),
        };
        let word = why.split(' ').next().unwrap_or_default();
        if FOR_NOW.contains(&word) || why == TOO_MANY {
            Verdict::Again(why)
        } else if OPEN.contains(&word) {
            self.open(why)
        } else {
            Verdict::Over(ClientError::Refused(why))
        }
    }

    /// Handles an unknown outcome: a read is retried, and a write fails.
    fn open(self, why: String) -> Verdict {
        match self {
            Self::Read => Verdict::Again(why),
            Self::Write => Verdict::Over(ClientError::Unknown(why)),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::core::{env::Failure, time::ClockDoubt};

    #[test]
    fn a_write_is_sent_again_only_where_nothing_was_done() {
        let failures = [
            Failure::Busy,
            Failure::Timeout,
            Failure::Unavailable,
            Failure::Stale,
            Failure::Clock(ClockDoubt::NotCompared),
            Failure::TooLate,
            Failure::Paused,
        ];
        for failure in failures {
            let answer = || Ok(Answer::Error(failure.to_string()));
            assert!(matches!(Kind::Read.judge(answer()), Verdict::Again(_)), "{failure}");
            let again = matches!(Kind::Write.judge(answer()), Verdict::Again(_));
            assert_eq!(again, failure.is_definite(), "{failure}");
        }
        let lost = [Lost::Unsent("l".into()), Lost::Unanswered("l".into())];
        let [unsent, unanswered] = lost.map(|lost| Kind::Write.judge(Err(lost)));
        assert_eq!(unsent, Verdict::Again("l".into()));
        assert_eq!(unanswered, Verdict::Over(ClientError::Unknown("l".into())));
        let refused = Kind::Read.judge(Ok(Answer::Error("ERR syntax error".into())));
        assert_eq!(refused, Verdict::Over(ClientError::Refused("ERR syntax error".into())));
    }
}
