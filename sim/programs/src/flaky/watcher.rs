//! The start of one run of a plan.

use std::time::Instant;

use harness::interrupt;

use super::{options::Meter, plan::Plan, record::Record, run::Run, subject::Subject};
use crate::exec::{
    input::RecordedInput,
    job::{Observation, Variation},
    runner::interface::Variable,
    schedule::Schedule,
};

/// The circumstances of a run that do not change it.
#[derive(Clone, Copy)]
pub(super) struct Watcher<'a> {
    pub(super) subject: &'a Subject,
    pub(super) meter: &'a Meter,
    /// The real time at which the run is abandoned.
    pub(super) deadline: Option<Instant>,
    /// The test whose threads are described. That takes a trace, which is slow.
    pub(super) explained: Option<&'a str>,
}

pub(super) enum Abandoned {
    /// The time is over, or a signal has come.
    Cancelled,
    /// The command could not start, or the simulator has lost control of it.
    Error(String),
}

impl Watcher<'_> {
    fn is_cancelled(&self) -> bool {
        self.deadline.is_some_and(|deadline| Instant::now() >= deadline)
            || interrupt::received().is_some()
    }

    pub(super) fn run(&self, plan: &Plan) -> Result<Record, Abandoned> {
        let subject = self.subject;
        let mut instrumentation = subject.instrument(&plan.selection);
        let arguments = instrumentation.as_ref().map(|changes| changes.arguments.clone());
        let mut variables =
            instrumentation.take().map(|changes| changes.variables).unwrap_or_default();
        variables.extend(plan.clock.zone.clone().map(|value| Variable {
            name: "TZ",
            value,
            separator: None,
        }));

        let replaced = subject.program.invocation.arguments.len();
        let variation = Variation {
            arguments: arguments.as_deref().map(|arguments| (replaced, arguments)),
            variables: &variables,
            entropy: Some(plan.entropy.into()),
            start: Some(plan.clock.start.0),
            has_own_timeout: true,
        };
        let schedule =
            Schedule::listed(plan.threads.into(), None, Vec::new()).with_lines(plan.traces_lines);
        let is_explained = self.explained.is_some();
        let observation = Observation {
            traces: is_explained,
            describes_threads: is_explained,
            ..Observation::default()
        };

        let input = RecordedInput::of(&[]).open();
        let record =
            subject.program.job.execute(&schedule, &observation, &variation, input, |execution| {
                Run::new(subject, plan, execution, self.meter, self.explained)
                    .run_to_end(&|| self.is_cancelled())
            });

        // A signal may also have reached the programs.
        match record {
            _ if interrupt::received().is_some() => Err(Abandoned::Cancelled),
            Err(_) if self.is_cancelled() => Err(Abandoned::Cancelled),
            other => other.map_err(Abandoned::Error),
        }
    }
}
