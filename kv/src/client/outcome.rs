//! What an answer means for whoever asked.

use super::{connection::Lost, error::ClientError};
use crate::resp::{codec::reply_parser::Answer, error::TOO_MANY};

/// What was asked.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Kind {
    /// Nothing is written, however often it is asked.
    Read,
    /// To ask twice may write twice.
    Write,
}

/// What to do now.
#[derive(Debug, PartialEq, Eq)]
pub enum Verdict {
    /// That was it.
    Done(Answer),
    /// Nothing was done: to ask another node may help.
    Again(String),
    /// There is no more to do.
    Over(ClientError),
}

/// First words of errors that say that nothing was done, and that it may work in a moment, or at another node.
const FOR_NOW: [&str; 7] =
    ["BUSY", "CLOCK", "LOADING", "PAUSED", "STALE", "TRYAGAIN", "UNAVAILABLE"];
/// Those after which a write may or may not take effect.
const OPEN: [&str; 2] = ["TIMEOUT", "TOOLATE"];

impl Kind {
    /// What follows from an answer, or from there being none.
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

    /// Nobody knows whether it was done.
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
