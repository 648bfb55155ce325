//! One run of a plan. It follows the runner's events, and disturbs each test as that begins.

use std::{
    collections::{BTreeMap, VecDeque},
    time::Duration,
};

use console::strip_ansi_codes;

use super::{
    lines::{Lines, keep_last},
    options::Meter,
    plan::{Plan, derive},
    record::{Activity, Failure, Outcome, Record, TestRun, WHOLE, identity_of},
    report::Period,
    subject::Subject,
};
use crate::{
    exec::{
        Ending,
        job::{Execution, scheduler_seed_of},
        race::describe,
        runner::{
            interface::{Instrumentation, Tests},
            report::{Stream, TestEvent},
        },
    },
    supervision::{Event, watch::Usage},
};

/// The limits of one run: its tests, the bytes of a name, its errors, and the refused calls that one test lists.
const MAX_TESTS: usize = 200_000;
const MAX_NAME_BYTES: usize = 4 << 10;
const MAX_ERRORS: usize = 20;
const MAX_REFUSALS: usize = 4;
/// The size of a message, and of the end of an output. After the first few failures of a run, a message keeps only its start.
const MAX_MESSAGE_BYTES: usize = 4 << 10;
const MAX_FULL_MESSAGES: usize = 1_000;
const MAX_SHORT_MESSAGE_BYTES: usize = 200;

/// A test that has begun and not ended, with the totals of the machine at its begin.
struct Running {
    index: usize,
    usage: Usage,
    cost: u64,
}

pub(super) struct Run<'a> {
    subject: &'a Subject,
    meter: &'a Meter,
    /// The test whose threads are described.
    explained: Option<&'a str>,
    skips_teardown: bool,
    is_branch: bool,
    plan: &'a Plan,
    execution: Execution<'a>,
    instrumentation: Option<Instrumentation>,
    /// The incomplete lines of the standard output, the standard error and the events.
    lines: [Lines; 3],
    /// The end of both outputs since the latest begin of a test.
    output: VecDeque<u8>,

    tests: Vec<TestRun>,
    indexes: BTreeMap<String, usize>,
    running: Vec<Running>,
    begins: u64,
    failures: usize,
    /// The uptime of the latest event.
    last_event: Duration,
    listed: Vec<String>,
    errors: Vec<String>,
    timeline: Vec<Period>,
}

fn cut(mut text: String, limit: usize) -> String {
    text.truncate(text.floor_char_boundary(limit));
    text.shrink_to_fit();
    text
}

/// Describes the ending of a run as the failure of the test that was running.
fn describe_ending(ending: &Ending) -> String {
    match ending {
        Ending::TimedOut(limit) => {
            format!(
                "it has not ended within {limit:?} of simulated time; if it needs longer, raise --timeout"
            )
        }
        _ => ending.to_string().replacen("the command", "its program", 1),
    }
}

impl<'a> Run<'a> {
    pub(super) fn new(
        subject: &'a Subject,
        plan: &'a Plan,
        execution: Execution<'a>,
        meter: &'a Meter,
        explained: Option<&'a str>,
        skips_teardown: bool,
    ) -> Self {
        Self {
            subject,
            meter,
            explained,
            skips_teardown,
            is_branch: false,
            plan,
            execution,
            instrumentation: subject.instrument(&plan.selection),
            lines: Default::default(),
            output: VecDeque::new(),
            tests: vec![TestRun { name: WHOLE.into(), ..TestRun::default() }],
            indexes: [(WHOLE.into(), 0)].into(),
            running: Vec::new(),
            begins: 0,
            failures: 0,
            last_event: Duration::ZERO,
            listed: Vec::new(),
            errors: Vec::new(),
            timeline: Vec::new(),
        }
    }

