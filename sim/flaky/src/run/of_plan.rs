//! One run of a plan. It follows the runner's events, and disturbs each test as that begins.

use std::{
    collections::BTreeMap,
    panic::{AssertUnwindSafe, catch_unwind, resume_unwind},
    time::Duration,
};

use sim_linux::supervision::{Event, watch::Usage};

use super::{
    activity::Activity,
    blame::{Blame, Circumstances},
    decoder::Decoder,
    record::{Failure, MAX_MESSAGE_BYTES, Outcome, Record, TestRun, WHOLE, cut},
    set_up::SetUp,
    subject::Subject,
};
use crate::{
    exec::{
        Ending,
        job::{Execution, scheduler_seed_of},
        race::describe,
        runner::{
            interface::Tests,
            report::{Stream, TestEvent},
        },
    },
    options::Meter,
    plan::{Plan, derive},
    report::Period,
};

/// The limits of one run: its tests, the bytes of a name, its errors, and the refused calls that one test lists.
const MAX_TESTS: usize = 200_000;
const MAX_NAME_BYTES: usize = 4 << 10;
const MAX_ERRORS: usize = 20;
const MAX_REFUSALS: usize = 4;
/// After the first few failures of a run, a message keeps only its start.
const MAX_FULL_MESSAGES: usize = 1_000;
const MAX_SHORT_MESSAGE_BYTES: usize = 200;

/// A test that has begun and not ended, or the set-up that follows one, with the totals of the machine at its begin.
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
    decoder: Decoder,

    tests: Vec<TestRun>,
    indexes: BTreeMap<String, usize>,
    running: Vec<Running>,
    /// The time in which no test runs, if this is one.
    set_up: Option<Running>,
    begins: u64,
    /// The number of threads that have lived at the first begin.
    first_live_threads: usize,
    failures: usize,
    /// The first limit of ours that has made a call fail.
    limit: Option<String>,
    /// The uptime of the latest event.
    last_event: Duration,
    listed: Vec<String>,
    declared_order: Vec<(String, String)>,
    errors: Vec<String>,
    timeline: Vec<Period>,
}

