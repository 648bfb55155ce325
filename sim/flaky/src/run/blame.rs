//! The blame for the ending of a run: it goes to the test that was running, or else to the whole program.

use super::record::{Failure, Outcome};
use crate::exec::Ending;

/// A failed assertion of C ends its program with this, after its message.
const ABORT: Ending = Ending::Signaled(6);

/// The facts that decide who is blamed.
pub(super) struct Circumstances<'a> {
    pub(super) ending: &'a Ending,
    /// The end of the output.
    pub(super) output: &'a str,
    /// The number of single tests that have begun and have no result.
    pub(super) running_tests: usize,
    /// Whether a test has failed or met a limit, and whether the runner has reported an error outside any test.
    pub(super) has_failed_test: bool,
    pub(super) has_error: bool,
    pub(super) has_single_tests: bool,
}

pub(super) enum Blame {
    /// Each test that was running has this outcome, and the whole program has none.
    Tests(Outcome),
    Program(Outcome),
    /// A failed test explains the ending.
    Explained,
}

impl Circumstances<'_> {
    pub(super) fn blame(&self) -> Blame {
        let Self { ending, output, running_tests, .. } = *self;
        let is_stuck = ending.is_hang() || matches!(ending, Ending::Exceeded(_));
        let outcome = |message: String, is_fatal| {
            let failure = Failure::new(&message, None, is_fatal);
            if let Ending::Exceeded(_) = ending {
                Outcome::Limited(failure)
            } else {
                Outcome::Failed(failure)
            }
        };

        // All tests that still run share a hang or a limit, but a crash has only one culprit.
        if running_tests == 1 || running_tests > 1 && is_stuck {
            return Blame::Tests(outcome(format!("{}\n{output}", describe(ending)), true));
        }

        // A failed test often leaves a thread or a server behind, which then keeps the runner from ending.
        if ending.is_hang() && self.has_failed_test {
            return Blame::Explained;
        }

        let has_exited = matches!(ending, Ending::Exited(_)) && running_tests == 0;
        if has_exited && (ending.is_success() || self.has_failed_test || self.has_error) {
            return Blame::Program(Outcome::Passed);
        }

        // A command that counts as one test usually gives its reason last. One that crashes or hangs has not chosen that line.
        let has_reason = (has_exited || *ending == ABORT) && !self.has_single_tests;
        let last_line = output.lines().next_back().filter(|_| has_reason);
        let reason = last_line.map(|line| format!("{line}\n")).unwrap_or_default();
        let what =
            if let Ending::TimedOut(_) = ending { describe(ending) } else { ending.to_string() };
        Blame::Program(outcome(format!("{reason}{what}\n{output}"), false))
    }
}

/// Describes an ending as the failure of the test that was running.
fn describe(ending: &Ending) -> String {
    match ending {
        Ending::TimedOut(limit) => format!(
            "it has not ended within {limit:?} of simulated time; if it needs longer, raise --timeout"
        ),
        _ => format!("its program {}", ending.predicate()),
    }
}