    pub(super) fn run_to_end(mut self, is_cancelled: &dyn Fn() -> bool) -> Result<Record, String> {
        let files = self.instrumentation.as_ref().map_or(&[][..], |changes| &changes.files);
        let installed = self.execution.supervisor.begin_watch(files);
        installed.map_err(|error| format!("cannot install the runner's plug-in: {error}"))?;
        self.tests[0].wall_start = self.execution.epoch;
        if !self.subject.abilities.reports_begin {
            self.begin(0);
        }

        let timeout = self.subject.timeout;
        let ending = loop {
            if is_cancelled() {
                return Err("the run was cancelled".into());
            }

            let (events, ending) = self.execution.step()?;
            for event in events {
                self.read(event);
            }

            let is_overdue = self.execution.supervisor.usage().uptime > self.last_event + timeout;
            if let Some(ending) = ending.or(is_overdue.then_some(Ending::TimedOut(timeout))) {
                self.read_report(&ending);
                self.blame(&ending);
                break ending;
            }
            if self.skips_teardown && self.has_only_teardown_left() {
                break Ending::Exited(0);
            }
        };

        if !self.subject.has_single_tests {
            self.meter.update(|progress| progress.results += 1);
        }

        let output = self.output_text();
        let cost = self.execution.cost;
        let mut run = self.execution.finish(ending, &mut |_| Ok(()));
        Ok(Record {
            tests: self.tests,
            listed: self.listed,
            errors: self.errors,
            ending: run.output.ending.clone(),
            output,
            not_checked: std::mem::take(&mut run.output.not_checked),
            stalls: std::mem::take(&mut run.stalls),
            cost,
            hash: run.output.hash,
            is_branch: self.is_branch,
            recorded: run.recorded.take(),
            details: describe(run),
            timeline: self.timeline,
        })
    }

    /// Returns whether each selected test has its result, and none has failed. The rest of the run may add to a failure.
    fn has_only_teardown_left(&self) -> bool {
        let Tests::Only(selected) = &self.plan.selection.tests else { return false };
        let has_result = |name: &String| {
            self.indexes.get(name).is_some_and(|index| self.tests[*index].outcome.is_some())
        };
        self.running.is_empty()
            && self.failures == 0
            && self.errors.is_empty()
            && self.instrumentation.as_ref().is_some_and(|changes| changes.report_path.is_none())
            && selected.iter().rev().all(has_result)
    }

    fn read(&mut self, event: Event) {
        match event {
            Event::Stdout(bytes) => self.read_output(Stream::Stdout, &bytes),
            Event::Stderr(bytes) => self.read_output(Stream::Stderr, &bytes),
            Event::Report(bytes) => {
                for line in self.lines[2].extend(&bytes) {
                    let invalid = |error| TestEvent::Error {
                        message: format!(
                            "the runner's plug-in has written an invalid event: {error}"
                        ),
                    };
                    self.apply(serde_json::from_str(&line).unwrap_or_else(invalid));
                }
            }
            Event::Gap(gap) => {
                for running in &self.running {
                    let refused = &mut self.tests[running.index].refused;
                    if refused.len() < MAX_REFUSALS && !refused.contains(&gap) {
                        refused.push(gap.clone());
                    }
                }
            }
            Event::Call(_) | Event::Core(_) => {}
        }
    }

    fn read_output(&mut self, stream: Stream, bytes: &[u8]) {
        keep_last(&mut self.output, bytes, MAX_MESSAGE_BYTES);
        let Some(changes) = &mut self.instrumentation else { return };

        let mut events = Vec::new();
        for line in self.lines[stream as usize].extend(bytes) {
            changes.reader.read_line(stream, &line, &mut events);
        }
        for event in events {
            self.apply(event);
        }
    }

    fn read_report(&mut self, ending: &Ending) {
        let Some(changes) = &mut self.instrumentation else { return };

        let mut events = Vec::new();
        for stream in [Stream::Stdout, Stream::Stderr] {
            if let Some(line) = self.lines[stream as usize].take_rest() {
                changes.reader.read_line(stream, &line, &mut events);
            }
        }

        // The reader knows whether a missing report is an error.
        let files = match changes
            .report_path
            .as_ref()
            .map(|path| self.execution.supervisor.read_report(path))
        {
            Some(Ok(files)) => files,
            Some(Err(error)) if error.kind() != std::io::ErrorKind::NotFound => {
                events.push(TestEvent::Error {
                    message: format!("cannot read the runner's report: {error}"),
                });
                Vec::new()
            }
            _ => Vec::new(),
        };
        changes.reader.finish(ending, &files, &mut events);
        for event in events {
            self.apply(event);
        }
    }