fn note_refusal(refusals: &mut Vec<String>, refusal: &String) {
    if refusals.len() < MAX_REFUSALS && !refusals.contains(refusal) {
        refusals.push(refusal.clone());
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
            decoder: Decoder::new(subject.instrument(&plan.selection)),
            tests: vec![TestRun { name: WHOLE.into(), ..TestRun::default() }],
            indexes: [(WHOLE.into(), 0)].into(),
            running: Vec::new(),
            set_up: None,
            begins: 0,
            first_live_threads: 0,
            failures: 0,
            limit: None,
            last_event: Duration::ZERO,
            listed: Vec::new(),
            declared_order: Vec::new(),
            errors: Vec::new(),
            timeline: Vec::new(),
        }
    }

    pub(super) fn run_to_end(mut self, is_cancelled: &dyn Fn() -> bool) -> Result<Record, String> {
        let installed = self.execution.supervisor.begin_watch(self.decoder.files());
        installed.map_err(|error| format!("cannot install the runner's plug-in: {error}"))?;
        self.tests[0].wall_start = self.execution.epoch;
        if self.subject.abilities.reports_begin {
            self.begin_set_up(0);
        } else {
            self.begin(0);
        }

        let ending = self.follow(is_cancelled)?;
        let is_cancelled = ending.is_none();
        let ending = ending.unwrap_or(Ending::Exited(0));

        if !self.subject.has_single_tests {
            self.meter.update(|progress| progress.results += 1);
        }

        let output = self.decoder.output();
        let cost = self.execution.cost;
        let mut run = self.execution.finish(ending, &mut |_| Ok(()));
        Ok(Record {
            tests: self.tests,
            listed: self.listed,
            declared_order: self.declared_order,
            errors: self.errors,
            ending: run.output.ending.clone(),
            output,
            not_checked: std::mem::take(&mut run.output.not_checked),
            stalls: std::mem::take(&mut run.stalls),
            cost,
            hash: run.output.hash,
            is_branch: self.is_branch,
            is_cancelled,
            recorded: run.recorded.take(),
            details: describe(run),
            timeline: self.timeline,
        })
    }

    /// Reads the events of the run, and returns its ending, unless it is cancelled.
    fn follow(&mut self, is_cancelled: &dyn Fn() -> bool) -> Result<Option<Ending>, String> {
        let timeout = self.subject.timeout;
        while !is_cancelled() {
            // A signal may also have reached the programs, so the step in which it has come shows nothing. The supervisor
            // leaves that step by unwinding, which must not take the results so far with it.
            let calls = self.execution.supervisor.usage().calls;
            let step = catch_unwind(AssertUnwindSafe(|| self.execution.step()));
            if is_cancelled() {
                break;
            }

            let (mut events, mut ending) = step.unwrap_or_else(|panic| resume_unwind(panic))?;
            self.note_wait_of_set_up(calls);

            // One long sleep can end far behind the deadline, and what follows it comes too late.
            if self.execution.supervisor.usage().uptime > self.last_event + timeout {
                events.clear();
                ending = Some(Ending::TimedOut(timeout));
            }
            for event in events {
                self.read(event);
            }

            if let Some(ending) = ending {
                let events = self.decoder.finish(&ending, &mut self.execution.supervisor);
                self.apply_all(events);
                self.blame(&ending);
                return Ok(Some(ending));
            }
            if self.skips_teardown && self.has_only_teardown_left() {
                return Ok(Some(Ending::Exited(0)));
            }
        }
        Ok(None)
    }

    /// Returns whether each selected test has its result, and none has failed or left a thread behind. The rest of the run may
    /// add to a failure, or have a check for leaks.
    fn has_only_teardown_left(&self) -> bool {
        let Tests::Only(selected) = &self.plan.selection.tests else { return false };
        let has_result = |name: &String| {
            self.indexes.get(name).is_some_and(|index| self.tests[*index].outcome.is_some())
        };
        self.running.is_empty()
            && self.failures == 0
            && self.errors.is_empty()
            && self.execution.supervisor.usage().live_threads <= self.first_live_threads
            && self.decoder.has_results_at_once()
            && selected.iter().rev().all(has_result)
    }

    fn read(&mut self, event: Event) {
        match event {
            Event::Stdout(bytes) => self.read_output(Stream::Stdout, &bytes),
            Event::Stderr(bytes) => self.read_output(Stream::Stderr, &bytes),
            Event::Report(bytes) => {
                let events = self.decoder.read_plug_in(&bytes);
                self.apply_all(events);
            }
            Event::Gap(gap) => {
                for running in &self.running {
                    note_refusal(&mut self.tests[running.index].refused, &gap);
                }
            }
            Event::Refusal(refusal) => {
                for running in self.running.iter().filter(|running| running.index > 0) {
                    let test = &mut self.tests[running.index];
                    note_refusal(&mut test.missing_servers, &refusal);
                }
                if self.running.iter().all(|running| running.index == 0) {
                    note_refusal(&mut self.tests[0].missing_servers, &refusal);
                }
            }
            Event::Retraction(text) => {
                for index in self.running.iter().map(|running| running.index).chain([0]) {
                    self.tests[index].missing_servers.retain(|refusal| *refusal != text);
                }
            }
            Event::Limit(limit) => _ = self.limit.get_or_insert(limit),
            Event::Call(_) | Event::Core(_) => {}
        }
    }

    fn read_output(&mut self, stream: Stream, bytes: &[u8]) {
        let events = self.decoder.read_output(stream, bytes);
        self.apply_all(events);
    }

    fn apply_all(&mut self, events: Vec<TestEvent>) {
        for event in events {
            self.apply(event);
        }
    }

    fn apply(&mut self, event: TestEvent) {
        let is_fatal = matches!(event, TestEvent::Crashed { .. });
        let (test, outcome) = match event {
            TestEvent::Listed { test } => {
                self.listed
                    .extend((self.listed.len() < MAX_TESTS).then(|| cut(&test, MAX_NAME_BYTES)));
                return;
            }
            TestEvent::Follows { test, predecessor } => {
                let pair = (cut(&test, MAX_NAME_BYTES), cut(&predecessor, MAX_NAME_BYTES));
                self.declared_order.extend((self.declared_order.len() < MAX_TESTS).then_some(pair));
                return;
            }
            TestEvent::Error { message } => return self.note_error(&message),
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
                let place = place.map(|place| cut(&place, MAX_SHORT_MESSAGE_BYTES));
                let mut failure = Failure::new(&message, place, is_fatal);
                failure.message = cut(&failure.message, limit);
                (test, Some(self.excused(Outcome::Failed(failure))))
            }
        };

        let Some(index) = self.index_of(test) else { return };
        self.end(index);

        // A test may have several results, as for its body and for its clean-up. The first failure stands.
        let test = &mut self.tests[index];
        if outcome.is_some() && !test.has_problem() {
            test.outcome = outcome;
            self.meter.update(|progress| progress.results += 1);
        }
    }

    /// Blames a failure on the limit that has preceded it, if one has.
    fn excused(&self, outcome: Outcome) -> Outcome {
        match (outcome, &self.limit) {
            (Outcome::Failed(failure), Some(limit)) => {
                let message = format!("{limit}\n{}", failure.message);
                Outcome::Limited(Failure::new(&message, None, failure.is_fatal))
            }
            (outcome, _) => outcome,
        }
    }

    fn note_error(&mut self, message: &str) {
        match self.excused(Outcome::Failed(Failure::new(message, None, false))) {
            Outcome::Failed(Failure { message, .. }) => {
                if self.errors.len() < MAX_ERRORS && !self.errors.contains(&message) {
                    self.errors.push(message);
                }
            }
            limited => self.tests[0].outcome = Some(limited),
        }
    }

    /// Returns the position of a test, which may be new, unless there are too many.
    fn index_of(&mut self, name: String) -> Option<usize> {
        let name = cut(&name, MAX_NAME_BYTES);
        let uptime = self.execution.supervisor.usage().uptime;
        self.last_event = uptime;
        if let Some(index) = self.indexes.get(&name) {
            return Some(*index);
        }
        if self.tests.len() > MAX_TESTS {
            let limit = format!("a program may have at most {MAX_TESTS} tests; name fewer");
            self.tests[0].outcome = Some(Outcome::Limited(Failure::new(&limit, None, false)));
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

    /// Makes the seeds and the stalls of the plan take over from those of its family.
    fn begin_stalls(&mut self) {
        let supervisor = &mut self.execution.supervisor;
        self.is_branch = supervisor.branch(scheduler_seed_of(self.plan.threads.into()));
        supervisor.stall_threads(&self.plan.stalling(), self.explained.is_some());
    }

    /// Begins the time without a test that follows the one at an index, or that precedes the first.
    fn begin_set_up(&mut self, index: usize) {
        if self.plan.disturbs_set_up {
            if index == 0 {
                self.begin_stalls();
            }
            let supervisor = &mut self.execution.supervisor;
            supervisor.begin_test(derive(self.plan.entropy.into(), &format!("set-up {index}")));
            supervisor.delay_threads(self.plan.delay_of(&self.tests[index].name));
        }

        let usage = self.execution.supervisor.usage();
        self.tests[index].set_up_after = SetUp::default();
        self.set_up = Some(Running { index, usage, cost: self.execution.cost });
    }

    /// Follows the set-up, if no test runs. `calls` is the total of the machine before its latest step.
    fn note_wait_of_set_up(&mut self, calls: u64) {
        let Some(set_up) = &self.set_up else { return };
        let usage = self.execution.supervisor.usage();
        let activity = Activity::between(set_up.usage, usage, self.execution.cost - set_up.cost);
        self.tests[set_up.index]
            .set_up_after
            .follow(calls.saturating_sub(set_up.usage.calls), activity);
    }

    /// Applies the plan's disturbances of a test. One that has paused begins again.
    fn begin(&mut self, index: usize) {
        self.running.retain(|running| running.index != index);

        // In most plans the start of the runner gets no stall, so that all of them can pay, and so that a family shares it.
        let has_disturbed_set_up =
            self.plan.disturbs_set_up && self.subject.abilities.reports_begin;
        self.set_up = None;
        if self.begins == 0 {
            self.first_live_threads = self.execution.supervisor.usage().live_threads;
            if !has_disturbed_set_up {
                self.begin_stalls();
            }
        }
        self.begins += 1;

        let supervisor = &mut self.execution.supervisor;
        let usage = supervisor.usage();
        let test = &mut self.tests[index];

        // A test that runs twice must not get the same random numbers twice.
        let repetition = if test.outcome.is_some() { self.begins << 32 } else { 0 };
        supervisor.begin_test(derive(u64::from(self.plan.entropy) + repetition, &test.name));
        supervisor.delay_threads(self.plan.delay_of(&test.name).filter(|_| !has_disturbed_set_up));
        if let Some(step) = self.plan.clock.steps.get(&test.name) {
            self.execution.epoch = step.0.saturating_sub(usage.uptime);
        }

        supervisor.take_wall_reads();
        if self.explained == Some(&test.name) {
            supervisor.take_spans();
        }
        self.decoder.clear_output();

        test.uptimes = usage.uptime..usage.uptime;
        test.wall_start = self.execution.epoch + usage.uptime;
        self.running.push(Running { index, usage, cost: self.execution.cost });
    }

    /// Notes the activity of a test, unless it has ended before.
    fn end(&mut self, index: usize) {
        let Some(position) = self.running.iter().position(|running| running.index == index) else {
            return;
        };
        let running = self.running.remove(position);
        let before = running.usage;
        let supervisor = &mut self.execution.supervisor;
        let after = supervisor.usage();
        if self.running.is_empty() {
            supervisor.end_tests();
        }

        let test = &mut self.tests[index];
        test.uptimes.end = after.uptime;
        test.activity = Activity::between(before, after, self.execution.cost - running.cost);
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
        if self.running.is_empty() && index > 0 {
            self.begin_set_up(index);
        }
    }

    /// Gives the ending of the run to the test that was running, or else to the whole program.
    fn blame(&mut self, ending: &Ending) {
        let mut running: Vec<_> = self.running.iter().map(|running| running.index).collect();
        for index in &running {
            self.end(*index);
        }
        running.retain(|index| *index > 0);

        let circumstances = Circumstances {
            ending,
            output: &self.decoder.output(),
            running_tests: running.len(),
            has_failed_test: self.tests.iter().any(TestRun::has_problem),
            has_error: !self.errors.is_empty(),
            has_single_tests: self.subject.has_single_tests,
        };
        match circumstances.blame() {
            Blame::Tests(outcome) => {
                for index in running {
                    self.tests[index].outcome = Some(self.excused(outcome.clone()));
                }
            }
            Blame::Program(outcome) if !self.tests[0].has_problem() => {
                self.tests[0].outcome = Some(self.excused(outcome));
            }
            Blame::Program(_) | Blame::Explained => {}
        }
    }
}
