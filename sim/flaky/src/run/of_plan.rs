//! One run of a plan. It follows the runner's events, and disturbs each test as that begins.

use std::{
    panic::{AssertUnwindSafe, catch_unwind, resume_unwind},
    time::Duration,
};

use sim_linux::supervision::{Event, watch::Usage};

use super::{
    activity::Activity,
    decoder::Decoder,
    record::{Failure, Outcome, Record, TestRun},
    recorder::Recorder,
    set_up::SetUp,
    subject::Subject,
};
use crate::{
    exec::{
        Ending,
        job::{Execution, scheduler_seed_of},
        runner::{
            interface::Tests,
            report::{Stream, TestEvent},
        },
    },
    options::Meter,
    plan::{Plan, derive},
    report::Period,
    test_id::TestId,
};

/// A test that has begun and not ended, or the set-up that follows one, with the totals of the machine at its begin.
struct Running {
    test: TestId,
    usage: Usage,
    cost: u64,
}

pub(super) struct Run<'a> {
    subject: &'a Subject,
    meter: &'a Meter,
    /// The test whose threads are described.
    explained: Option<&'a TestId>,
    skips_teardown: bool,

    plan: &'a Plan,
    execution: Execution<'a>,
    decoder: Decoder,
    recorder: Recorder,

    running: Vec<Running>,
    /// The time in which no test runs, if this is one.
    set_up: Option<Running>,
    begins: u64,
    /// The number of threads that have lived at the first begin.
    first_live_threads: usize,
    /// The uptime of the latest event.
    last_event: Duration,
}

impl<'a> Run<'a> {
    pub(super) fn new(
        subject: &'a Subject,
        plan: &'a Plan,
        execution: Execution<'a>,
        meter: &'a Meter,
        explained: Option<&'a TestId>,
        skips_teardown: bool,
    ) -> Self {
        Self {
            subject,
            meter,
            explained,
            skips_teardown,

            plan,
            execution,
            decoder: Decoder::new(subject.instrument(&plan.selection)),
            recorder: Recorder::new(),
            running: Vec::new(),
            set_up: None,
            begins: 0,
            first_live_threads: 0,

            last_event: Duration::ZERO,
        }
    }

    pub(super) fn run_to_end(mut self, is_cancelled: &dyn Fn() -> bool) -> Result<Record, String> {
        let installed = self.execution.supervisor.begin_watch(self.decoder.files());
        installed.map_err(|error| format!("cannot install the runner's plug-in: {error}"))?;
        self.recorder.record.whole.wall_start = self.execution.epoch;
        if self.subject.abilities.reports_begin {
            self.begin_set_up(TestId::Whole);
        } else {
            self.begin(TestId::Whole);
        }

        let ending = self.follow(is_cancelled)?;
        let is_cancelled = ending.is_none();
        let ending = ending.unwrap_or(Ending::Exited(0));

        if !self.subject.has_single_tests {
            self.meter.update(|progress| progress.results += 1);
        }

        let output = self.decoder.outputs.end();
        let facts = self.execution.finish(ending, &mut |_| Ok(()));
        Ok(Record { output, facts, is_cancelled, ..self.recorder.record })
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
        self.running.is_empty()
            && !self.recorder.has_failure()
            && self.execution.supervisor.usage().live_threads <= self.first_live_threads
            && self.decoder.has_results_at_once()
            && selected.iter().rev().all(|name| self.recorder.has_result(name))
    }

    fn read(&mut self, event: Event) {
        let events = match event {
            Event::Stdout(bytes) => self.decoder.read_output(Stream::Stdout, &bytes),
            Event::Stderr(bytes) => self.decoder.read_output(Stream::Stderr, &bytes),
            Event::Report(bytes) => self.decoder.read_plug_in(&bytes),
            _ => return self.recorder.note_event(&event, &self.running_tests()),
        };
        self.apply_all(events);
    }

    fn running_tests(&self) -> Vec<TestId> {
        self.running.iter().map(|running| running.test.clone()).collect()
    }

    fn apply_all(&mut self, events: Vec<TestEvent>) {
        for event in events {
            self.apply(event);
        }
    }

    fn apply(&mut self, event: TestEvent) {
        let is_fatal = matches!(event, TestEvent::Crashed { .. });
        let recorder = &mut self.recorder;
        let (name, outcome) = match event {
            TestEvent::Listed { test } => return recorder.note_listed(&test),
            TestEvent::Follows { test, predecessor } => {
                return recorder.note_order(&test, &predecessor);
            }
            TestEvent::Error { message } => {
                return recorder.note_error(Failure::new(&message, None, false));
            }
            TestEvent::Begin { test } => {
                if let Some(test) = self.test_of_event(&test) {
                    self.begin(test);
                }
                return;
            }
            TestEvent::End { test } => (test, None),
            TestEvent::Passed { test } => (test, Some(Outcome::Passed)),
            TestEvent::Skipped { test } => (test, Some(Outcome::Skipped)),
            TestEvent::Failed { test, message, place }
            | TestEvent::Crashed { test, message, place } => {
                (test, Some(recorder.failed(&message, place.as_deref(), is_fatal)))
            }
        };

        let Some(test) = self.test_of_event(&name) else { return };
        self.end(&test);
        if outcome.is_some_and(|outcome| self.recorder.note_outcome(&test, outcome)) {
            self.meter.update(|progress| progress.results += 1);
        }
    }