    fn apply(&mut self, event: TestEvent) {
        let is_fatal = matches!(event, TestEvent::Crashed { .. });
        let (test, outcome) = match event {
            TestEvent::Listed { test } => {
                self.listed
                    .extend((self.listed.len() < MAX_TESTS).then(|| cut(test, MAX_NAME_BYTES)));
                return;
            }
            TestEvent::Error { message } => return self.note_error(message),
            TestEvent::Begin { test } => {
                if let Some(index) = self.index_of(test) {
                    self.begin(index);
                }
                return;
            }
            TestEvent::End { test } => (test, None),
            TestEvent::Passed { test } => (test, Some(Outcome::Passed)),
            TestEvent::Skipped { test } => (test, Some(Outcome::Skipped)),
            TestEvent::Failed { test, message, place }
            | TestEvent::Crashed { test, message, place } => {
                self.failures += 1;
                let limit = if self.failures > MAX_FULL_MESSAGES {
                    MAX_SHORT_MESSAGE_BYTES
                } else {
                    MAX_MESSAGE_BYTES
                };
                let message = cut(strip_ansi_codes(message.trim()).into_owned(), limit);
                let place = place.map(|place| cut(place, MAX_SHORT_MESSAGE_BYTES));
                (test, Some(Outcome::Failed(Failure { message, place, is_fatal })))
            }
        };

        let Some(index) = self.index_of(test) else { return };
        self.end(index);

        // A test may have several results, as for its body and for its clean-up. The first failure stands.
        let test = &mut self.tests[index];
        if outcome.is_some() && test.failure().is_none() {
            test.outcome = outcome;
            self.meter.update(|progress| progress.results += 1);
        }
    }

    fn note_error(&mut self, message: String) {
        let message = cut(strip_ansi_codes(message.trim()).into_owned(), MAX_MESSAGE_BYTES);
        if self.errors.len() < MAX_ERRORS && !self.errors.contains(&message) {
            self.errors.push(message);
        }
    }

    /// Returns the position of a test, which may be new, unless there are too many.
    fn index_of(&mut self, name: String) -> Option<usize> {
        let name = cut(name, MAX_NAME_BYTES);
        let uptime = self.execution.supervisor.usage().uptime;
        self.last_event = uptime;
        if let Some(index) = self.indexes.get(&name) {
            return Some(*index);
        }
        if self.tests.len() > MAX_TESTS {
            self.note_error(format!(
                "a program may have at most {MAX_TESTS} tests, and the others are not checked"
            ));
            return None;
        }

        self.indexes.insert(name.clone(), self.tests.len());
        let wall_start = self.execution.epoch + uptime;
        self.tests.push(TestRun {
            name,
            uptimes: uptime..uptime,
            wall_start,
            ..TestRun::default()
        });
        Some(self.tests.len() - 1)
    }

    /// Applies the plan's disturbances of a test. One that has paused begins again.
    fn begin(&mut self, index: usize) {
        self.running.retain(|running| running.index != index);
        let supervisor = &mut self.execution.supervisor;
        let usage = supervisor.usage();
        let test = &mut self.tests[index];

        // The start of the runner gets no stall, so that all of them can pay, and so that a family shares it.
        if self.begins == 0 {
            self.is_branch = supervisor.branch(scheduler_seed_of(self.plan.threads.into()));
            supervisor.stall_threads(&self.plan.stalling(), self.explained.is_some());
        }
        self.begins += 1;

        // A test that runs twice must not get the same random numbers twice.
        let repetition = if test.outcome.is_some() { self.begins << 32 } else { 0 };
        supervisor.begin_test(derive(u64::from(self.plan.entropy) + repetition, &test.name));
        supervisor.delay_threads(self.plan.delay_of(&test.name));
        if let Some(step) = self.plan.clock.steps.get(&test.name) {
            self.execution.epoch = step.0.saturating_sub(usage.uptime);
        }

        supervisor.take_wall_reads();
        if self.explained == Some(&test.name) {
            supervisor.take_spans();
        }
        self.output.clear();

        test.uptimes = usage.uptime..usage.uptime;
        test.wall_start = self.execution.epoch + usage.uptime;
        self.running.push(Running { index, usage, cost: self.execution.cost });
    }

