//! The verdict of `exec`. It follows the rule of all commands, but a failure keeps the command's own exit code, as under `env`.

use std::process::ExitCode;

use harness::Conclusion;

use super::printer::remark;
use crate::exec::{Ending, debugging::RecordedRun, suite::Suite, summary::Identity};

/// The result of a search, or of one run of each program.
pub(super) struct Verdict {
    conclusion: Conclusion,
    /// The code with which the command has failed.
    own_code: Option<u8>,
    /// The run to debug, if a debugger is wanted.
    pub(super) recorded: Option<RecordedRun>,
}

impl Verdict {
    pub(super) fn of(conclusion: Conclusion) -> Self {
        Self { conclusion, own_code: None, recorded: None }
    }

    /// Prints why there is none.
    pub(super) fn none(reason: &str) -> Self {
        remark(&format!("no verdict: {reason}"));
        Self::of(Conclusion::NoVerdict)
    }

    pub(super) fn of_ending(suite: &Suite, ending: &Ending) -> Self {
        let is_ours = matches!(ending, Ending::Exceeded(_));
        let conclusion = if is_ours { Conclusion::NoVerdict } else { Conclusion::Failed };
        Self { own_code: Some(suite.exit_code(ending)), ..Self::of(conclusion) }
    }

    /// Takes a run that has not passed, and prints what the simulation has contributed to that.
    pub(super) fn of_failure(
        suite: &Suite,
        ending: &Ending,
        identity: &Identity,
        refusals: &[String],
    ) -> Self {
        for refusal in refusals {
            remark(&format!("refused: {refusal}"));
        }
        identity.limit.as_deref().map_or_else(|| Self::of_ending(suite, ending), Self::none)
    }

    /// Adds the failures that the build has found, and prints them.
    pub(super) fn with_build(self, suite: &Suite) -> Self {
        for failure in &suite.failures {
            remark(&format!("failed on the host: {}", failure.lines().next().unwrap_or_default()));
        }
        if suite.failures.is_empty() || self.conclusion == Conclusion::Failed {
            return self;
        }
        Self { conclusion: Conclusion::Failed, own_code: None, ..self }
    }

    pub(super) fn exit_code(&self) -> ExitCode {
        let own_code = self.own_code.filter(|_| self.conclusion == Conclusion::Failed);
        own_code.map_or_else(|| self.conclusion.into(), ExitCode::from)
    }
}