    /// Notes the time of an event, and returns its test, unless there are too many.
    fn test_of_event(&mut self, name: &str) -> Option<TestId> {
        let uptime = self.execution.supervisor.usage().uptime;
        self.last_event = uptime;

        let wall_start = self.execution.epoch + uptime;
        let first = TestRun { uptimes: uptime..uptime, wall_start, ..TestRun::default() };
        self.recorder.add_test(name, first)
    }

    /// Makes the seeds and the stalls of the plan take over from those of its family.
    fn begin_stalls(&mut self) {
        let supervisor = &mut self.execution.supervisor;
        self.recorder.record.is_branch =
            supervisor.branch(scheduler_seed_of(self.plan.threads.into()));
        supervisor.stall_threads(&self.plan.stalling(), self.explained.is_some());
    }

    /// Begins the time without a test that follows one. That of the whole program precedes the first.
    fn begin_set_up(&mut self, test: TestId) {
        if self.plan.disturbs_set_up {
            if test == TestId::Whole {
                self.begin_stalls();
            }
            let stream = format!("set-up {}", self.recorder.tests_up_to(&test));
            let supervisor = &mut self.execution.supervisor;
            supervisor.begin_test(derive(self.plan.entropy.into(), &stream));
            supervisor.delay_threads(self.plan.delay_of(&test));
        }

        let usage = self.execution.supervisor.usage();
        self.recorder.test_mut(&test).set_up_after = SetUp::default();
        self.set_up = Some(Running { test, usage, cost: self.execution.cost });
    }

    /// Follows the set-up, if no test runs. `calls` is the total of the machine before its latest step.
    fn note_wait_of_set_up(&mut self, calls: u64) {
        let Some(set_up) = &self.set_up else { return };
        let usage = self.execution.supervisor.usage();
        let activity = Activity::between(set_up.usage, usage, self.execution.cost - set_up.cost);
        let earlier_calls = calls.saturating_sub(set_up.usage.calls);
        self.recorder.test_mut(&set_up.test).set_up_after.follow(earlier_calls, activity);
    }

    /// Applies the plan's disturbances of a test. One that has paused begins again.
    fn begin(&mut self, id: TestId) {
        self.running.retain(|running| running.test != id);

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
        let test = self.recorder.test_mut(&id);

        // A test that runs twice must not get the same random numbers twice.
        let repetition = if test.outcome.is_some() { self.begins << 32 } else { 0 };
        supervisor.begin_test(derive(u64::from(self.plan.entropy) + repetition, id.text()));
        supervisor.delay_threads(self.plan.delay_of(&id).filter(|_| !has_disturbed_set_up));
        if let Some(step) = self.plan.clock.steps.get(&id) {
            self.execution.epoch = step.0.saturating_sub(usage.uptime);
        }

        supervisor.take_wall_reads();
        if self.explained == Some(&id) {
            supervisor.take_spans();
        }
        self.decoder.outputs.clear_end();

        test.uptimes = usage.uptime..usage.uptime;
        test.wall_start = self.execution.epoch + usage.uptime;
        self.running.push(Running { test: id, usage, cost: self.execution.cost });
    }

    /// Notes the activity of a test, unless it has ended before.
    fn end(&mut self, id: &TestId) {
        let Some(position) = self.running.iter().position(|running| running.test == *id) else {
            return;
        };
        let running = self.running.remove(position);
        let before = running.usage;
        let supervisor = &mut self.execution.supervisor;
        let after = supervisor.usage();
        if self.running.is_empty() {
            supervisor.end_tests();
        }

        let test = self.recorder.test_mut(id);
        test.uptimes.end = after.uptime;
        test.activity = Activity::between(before, after, self.execution.cost - running.cost);
        let reads = supervisor.take_wall_reads().into_iter();
        test.wall_reads = reads.filter_map(|uptime| uptime.checked_sub(before.uptime)).collect();

        if self.explained == Some(id) || *id == TestId::Whole {
            let since_begin = |uptime: Duration| {
                uptime.min(after.uptime).saturating_sub(before.uptime).as_nanos() as u64
            };
            let periods = supervisor.take_spans().into_iter().map(|span| Period {
                thread: span.label,
                start_ns: since_begin(span.start),
                end_ns: since_begin(span.end),
                is_stall: span.is_stall,
            });
            self.recorder.record.timeline = periods.collect();
        }
        if self.running.is_empty() && *id != TestId::Whole {
            self.begin_set_up(running.test);
        }
    }

    /// Ends the tests that still run, which may get the blame for the ending.
    fn blame(&mut self, ending: &Ending) {
        let running = self.running_tests();
        for test in &running {
            self.end(test);
        }

        let output = self.decoder.outputs.end();
        self.recorder.note_ending(ending, &output, &running, self.subject.has_single_tests);
    }
}
