//! The start of one run of a plan.

use std::time::Instant;

use harness::interrupt;

use super::{of_plan::Run, record::Record, snapshot::Snapshot, subject::Subject};
use crate::{
    exec::{
        input::RecordedInput,
        job::{Caches, Observation, Variation},
        runner::interface::Variable,
        schedule::Schedule,
    },
    options::Meter,
    plan::Plan,
    test_id::TestId,
};

/// The circumstances of a run that do not change it.
#[derive(Clone, Copy)]
pub(crate) struct Watcher<'a> {
    pub(crate) subject: &'a Subject,
    pub(crate) meter: &'a Meter,
    /// The real time at which the run is abandoned.
    pub(crate) deadline: Option<Instant>,
    /// The test whose threads are described. That takes a trace, which is slow.
    pub(crate) explained: Option<&'a TestId>,
    /// Without this, the run has a cold start.
    pub(crate) snapshot: Option<&'a Snapshot>,
    /// Whether the run ends with its last test, if all have passed. It then has no result outside its tests.
    pub(crate) skips_teardown: bool,
    /// Whether the run is recorded for a debugger.
    pub(crate) is_recorded: bool,
}

pub(crate) enum Abandoned {
    /// The time is over, or a signal has come.
    Cancelled,
    /// The command could not start, or the simulator has lost control of it.
    Error(String),
}

impl<'a> Watcher<'a> {
    /// Returns one whose runs have a cold start, and go on to their end.
    pub(crate) fn new(subject: &'a Subject, meter: &'a Meter) -> Self {
        Self {
            subject,
            meter,
            deadline: None,
            explained: None,
            snapshot: None,
            skips_teardown: false,
            is_recorded: false,
        }
    }

    pub(crate) fn is_cancelled(&self) -> bool {
        self.deadline.is_some_and(|deadline| Instant::now() >= deadline)
            || interrupt::received().is_some()
    }

    pub(crate) fn run(&self, plan: &Plan) -> Result<Record, Abandoned> {
        let record = self.run_until_cancelled(plan).map_err(|error| {
            if self.is_cancelled() { Abandoned::Cancelled } else { Abandoned::Error(error) }
        })?;
        if record.is_cancelled { Err(Abandoned::Cancelled) } else { Ok(record) }
    }

    /// Runs a plan, and keeps its results so far if it is cancelled.
    pub(crate) fn run_until_cancelled(&self, plan: &Plan) -> Result<Record, String> {
        let snapshot = self.snapshot.filter(|_| !plan.disturbs_set_up);
        match self.run_with(plan, snapshot.map(|snapshot| snapshot.caches_for(plan))) {
            // A signal has kept it from starting.
            Err(_) if interrupt::received().is_some() => {
                Ok(Record { is_cancelled: true, ..Record::empty() })
            }
            // The error may be the cache's, as when the host has no room for a copy of the snapshot.
            Err(_) if snapshot.is_some() => self.run_with(plan, None),
            result => result,
        }
    }

    fn run_with(&self, plan: &Plan, caches: Option<Caches>) -> Result<Record, String> {
        let subject = self.subject;
        let mut instrumentation = subject.instrument(&plan.selection);
        let arguments = instrumentation.as_ref().map(|changes| changes.arguments.clone());
        let mut variables =
            instrumentation.take().map(|changes| changes.variables).unwrap_or_default();

        // A saved plan may have a zone that the user has since ruled out.
        let has_own_zone = subject.program.invocation.variables.contains_key("TZ");
        variables.extend(plan.clock.zone.clone().filter(|_| !has_own_zone).map(|value| Variable {
            name: "TZ",
            value,
            separator: None,
        }));

        let family = plan.family();
        let replaced = subject.program.invocation.arguments.len();
        let variation = Variation {
            arguments: arguments.as_deref().map(|arguments| (replaced, arguments)),
            variables: &variables,
            entropy: Some(family.entropy.into()),
            start: Some(plan.clock.start.0),
            has_own_timeout: true,
            caches,
        };
        let schedule =
            Schedule::listed(family.threads.into(), None, Vec::new()).with_lines(plan.traces_lines);
        let is_explained = self.explained.is_some();
        let observation = Observation {
            traces: is_explained,
            describes_threads: is_explained,
            is_recorded: self.is_recorded,
            ..Observation::default()
        };

        let input = RecordedInput::of(&[]).open(&observation.is_cancelled);
        subject.program.job.execute(&schedule, &observation, &variation, input, |execution| {
            Run::new(subject, plan, execution, self.meter, self.explained, self.skips_teardown)
                .run_to_end(&|| self.is_cancelled())
        })
    }
}
