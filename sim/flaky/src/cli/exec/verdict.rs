//! The verdict of `exec`. It follows the rule of all commands, but a failure keeps the command's own exit code, as under `env`.

use std::process::ExitCode;

use harness::Conclusion;

use crate::{
    cli::remark::remark,
    exec::{Ending, debugging::RecordedRun, suite::Suite},
    run::record::Record,
};

/// The result of a search, or of one run of each program.
pub(super) struct CommandVerdict {
    conclusion: Conclusion,
    /// The code with which the command has failed.
    own_code: Option<u8>,
    /// The run to debug, if a debugger is wanted.
    pub(super) recorded: Option<RecordedRun>,
}

impl CommandVerdict {
    pub(super) fn of(conclusion: Conclusion) -> Self {
        Self { conclusion, own_code: None, recorded: None }
    }

    /// Prints why there is none.
    pub(super) fn without_verdict(reason: &str) -> Self {
        remark(&format!("no verdict: {reason}"));
        Self::of(Conclusion::NoVerdict)
    }

    pub(super) fn of_ending(suite: &Suite, ending: &Ending) -> Self {
        let is_ours = matches!(ending, Ending::Exceeded(_));
        let conclusion = if is_ours { Conclusion::NoVerdict } else { Conclusion::Failed };
        Self { own_code: Some(suite.exit_code(ending)), ..Self::of(conclusion) }
    }

    /// Takes a run that has not passed, and prints what the simulation has contributed to that.
    pub(super) fn of_failure(suite: &Suite, record: &Record) -> Self {
        for refusal in &record.whole.missing_servers {
            remark(&format!("refused: {refusal}"));
        }
        match record.excuse() {
            Some(limit) => Self::without_verdict(&limit),
            None => Self::of_ending(suite, &record.facts.ending),
        }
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