    /// Notes the activity of a test, unless it has ended before.
    fn end(&mut self, index: usize) {
        let Some(position) = self.running.iter().position(|running| running.index == index) else {
            return;
        };
        let Running { usage: before, cost, .. } = self.running.remove(position);
        let supervisor = &mut self.execution.supervisor;
        let after = supervisor.usage();
        if self.running.is_empty() {
            supervisor.end_tests();
        }

        let test = &mut self.tests[index];
        test.uptimes.end = after.uptime;
        test.activity = Activity {
            threads: after.threads - before.threads,
            calls: after.calls - before.calls,
            waits: after.waits - before.waits,
            random_draws: after.random_draws - before.random_draws,
            idle: (after.uptime - before.uptime).saturating_sub(after.busy - before.busy),
            cost: self.execution.cost - cost,
        };
        let reads = supervisor.take_wall_reads().into_iter();
        test.wall_reads = reads.filter_map(|uptime| uptime.checked_sub(before.uptime)).collect();

        if self.explained == Some(&test.name) || index == 0 {
            let since_begin = |uptime: Duration| {
                uptime.min(after.uptime).saturating_sub(before.uptime).as_nanos() as u64
            };
            let periods = supervisor.take_spans().into_iter().map(|span| Period {
                thread: span.label,
                start_ns: since_begin(span.start),
                end_ns: since_begin(span.end),
                is_stall: span.is_stall,
            });
            self.timeline = periods.collect();
        }
    }

    fn output_text(&mut self) -> String {
        strip_ansi_codes(String::from_utf8_lossy(self.output.make_contiguous()).trim()).into_owned()
    }

    /// Gives the ending of the run to the test that was running, or else to the whole program.
    fn blame(&mut self, ending: &Ending) {
        let running = Vec::from_iter(self.running.iter().map(|running| running.index));
        for index in &running {
            self.end(*index);
        }

        // All tests that still run share a hang, but a crash has only one culprit.
        let is_stuck = matches!(ending, Ending::Deadlocked | Ending::TimedOut(_));
        let single = Vec::from_iter(running.into_iter().filter(|index| *index > 0));
        let is_blamed = !single.is_empty() && (is_stuck || single.len() == 1);
        let output = self.output_text();
        if is_blamed {
            let message = cut(format!("{}\n{output}", describe_ending(ending)), MAX_MESSAGE_BYTES);
            for index in single {
                let failure = Failure { message: message.clone(), place: None, is_fatal: true };
                self.tests[index].outcome = Some(Outcome::Failed(failure));
            }
            return;
        }
        self.tests[0].outcome = self.outcome_of_whole(ending, &output, !single.is_empty());
    }

    fn outcome_of_whole(
        &self,
        ending: &Ending,
        output: &str,
        has_running_tests: bool,
    ) -> Option<Outcome> {
        let subject = self.subject;
        let failed = |message| {
            Some(Outcome::Failed(Failure {
                message: cut(message, MAX_MESSAGE_BYTES),
                place: None,
                is_fatal: false,
            }))
        };

        let is_new = |error: &&String| !subject.known_errors.contains(&identity_of(error));
        if let Some(error) = self.errors.iter().find(is_new) {
            return failed(error.clone());
        }

        // A failed test often leaves a thread or a server behind, which then keeps the runner from ending.
        let has_failed_test = self.tests.iter().any(|test| test.failure().is_some());
        let is_stuck = matches!(ending, Ending::Deadlocked | Ending::TimedOut(_));
        if is_stuck && has_failed_test {
            return None;
        }
        if !matches!(ending, Ending::Exited(_)) || has_running_tests {
            return failed(format!("{ending}\n{output}"));
        }

        let has_explanation = has_failed_test || !self.errors.is_empty();
        if ending.is_success() || has_explanation {
            return Some(Outcome::Passed);
        }

        // A check of the entire suite, such as that of its coverage, may fail for a part.
        if self.plan.selection.tests != Tests::All {
            return None;
        }
        match output.lines().next_back() {
            Some(last_line) if !subject.has_single_tests => {
                failed(format!("{last_line}\n{ending}\n{output}"))
            }
            _ => failed(format!("{ending}\n{output}")),
        }
    }
}
